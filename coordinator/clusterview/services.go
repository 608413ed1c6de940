package clusterview

import (
	"maps"
	"slices"
	"strings"

	"github.com/skein-ml/skein/coordinator/fsm"
	"github.com/skein-ml/skein/coordinator/scheduler"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// failures are the workers on which replicas of one revision of a service have failed.
type failures struct {
	revision uint64
	workers  map[string]bool
}

// Offers notes the kinds of service among the features in a worker's hello.
func (h *View) Offers(worker string, session uint64, features []string) {
	c := h.session(worker, session)
	if c == nil {
		return
	}
	c.kinds = nil
	for _, f := range features {
		if kind, ok := strings.CutPrefix(f, skeinv1.KindFeature("")); ok {
			c.kinds = append(c.kinds, kind)
		}
	}
}

// hearReplicas keeps what a worker says of its replicas. Their load alone is no change.
func (c *contact) hearReplicas(said []*skeinv1.ReplicaStatus) (changed bool) {
	changed = !slices.EqualFunc(c.replicas, said, func(a, b *skeinv1.ReplicaStatus) bool {
		return a.GetNumber() == b.GetNumber() && a.GetState() == b.GetState() && a.GetError() == b.GetError() && slices.Equal(a.GetLoaded(), b.GetLoaded())
	})
	c.replicas = said
	return changed
}

// status is what the process of a replica has said of it last; nil if nothing.
func (h *View) status(r fsm.Replica) *skeinv1.ReplicaStatus {
	if c := h.contacts[r.Worker]; c != nil && c.incarnation == r.Incarnation {
		for _, s := range c.replicas {
			if s.GetNumber() == r.Number {
				return s
			}
		}
	}
	return nil
}

var healthOf = map[skeinv1.ReplicaStatus_State]scheduler.Health{
	skeinv1.ReplicaStatus_STATE_STARTING: scheduler.Starting, skeinv1.ReplicaStatus_STATE_READY: scheduler.Ready, skeinv1.ReplicaStatus_STATE_FAILED: scheduler.Failed,
	skeinv1.ReplicaStatus_STATE_DRAINING: scheduler.Starting, skeinv1.ReplicaStatus_STATE_STOPPED: scheduler.Stopped,
}

// forReplicas is the view that the scheduler places replicas by. It notes where they have failed.
func (h *View) forReplicas(s *fsm.State) scheduler.Replicas {
	maps.DeleteFunc(h.failed, func(name string, f failures) bool {
		return s.Services[name] == nil || s.Services[name].Revision != f.revision
	})
	if len(s.Services) == 0 {
		return scheduler.Replicas{}
	}
	seen := scheduler.Replicas{Health: map[uint64]scheduler.Health{}, Kinds: map[string][]string{}, FailedOn: map[string]map[string]bool{}, Draining: maps.Clone(h.draining)}
	for name, c := range h.contacts {
		seen.Kinds[name] = c.kinds
	}
	for name, v := range s.Services {
		f, known := h.failed[name]
		if !known {
			f = failures{v.Revision, map[string]bool{}}
			h.failed[name] = f
		}
		maps.DeleteFunc(f.workers, func(w string, _ bool) bool { return s.Workers[w] == nil })
		for _, r := range v.Placed {
			health := healthOf[h.status(r).GetState()]
			if seen.Health[r.Number] = health; health == scheduler.Failed && r.Revision == v.Revision {
				f.workers[r.Worker] = true
			} else if health == scheduler.Ready {
				delete(f.workers, r.Worker)
			}
		}
		seen.FailedOn[name] = maps.Clone(f.workers)
	}
	return seen
}

// replicaOrders are the replicas that a worker is to run.
func replicaOrders(s *fsm.State, w *fsm.Worker) (list []*skeinv1.ReplicaOrder) {
	for _, v := range s.ServicesOn(w.Name) {
		if r := v.On(w); r != nil {
			list = append(list, &skeinv1.ReplicaOrder{Service: v.Name, Number: r.Number, Kind: v.Type, Settings: v.Settings, NumericClass: v.Class,
				Versions: versions(s, v), Drain: r.Draining})
		}
	}
	return list
}

func versions(s *fsm.State, v *fsm.Service) (list []*skeinv1.ServedVersion) {
	for _, m := range s.Served(v) {
		list = append(list, &skeinv1.ServedVersion{Name: m.Name, Path: m.Path, Base: m.Base})
	}
	return list
}

// HeardReplicas tells whether every worker process with a replica has sent this leader a heartbeat.
func (h *View) HeardReplicas(s *fsm.State) bool {
	for _, v := range s.Services {
		for _, r := range v.Placed {
			if c := h.contacts[r.Worker]; s.Is(r.Worker, r.Incarnation) && (c == nil || c.keeps == nil) {
				return false
			}
		}
	}
	return true
}

// Service is a service as clients and routers get it, without its events.
func (h *View) Service(s *fsm.State, v *fsm.Service) *skeinv1.Service {
	out := &skeinv1.Service{
		Spec: &skeinv1.ServiceSpec{Name: v.Name, Kind: v.Type, Model: v.Model, Replicas: int32(v.Replicas), Priority: int32(v.Priority), Shared: v.Shared,
			NumericClass: v.Class, MemoryBytes: v.Memory, Settings: v.Settings},
		Versions: versions(s, v), Waiting: h.queue.Waiting[v.Title()], Removed: v.Removed,
	}
	if len(out.Versions) > 0 {
		out.InUse = out.Versions[0].GetName()
	} else if v.Model == "" {
		out.InUse = v.Name
	}
	if m := s.Models[v.Model]; m != nil {
		if c := m.RunningCanary(); c != nil {
			out.Canary = &skeinv1.Canary{Id: c.ID, Version: m.Title(c.Version), Percent: c.Percent, SlowdownMax: c.SlowdownMax}
		}
	}
	for _, r := range v.Placed {
		if !s.Is(r.Worker, r.Incarnation) {
			continue
		}
		said, c := h.status(r), h.contacts[r.Worker]
		status := &skeinv1.ReplicaStatus{Number: r.Number, State: said.GetState(), Url: said.GetUrl(), Loaded: said.GetLoaded(), Error: said.GetError(),
			Running: said.GetRunning(), Waiting: said.GetWaiting()}
		if r.Draining {
			status.State = skeinv1.ReplicaStatus_STATE_DRAINING
		}
		out.Replicas = append(out.Replicas, &skeinv1.Replica{Number: r.Number, Worker: r.Worker, Node: s.Workers[r.Worker].Node, Status: status,
			InTouch: c != nil && c.connected && c.incarnation == r.Incarnation, Outdated: r.Revision != v.Revision})
	}
	return out
}
