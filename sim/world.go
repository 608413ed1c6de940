package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-ml/skein/coordinator/fsm"
	"github.com/skein-ml/skein/protocol"
	"github.com/skein-ml/skein/shard"
)

// The kinds of recovery, named by the state that was left. Every set of runs must have seen each of them.
const (
	RowBeforeDecision = "struck before anybody decided, in the first step of a generation"
	RowDeadKnow       = "decided, and only the dead know"
	RowPartly         = "a survivor knows the decision, others have the sums"
	RowNextStep       = "struck in the step after a decided one"
	RowAgain          = "struck again during a recovery"
	RowLeaderToo      = "the leader was lost during a recovery"
	RowZombie         = "a zombie woke in an old generation"
	RowCheckpoint     = "back to the checkpoint, all holders of a rank were lost"
)

// Rows lists them.
var Rows = []string{RowBeforeDecision, RowDeadKnow, RowPartly, RowNextStep, RowAgain, RowLeaderToo, RowZombie, RowCheckpoint}

// build sets up a cluster and submits a job.
func (w *world) build() {
	j := &job{request: "request", complete: map[uint64]int{}}
	w.jobs = []*job{j}
	w.worldSize = []int{2, 3, 4, 4, 5, 6}[w.rng.IntN(6)]
	w.steps, w.every = 3+w.rng.Int64N(3), 1+w.rng.Int64N(6)
	j.mirror = !w.one(5)
	n := 2 + w.rng.IntN(3)
	j.min, j.max = 1+w.rng.IntN(min(2, w.worldSize)), w.worldSize
	w.furnish()
	w.say("world size %d, %d to %d workers, %d steps, a checkpoint every %d, mirrors: %t; %d workers", w.worldSize, j.min, j.max, w.steps, w.every, j.mirror, n)
	w.elect()
	for i := range n {
		w.start(fmt.Sprintf("w%d", i), fmt.Sprintf("n%d", i%2))
	}
	if w.seed%4 == 0 {
		w.compete()
	}
	w.submit(j)
}

// furnish makes what the training needs, and the coordinators.
func (w *world) furnish() {
	var err error
	group := []shard.Group{{Name: "a", Tensors: []shard.Tensor{{Name: "x", Elems: int64(w.worldSize) * shard.Align}}}}
	if w.table, err = shard.NewTable(group, w.worldSize); err != nil {
		panic(err)
	}
	w.truth = newTruth(w.worldSize, w.steps)
	w.links = links{w: w, cut: map[[2]*process]bool{}}
	for i := range 3 {
		w.coordinators = append(w.coordinators, &coordinator{w: w, id: i, up: true, state: fsm.New()})
	}
}

// compete submits a second job, and perhaps cancels it. The job may ask for more workers than there are.
func (w *world) compete() {
	j := &job{request: "rival", complete: map[uint64]int{}, priority: w.rng.IntN(3) - 1, mirror: w.one(2)}
	j.min = 1 + w.rng.IntN(min(4, w.worldSize))
	j.max = j.min + w.rng.IntN(w.worldSize-j.min+1)
	w.jobs = append(w.jobs, j)
	w.say("a rival of priority %d needs %d to %d workers, mirrors: %t", j.priority, j.min, j.max, j.mirror)
	w.after(w.between(0, 1500*time.Millisecond)*time.Duration(w.rng.IntN(2)), func() { w.submit(j) })
	if j.min > 2 || w.one(3) {
		w.after(w.between(500*time.Millisecond, 6*time.Second), func() { w.cancel(j) })
	}
}

// cancel asks to cancel a job until a leader says that the job is canceled.
func (w *world) cancel(j *job) {
	w.client(func(c *coordinator) bool {
		if j.id == "" || j.over {
			return j.over
		}
		_, err := w.propose(c, fsm.Entry{Reason: "canceled", Decision: &fsm.Cancel{Job: j.id}})
		return err == nil
	})
}

// submit submits a job until a leader says that it is admitted.
func (w *world) submit(j *job) {
	w.client(func(c *coordinator) bool {
		r, err := w.propose(c, fsm.Entry{Reason: "submitted", Decision: &fsm.Submit{
			Request: j.request, Name: "job", Spec: []byte(`{}`), WorldSize: w.worldSize, WorkersMin: j.min, WorkersMax: j.max,
			Class: "auto", Store: "store", Mirror: j.mirror, Priority: j.priority, Large: w.worldSize > fsm.FewRanks,
		}})
		if err != nil || c.leadership == nil {
			return false
		}
		if r.Err != nil {
			_ = w.wrong("the job was refused: %v", r.Err)
		}
		j.id = r.Job
		return true
	})
}

