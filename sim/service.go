package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/skein-ml/skein/coordinator/fsm"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// service is the service of a run, with what its user has yet to ask for.
type service struct {
	fsm.Deploy
	most    int // replicas; the cluster has a worker for each beside those of the job
	changes int // that no leader has acknowledged yet
}

// deploy adds a service to a run: before or after the job, above or below it, and changed while faults strike.
func (w *world) deploy() {
	v := &service{most: 1 + w.rng.IntN(3)}
	v.Deploy = fsm.Deploy{Name: "model", Type: skeinv1.KindModel, Replicas: 1 + w.rng.IntN(v.most), Priority: w.rng.IntN(4) - 1, Shared: w.one(4)}
	w.service = v
	w.say("a service of priority %d asks for %d replicas, shared: %t", v.Priority, v.Replicas, v.Shared)
	for i := range v.most {
		w.start(fmt.Sprintf("s%d", i), fmt.Sprintf("n%d", i))
	}
	w.change(w.between(0, 1500*time.Millisecond), func() {})
	for range w.rng.IntN(3) {
		w.change(w.between(time.Second, 5*time.Second), func() {
			if w.one(2) {
				v.Replicas = w.rng.IntN(v.most + 1)
			} else {
				v.Settings = fmt.Appendf(nil, "%d", w.events)
			}
		})
	}
	for range w.rng.IntN(3) {
		v.changes++
		w.after(w.between(time.Second, 6*time.Second), w.hitReplica)
	}
}

// change changes the service after a time, and deploys it until a leader has acknowledged that.
func (w *world) change(after time.Duration, do func()) {
	v := w.service
	v.changes++
	w.after(after, func() {
		do()
		w.client(func(c *coordinator) bool {
			d := v.Deploy
			if r, err := w.propose(c, fsm.Entry{Reason: "deployed", Decision: &d}); err != nil {
				return false
			} else if r.Err != nil {
				_ = w.wrong("the service was refused: %v", r.Err)
			}
			v.changes--
			return true
		})
	})
}

// hitReplica strikes a worker that runs a replica, or the leader, or its clock.
func (w *world) hitReplica() {
	w.service.changes--
	hosts := slices.DeleteFunc(w.living(), func(p *process) bool { return len(p.replicas) == 0 })
	if len(hosts) == 0 {
		return
	}
	p := hosts[w.rng.IntN(len(hosts))]
	w.say("FAULT at the replica of %v", p)
	[]func(*process){w.kill, w.kill, w.freeze, w.cutOff, w.drain, w.drain, w.killLeader, w.clockJump}[w.rng.IntN(8)](p)
}

// served tells whether the service, if there is one, is what its user asked for last: by the leader's table, and in the workers.
func (w *world) served() bool {
	if w.service == nil {
		return true
	}
	if w.service.changes > 0 || w.log.leader < 0 || w.coordinators[w.log.leader].leadership == nil {
		return false
	}
	c := w.coordinators[w.log.leader]
	v := c.state.Services[w.service.Name]
	if v == nil || !v.Same(&w.service.Deploy) {
		_ = w.wrong("coordinator %d leads with the service %+v, and %+v was acknowledged", c.id, v, w.service.Deploy)
		return false
	}
	answering := 0
	for _, p := range w.living() {
		for _, r := range p.replicas {
			if r.status.GetState() == skeinv1.ReplicaStatus_STATE_READY && r.settings == string(v.Settings) {
				answering++
			}
		}
	}
	return answering == v.Replicas && c.leadership.Service(c.state, v).Settled()
}

// loggedReplica checks an entry about a replica.
func (w *world) loggedReplica(c *coordinator, e fsm.Entry) {
	if w.service == nil {
		return
	}
	v := c.state.Services[w.service.Name]
	switch d := e.Decision.(type) {
	case *fsm.PlaceReplica:
		w.count("replica placed")
		staying := slices.DeleteFunc(slices.Clone(v.Placed), func(r fsm.Replica) bool {
			return r.Draining || !c.state.Is(r.Worker, r.Incarnation) || c.state.Workers[r.Worker].Draining
		})
		if len(staying) > v.Replicas+1 {
			_ = w.wrong("%d replicas for a service of %d", len(staying), v.Replicas)
		}
	case *fsm.RetireReplica:
		w.count("replica drains")
	case *fsm.ReleaseReplica:
		for _, p := range w.workers {
			r := p.replica(d.Number)
			switch {
			case r == nil:
			case !p.up || !c.state.Is(p.name, p.incarnation):
				w.count("replica lost")
			case r.status.GetState() != skeinv1.ReplicaStatus_STATE_STOPPED:
				_ = w.wrong("replica %d is released while it is %v on %v", d.Number, r.status.GetState(), p)
			}
		}
	}
}

// replica is a model of what package replica runs.
type replica struct {
	status   *skeinv1.ReplicaStatus // replaced, never changed
	settings string                 // that it started with
	listed   bool
}

func (p *process) replica(number uint64) *replica {
	if i := slices.IndexFunc(p.replicas, func(r *replica) bool { return r.status.GetNumber() == number }); i >= 0 {
		return p.replicas[i]
	}
	return nil
}

// follow starts and drains replicas as orders say.
func (p *process) follow(orders []*skeinv1.ReplicaOrder) {
	for _, r := range p.replicas {
		r.listed = false
	}
	for _, o := range orders {
		r := p.replica(o.GetNumber())
		if r == nil {
			r = &replica{status: &skeinv1.ReplicaStatus{Number: o.GetNumber(), State: skeinv1.ReplicaStatus_STATE_STARTING}, settings: string(o.GetSettings())}
			p.replicas = append(p.replicas, r)
			p.become(r, skeinv1.ReplicaStatus_STATE_READY, 800*time.Millisecond)
		}
		if r.listed = true; o.GetDrain() {
			p.drainReplica(r)
		}
	}
	for _, r := range p.replicas {
		if !r.listed {
			p.drainReplica(r)
		}
	}
	p.replicas = slices.DeleteFunc(p.replicas, func(r *replica) bool { return !r.listed && r.status.GetState() == skeinv1.ReplicaStatus_STATE_STOPPED })
}

func (p *process) drainReplica(r *replica) {
	if r.status.GetState() < skeinv1.ReplicaStatus_STATE_DRAINING {
		r.status = &skeinv1.ReplicaStatus{Number: r.status.GetNumber(), State: skeinv1.ReplicaStatus_STATE_DRAINING}
		p.become(r, skeinv1.ReplicaStatus_STATE_STOPPED, 500*time.Millisecond)
	}
}

// become changes a replica's state within a time, unless it changes before.
func (p *process) become(r *replica, to skeinv1.ReplicaStatus_State, within time.Duration) {
	from := r.status
	p.later(p.w.between(10*time.Millisecond, within), func() {
		if r.status == from {
			r.status = &skeinv1.ReplicaStatus{Number: from.GetNumber(), State: to}
			p.w.say("replica %d on %v is %v", from.GetNumber(), p, to)
			p.turned()
		}
	})
}

func (p *process) replicaStatus() (list []*skeinv1.ReplicaStatus) {
	for _, r := range p.replicas {
		list = append(list, r.status)
	}
	return list
}
