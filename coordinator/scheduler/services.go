package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skein-ml/skein/coordinator/fsm"
)

// Health is what a worker has said of a replica.
type Health int

// The kinds of health.
const (
	Unheard Health = iota // by this leader
	Starting
	Ready
	Failed
	Stopped
)

// Replicas is the leader's knowledge of replicas that is not in the log.
type Replicas struct {
	Health   map[uint64]Health          // by number
	Kinds    map[string][]string        // by worker: the kinds of service that it runs
	FailedOn map[string]map[string]bool // by service: workers on which a replica of its revision has failed
	Draining map[string]time.Time       // by worker: since when it wants to leave
}

// movesMax is on how many workers each replica of a service is tried. What fails everywhere is not the workers' fault.
const movesMax = 3

// fleet is the replicas of a service whose workers live.
type fleet struct {
	current  []fsm.Replica
	outdated []fsm.Replica // of an earlier revision
	leaving  []fsm.Replica // their workers want to leave
	draining int
	unheard  bool
}

// findServices notes what the log says of services.
func (d *decision) findServices() {
	d.services, d.lastReplica = d.s.ServiceQueue(), d.s.LastReplica
	d.serving, d.added, d.retired = map[string]bool{}, map[string][]*fsm.Worker{}, map[uint64]bool{}
	for _, v := range d.services {
		for _, r := range v.Placed {
			if !r.Shared && d.s.Is(r.Worker, r.Incarnation) {
				d.serving[r.Worker] = true
			}
		}
	}
}

// serve brings a service nearer to the replicas that it asks for. A replica is taken away only when its replacement answers, or
// when there can be none.
func (d *decision) serve(v *fsm.Service) {
	f := d.sort(v)
	for len(f.current) > v.Replicas {
		i := d.leastUseful(f.current)
		d.retire(v, f.current[i], fmt.Sprintf("the service is scaled to %d", v.Replicas))
		f.current = slices.Delete(f.current, i, i+1)
	}
	need := min(v.Replicas-len(f.current), v.Replicas+1-len(f.current)-len(f.outdated))
	placed := d.place(v, need)
	coming := placed > 0
	if placed < need {
		coming = d.makeRoom(v, need-placed) || coming
	}
	if f.unheard { // by a new leader, or just placed: it may answer, or not
		coming = true
	}
	coming = coming || d.count(f.current, Starting) > 0
	ready := d.count(f.current, Ready) + d.count(f.outdated, Ready)
	for _, r := range f.leaving {
		since, known := d.seen.Replicas.Draining[r.Worker]
		if waited := d.now.Sub(since); ready >= v.Replicas || !coming || known && (waited > d.c.HandoverPatience || waited < 0) {
			d.retire(v, r, r.Worker+" wants to leave")
		}
	}
	if !f.unheard {
		d.replace(v, f, ready, coming)
	}
}

// sort releases the replicas that are over, and sorts the others.
func (d *decision) sort(v *fsm.Service) (f fleet) {
	for _, r := range v.Placed {
		health := d.seen.Replicas.Health[r.Number]
		switch {
		case !d.s.Is(r.Worker, r.Incarnation):
			d.decide(&fsm.ReleaseReplica{Service: v.Name, Number: r.Number}, "replica %d is lost with %s", r.Number, r.Worker)
			continue
		case r.Draining && health == Stopped:
			d.decide(&fsm.ReleaseReplica{Service: v.Name, Number: r.Number}, "replica %d on %s has stopped", r.Number, r.Worker)
			continue
		case r.Draining || d.retired[r.Number]:
			f.draining++
			continue
		case health == Stopped:
			d.retire(v, r, "its worker has stopped it")
			f.draining++
			continue
		case d.s.Workers[r.Worker].Draining:
			f.leaving = append(f.leaving, r)
		case r.Revision != v.Revision:
			f.outdated = append(f.outdated, r)
		default:
			f.current = append(f.current, r)
		}
		f.unheard = f.unheard || health == Unheard
	}
	return f
}

// replace retires outdated replicas, and failed ones that another worker might run.
func (d *decision) replace(v *fsm.Service, f fleet, ready int, coming bool) {
	inPlace := !coming && f.draining == 0 && ready == len(f.current)+len(f.outdated) // no worker is to be had: one makes room
	for _, r := range f.outdated {
		answers := d.seen.Replicas.Health[r.Number] == Ready
		if answers && ready <= v.Replicas && !inPlace {
			continue
		}
		d.retire(v, r, "the service has other settings")
		if inPlace = false; answers {
			ready--
		}
	}
	failedOn := d.seen.Replicas.FailedOn[v.Name]
	for _, r := range f.current {
		if d.seen.Replicas.Health[r.Number] != Failed || f.draining > 0 || len(failedOn) >= movesMax*v.Replicas {
			continue
		}
		if w := d.host(v); w != nil && !failedOn[w.Name] {
			d.retire(v, r, "it has failed there, and "+w.Name+" is free")
			return
		}
	}
}