// client repeats a client's call until the leader answers.
func (w *world) client(ask func(c *coordinator) bool) {
	w.after(w.between(10*time.Millisecond, 100*time.Millisecond), func() {
		if w.log.leader >= 0 {
			if c := w.coordinators[w.log.leader]; c.leadership != nil && ask(c) {
				if c.leadership != nil {
					c.leadership.wake()
				}
				return
			}
		}
		w.client(ask)
	})
}

// logged checks an entry of the log.
func (w *world) logged(c *coordinator, before *fsm.Job, e fsm.Entry) {
	w.loggedReplica(c, e)
	switch d := e.Decision.(type) {
	case *fsm.Complete:
		w.job(d.Job).over = true
	case *fsm.Cancel:
		w.job(d.Job).over = true
	case *fsm.Remove:
		for _, p := range w.workers {
			if p.name == d.Worker && p.incarnation == d.Incarnation && p.up {
				w.count("given up and lives")
			}
		}
	case *fsm.Generate:
		if before != nil && before.Ended().Generation > 0 {
			w.recovered(c, before, d)
		}
		w.milestone("generated", nil)
	case *fsm.Suspend:
		w.suspended(c, before)
	}
}

// left is what the workers of a generation still hold of its state.
type left struct {
	reports   []protocol.Report
	high, low int64 // newest and oldest step that the reported workers hold
	lost      int   // number of lost workers
	missing   bool  // a worker may be left behind with the state that it holds
}

// leaves finds out what is left of the state of a job's generation.
func (w *world) leaves(c *coordinator, before *fsm.Job) left {
	ended := before.Ended()
	seen, _ := c.leadership.ForPlacement(c.clock(), c.state, policy.StorePatience, policy.Recovery)
	heard := seen.Sealed[before.ID]
	l := left{reports: []protocol.Report{{Step: ended.From}}, high: -1, low: 1 << 62}
	if ended.Live != nil {
		l.reports[0].Decision = ended.Live.Decision
	}
	for _, place := range ended.Placement {
		p := w.process(place.Worker, place.Incarnation)
		if !p.up || !c.state.Is(p.name, p.incarnation) {
			l.lost++
			continue
		}
		h, ok := heard[p.name]
		// A worker that is about to leave, or on which recovery does not rely because it has given up too often, may be
		// left behind with its state.
		l.missing = l.missing || c.state.Workers[p.name].Draining || policy.Recovery.Rests(c.clock(), seen.GaveUp[before.ID][p.name])
		if !ok || h.Generation != ended.Generation || h.Incarnation != p.incarnation || p.frozen || p.cutOff {
			l.missing = true // the job has waited for the worker long enough
			continue
		}
		h.Order = int(h.At.Sub(epoch))
		l.reports = append(l.reports, h.Report)
		l.high, l.low = max(l.high, h.Step), min(l.low, h.Step)
	}
	return l
}

// recovered notes the kind of a recovery, and checks that no step was lost without need.
func (w *world) recovered(c *coordinator, before *fsm.Job, d *fsm.Generate) {
	ended, l, j := before.Ended(), w.leaves(c, before), w.job(before.ID)
	if d.Live == nil {
		w.count("from a checkpoint")
		w.setBack(before, d, l)
		return
	}
	w.count("live")
	if d.Live.Target > d.From {
		w.count("live with steps that no checkpoint has")
	}
	switch {
	case j.decidedMost > d.Live.Target:
		w.count(RowDeadKnow)
	case l.low < l.high && d.Live.Target == l.high:
		w.count(RowPartly)
	case l.lost > 0 && d.Live.Target > ended.From:
		w.count(RowNextStep)
	case l.lost > 0:
		w.count(RowBeforeDecision)
	}
	j.decidedMost = d.Live.Target
	if l.lost > 0 && j.complete[ended.Generation] < len(ended.Placement) {
		w.count(RowAgain)
	}
	if j.leaderWas != w.log.term {
		w.count(RowLeaderToo)
	}
	j.leaderWas = w.log.term
}

