// Package sim runs a whole cluster in one goroutine: coordinators, workers, jobs, and their faults. All code that
// decides is the product's own: the state of the log, the deciders, a worker's state, the ring, votes and decisions,
// recovery after a failure. Everything around that code is a model: a clock that jumps from one event to the next, a
// log with a leader, sessions and links with delays, a store.
//
// A seed determines the schedule of a run: the size of the cluster and the job, the time that everything takes, what
// fails and when. The same seed gives the same run, event by event. After every event these rules must hold:
//
//   - The state of a rank after a step is that of a run without faults.
//   - The state that a worker holds rises by one step at a time, unless a new generation resets it.
//   - No worker acts in a generation that others have been told to go on from: the log takes reports
//     only of the generation that runs, and of workers that have a part in it.
//   - The same log leads to the same state on all coordinators, and no acknowledged job is missing.
//   - No job goes back to a checkpoint, or waits, with steps that no checkpoint has, while the remaining
//     workers hold all of its state.
//
// In the end the job must be done. In some schedules a second job wants the same workers: it came before or comes
// later, with another priority or the same, and may be canceled. With Config.Services a service wants them too:
// it never has more than one replica too many, none is released before it has stopped, and in the end all answer.
package sim

import (
	"fmt"
	"io"
	"math/rand/v2"
	"slices"

	"github.com/skein-ml/skein/shard"
)

// Config describes a run.
type Config struct {
	Seed  uint64
	Trace io.Writer // gets a line for each event; nil: no trace
	// Unfenced makes the log accept reports of old generations. Tests show with it that such a run fails.
	Unfenced bool
	// Racks, if it is not 0, is how many racks of eight workers there are. One loses its power while a mirrored job trains on
	// all of them, and nothing else fails.
	Racks int
	// Services adds a service, with faults of its own.
	Services bool
}

// Counts is how often each kind of event happened. A set of runs must have seen all kinds.
type Counts map[string]int

// Result is the outcome of a run.
type Result struct {
	Counts Counts
	Events int
	Steps  int64 // steps of the job
}

// Run plays the schedule of a seed. The error names the rule that did not hold.
func Run(c Config) (r Result, err error) {
	w := newWorld(c)
	defer func() {
		if c.Trace == nil { // with a trace, a panic is shown where it happens
			if p := recover(); p != nil { // an invariant of the product was broken
				err = w.wrong("%v", p)
			}
		}
		r = Result{Counts: w.counts, Events: w.events, Steps: w.steps}
	}()
	most := eventsMax
	if c.Racks > 0 {
		w.buildRacks(c.Racks)
		most *= 50 * c.Racks
	} else {
		w.build()
		w.strike()
		if c.Services {
			w.deploy()
		}
	}
	for w.bad == nil && !w.over() {
		if w.events++; w.events > most {
			return r, w.wrong("the jobs are not done after %d events: %s", w.events, w.describe())
		}
		if !w.next() {
			return r, w.wrong("nothing happens any more: %s", w.describe())
		}
	}
	w.agree()
	return r, w.bad
}

const eventsMax = 20_000

// world is the whole simulated cluster.
type world struct {
	clock
	rng    *rand.Rand
	trace  io.Writer
	counts Counts
	events int
	bad    error

	seed     uint64
	unfenced bool
	training
	jobs         []*job
	service      *service // nil: there is none
	truth        *truth
	table        shard.Table
	log          journal
	coordinators []*coordinator
	workers      []*process // all processes, dead ones too
	links        links
	faults       faults
}

// training is what a job computes, the same for all jobs.
type training struct {
	worldSize int
	steps     int64
	every     int64 // steps between checkpoints
}

// job is a job, with notes for the checks.
type job struct {
	id       string // empty until a client has been told
	request  string
	priority int
	min, max int // workers
	mirror   bool
	over     bool // a client was told that the job is done or canceled

	complete    map[uint64]int // by generation: workers that had all their ranks
	decidedMost int64          // highest step that was decided since the last recovery
	leaderWas   int            // term of the last recovery
	protected   uint64         // newest generation whose mirrors were all filled
}

// job finds a job by its id in the log.
func (w *world) job(id string) *job {
	request := w.newest(id).Request
	return w.jobs[slices.IndexFunc(w.jobs, func(j *job) bool { return j.request == request })]
}

// over tells whether all jobs are over, and the service answers.
func (w *world) over() bool {
	return !slices.ContainsFunc(w.jobs, func(j *job) bool { return !j.over }) && w.served()
}

func newWorld(c Config) *world {
	return &world{
		rng: rand.New(rand.NewPCG(c.Seed, 0x736b65696e)), trace: c.Trace, counts: Counts{}, seed: c.Seed, unfenced: c.Unfenced,
		log: journal{leader: -1},
	}
}

// wrong notes the first rule that was broken.
func (w *world) wrong(format string, args ...any) error {
	if w.bad == nil {
		w.bad = fmt.Errorf("seed %d, %v: %s", w.seed, w.now, fmt.Sprintf(format, args...))
		w.say("WRONG: %v", w.bad)
	}
	return w.bad
}

// say writes a line of the trace.
func (w *world) say(format string, args ...any) {
	if w.trace != nil {
		fmt.Fprintf(w.trace, "%9.3f  %s\n", w.now.Seconds(), fmt.Sprintf(format, args...))
	}
}

// count counts an event.
func (w *world) count(what string) { w.counts[what]++ }

// one tells whether an event that happens once in n times happens this time.
func (w *world) one(n int) bool { return w.rng.IntN(n) == 0 }