func (d *decision) decide(what fsm.Decision, format string, args ...any) {
	d.entries = append(d.entries, fsm.Entry{Reason: fmt.Sprintf(format, args...), Decision: what})
}

func (d *decision) retire(v *fsm.Service, r fsm.Replica, why string) {
	d.retired[r.Number] = true
	d.decide(&fsm.RetireReplica{Service: v.Name, Number: r.Number}, "replica %d on %s drains: %s", r.Number, r.Worker, why)
}

func (d *decision) count(list []fsm.Replica, h Health) (n int) {
	for _, r := range list {
		if d.seen.Replicas.Health[r.Number] == h {
			n++
		}
	}
	return n
}

// leastUseful is the index of the youngest replica that does not answer, or else of the youngest.
func (d *decision) leastUseful(list []fsm.Replica) int {
	for i, r := range slices.Backward(list) {
		if d.seen.Replicas.Health[r.Number] != Ready {
			return i
		}
	}
	return len(list) - 1
}

// placedMax bounds the replicas that one turn places of a service, so that a large one holds up no other decision.
const placedMax = 32

// place puts up to so many new replicas on free workers, and tells how many.
func (d *decision) place(v *fsm.Service, need int) (placed int) {
	for ; placed < min(need, placedMax); placed++ {
		w := d.host(v)
		if w == nil {
			break
		}
		beside := ""
		if d.busy[w.Name] != "" {
			beside = ", beside " + d.busy[w.Name]
		}
		if d.added[v.Name] = append(d.added[v.Name], w); !v.Shared {
			d.busy[w.Name], d.serving[w.Name] = v.Title(), true
		}
		d.lastReplica++
		d.decide(&fsm.PlaceReplica{Service: v.Name, Revision: v.Revision, Number: d.lastReplica, Worker: w.Name, Incarnation: w.Incarnation},
			"replica %d is placed on %s%s", d.lastReplica, w.Name, beside)
	}
	return placed
}

// host is the best worker that can take a replica now; nil if there is none.
func (d *decision) host(v *fsm.Service) *fsm.Worker {
	for _, w := range d.candidates(v) {
		if d.withholds(v, w) == "" {
			return w
		}
	}
	return nil
}

// candidates lists the workers that could run another replica if they had nothing else to do. Those come first on which none has
// failed, then those in the zone and on the machine with the fewest replicas of the service, then those that have the least to lose.
func (d *decision) candidates(v *fsm.Service) []*fsm.Worker {
	zones, nodes, has := map[string]int{}, map[string]int{}, map[string]bool{}
	for _, w := range d.added[v.Name] {
		zones[w.Zone]++
		nodes[w.Node]++
		has[w.Name] = true
	}
	for _, r := range v.Placed {
		if !d.s.Is(r.Worker, r.Incarnation) {
			continue
		}
		has[r.Worker] = true
		if w := d.s.Workers[r.Worker]; !r.Draining && !w.Draining && r.Revision == v.Revision {
			zones[w.Zone]++
			nodes[w.Node]++
		}
	}
	list := slices.DeleteFunc(d.s.ByName(), func(w *fsm.Worker) bool { return has[w.Name] || d.cannotServe(v, w) != "" })
	ranks := make(map[string][]int, len(list))
	for _, w := range list {
		ranks[w.Name] = []int{oneIf(d.seen.Replicas.FailedOn[v.Name][w.Name]), zones[w.Zone], nodes[w.Node], oneIf(d.busy[w.Name] != ""),
			len(d.s.ServicesOn(w.Name)), oneIf(d.s.Kept(w.Name) != nil)}
	}
	slices.SortStableFunc(list, func(a, b *fsm.Worker) int { return slices.Compare(ranks[a.Name], ranks[b.Name]) })
	return list
}

func oneIf(b bool) int {
	if b {
		return 1
	}
	return 0
}

// cannotServe says why a worker is of no use to a service; empty if it is. The text follows the worker's name, or names.
func (d *decision) cannotServe(v *fsm.Service, w *fsm.Worker) string {
	if why := d.unable(&fsm.Job{Class: v.Class, Memory: v.Memory, WorldSize: 1, WorkersMin: 1}, w); why != "" && why != outOfTouch {
		return why
	}
	if d.seen.Alive[w.Name] && !slices.Contains(d.seen.Replicas.Kinds[w.Name], v.Type) {
		return "of a release without services of the kind " + v.Type
	}
	return ""
}

// withholds says why a candidate cannot take a replica now; empty if it can.
func (d *decision) withholds(v *fsm.Service, w *fsm.Worker) string {
	keeps := d.s.Jobs[d.seen.Keeps[w.Name]]
	switch {
	case !d.seen.Alive[w.Name]:
		return outOfTouch
	case d.serving[w.Name], d.busy[w.Name] != "" && !v.Shared:
		return "at work for " + d.busy[w.Name]
	case v.Shared:
		return ""
	case d.seen.Strays[w.Name].Task != "":
		return "busy with " + d.seen.Strays[w.Name].Task + ", which is over, and has not stopped yet"
	case d.seen.Joining[w.Name] != "":
		return "about to join " + d.seen.Joining[w.Name]
	case d.promised[w.Name] != "" && d.promised[w.Name] != v.Title():
		return promisedTo(d.promised[w.Name])
	case keeps != nil && (keeps.Priority > v.Priority || d.seen.Hold[keeps.ID]):
		return "keeping steps of " + keeps.ID + " that are in no checkpoint, until it goes on or is canceled"
	}
	return ""
}