// setBack checks that a job which begins from a checkpoint could not have gone on live.
func (w *world) setBack(before *fsm.Job, d *fsm.Generate, l left) {
	j := w.job(before.ID)
	j.leaderWas, j.decidedMost = w.log.term, d.From
	plan, err := l.recover(before)
	if uncovered := (*protocol.Uncovered)(nil); errors.As(err, &uncovered) {
		switch {
		case uncovered.Unreachable:
			w.count("held, but apart")
		case l.lost > 0:
			w.count(RowCheckpoint)
		}
		// The workers of a job that waited may not reach each other any more, or may work for other jobs.
		if before.Phase == fsm.Running && l.lost == 1 && !l.missing && !uncovered.Unreachable && j.protected == before.Ended().Generation {
			_ = w.wrong("generation %d was protected and lost one worker, and ranks %v are gone", j.protected, uncovered.Ranks)
		}
		return
	}
	if err != nil {
		_ = w.wrong("the reports of generation %d contradict each other: %v", before.Ended().Generation, err)
		return
	}
	if plan.Target > d.From && !l.missing {
		_ = w.wrong("generation %d begins from the checkpoint of step %d, and %v hold all of step %d", d.Generation, d.From, plan.Members, plan.Target)
	}
}

// suspended checks that a waiting job has no steps that it could have published.
func (w *world) suspended(c *coordinator, before *fsm.Job) {
	w.count("suspended")
	l := w.leaves(c, before)
	newest, _ := before.Newest()
	if plan, err := l.recover(before); err == nil && plan.Target > newest.Step && !l.missing && before.RestartsWithoutProgress < policy.Recovery.BackoffFrom {
		_ = w.wrong("%s waits with step %d published, and %v hold all of step %d", before.ID, newest.Step, plan.Members, plan.Target)
	}
}

// recover returns the point from which the job could go on.
func (l left) recover(j *fsm.Job) (protocol.Plan, error) {
	owners := make([]string, j.WorldSize)
	for _, p := range j.Ended().Placement {
		for _, r := range p.Ranks {
			owners[r] = p.Worker
		}
	}
	return protocol.Recover(j.WorldSize, owners, l.reports)
}

// begins notes that a worker begins a generation.
func (w *world) begins(h *host) {
	if h.gen < w.newest(h.job).Generation {
		w.count("ordered into an old generation")
	}
}

// newest is a job as the newest state of the log has it.
func (w *world) newest(id string) *fsm.Job {
	var best *coordinator
	for _, c := range w.coordinators {
		if best == nil || c.state.Index > best.state.Index {
			best = c
		}
	}
	return best.state.Jobs[id]
}

// decides notes a decision, and checks that no generation was told to go on without it.
func (w *world) decides(h *host, step int64) {
	known := w.job(h.job)
	known.decidedMost = max(known.decidedMost, step)
	if j := w.newest(h.job); j.Generation > h.gen && j.Live != nil && step > j.Live.Target+1 {
		_ = w.wrong("%v decides step %d in generation %d, while generation %d went on from step %d", h.p, step, h.gen, j.Generation, j.Live.Target)
	}
}

// describe describes the cluster, for people who look for the cause of a failure.
func (w *world) describe() string {
	var text strings.Builder
	fmt.Fprintf(&text, "leader %d", w.log.leader)
	for _, known := range w.jobs {
		j := w.newest(known.id)
		if j == nil {
			continue
		}
		fmt.Fprintf(&text, ", %s %s generation %d (%s)", j.ID, j.Phase, j.Generation, j.Reason)
	}
	for _, p := range w.workers {
		if p.up {
			fmt.Fprintf(&text, ", %v runs %v", p, p.state.Running())
		}
	}
	if w.log.leader >= 0 {
		if r := w.coordinators[w.log.leader].leadership; r != nil {
			fmt.Fprintf(&text, ", waits: %v %v", r.Wants().Notes, r.waiting)
		}
	}
	return text.String()
}

// running lists the processes that host ranks.
func (w *world) running() []*process {
	return slices.DeleteFunc(w.living(), func(p *process) bool { return p.host == nil || p.host.over })
}

// living lists the processes that live and are not frozen.
func (w *world) living() []*process {
	return slices.DeleteFunc(slices.Clone(w.workers), func(p *process) bool { return !p.up || p.frozen })
}