// makeRoom has workers come free for a service: those that will be free soon, then those of jobs of lower priority, then those of
// such services. It notes why the service waits, and tells whether a worker is on its way.
func (d *decision) makeRoom(v *fsm.Service, need int) (coming bool) {
	candidates, asked, note := d.candidates(v), need, ""
	take := func(fits func(w *fsm.Worker) bool) (n int) {
		for _, w := range candidates {
			if need > 0 && d.promised[w.Name] == "" && fits(w) {
				d.promised[w.Name], need, n = v.Title(), need-1, n+1
			}
		}
		return n
	}
	if v.Shared {
		coming = slices.ContainsFunc(candidates, func(w *fsm.Worker) bool { return !d.serving[w.Name] })
	} else {
		take(func(w *fsm.Worker) bool {
			keeps := d.s.Jobs[d.seen.Keeps[w.Name]]
			return d.busy[w.Name] == "" && (keeps == nil || keeps.Priority <= v.Priority) || d.vacates(w)
		})
		for _, j := range d.running() {
			if j.Priority < v.Priority && take(func(w *fsm.Worker) bool { return d.busy[w.Name] == j.ID }) > 0 {
				d.preempt[j.ID] = cmp.Or(d.preempt[j.ID], v.Title())
				note += "gets workers of " + j.ID + ", of lower priority, after its next step; "
			}
		}
		for _, y := range d.yielding(v.Priority, candidates) {
			if take(func(w *fsm.Worker) bool { return w.Name == y.replica.Worker }) > 0 {
				d.retire(y.service, y.replica, v.Title()+" has a higher priority and needs its worker")
			}
		}
		coming = need < asked
	}
	d.waiting[v.Title()] = note + d.serviceLack(v, asked)
	return coming
}

// vacates tells whether the replica that has a worker to itself drains.
func (d *decision) vacates(w *fsm.Worker) bool {
	return slices.ContainsFunc(d.s.ServicesOn(w.Name), func(v *fsm.Service) bool {
		r := v.On(w)
		return !r.Shared && (r.Draining || d.retired[r.Number])
	})
}

// yield is a replica that may make way.
type yield struct {
	service *fsm.Service
	replica fsm.Replica
}

// yielding lists the replicas that have one of the workers to themselves and make way for a priority, the lowest priority first.
// Each service keeps a replica on a worker that stays, and one that answers if it has any.
func (d *decision) yielding(priority int, workers []*fsm.Worker) (list []yield) {
	if len(d.services) == 0 {
		return nil
	}
	wanted := map[string]bool{}
	for _, w := range workers {
		wanted[w.Name] = true
	}
	for _, v := range slices.Backward(d.services) {
		if v.Priority >= priority {
			break
		}
		active := slices.DeleteFunc(slices.Clone(v.Placed), func(r fsm.Replica) bool {
			return r.Draining || d.retired[r.Number] || !d.s.Is(r.Worker, r.Incarnation) || d.s.Workers[r.Worker].Draining
		})
		spare, ready := len(active)-1, d.count(active, Ready)
		for spare > 0 && len(active) > 0 {
			i := d.leastUseful(active)
			r := active[i]
			if answers := d.seen.Replicas.Health[r.Number] == Ready; !r.Shared && wanted[r.Worker] && (!answers || ready > 1) {
				list, spare, ready = append(list, yield{v, r}), spare-1, ready-oneIf(answers)
			}
			active = slices.Delete(active, i, i+1)
		}
	}
	return list
}

// withheld is how many of the workers that a job could use are not to be had from services.
func (d *decision) withheld(j *fsm.Job) (n int) {
	if len(d.serving) == 0 {
		return 0
	}
	fit := d.fit(j)
	for _, w := range fit {
		n += oneIf(d.serving[w.Name] && !d.vacates(w))
	}
	return n - len(d.yielding(j.Priority, fit))
}

// serviceLack says what a service needs, and why no worker is free for it.
func (d *decision) serviceLack(v *fsm.Service, need int) string {
	text := "needs " + requirement(&fsm.Job{Class: v.Class, Memory: v.Memory}, need)
	if len(d.s.Workers) == 0 {
		return text + "; the cluster has no workers yet"
	}
	others := d.grouped(func(w *fsm.Worker) string {
		if v.On(w) != nil || slices.Contains(d.added[v.Name], w) {
			return "running a replica of it"
		}
		return cmp.Or(d.cannotServe(v, w), d.withholds(v, w))
	})
	for _, other := range limited(others, othersShown) {
		text += "; " + other
	}
	return text
}
