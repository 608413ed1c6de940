package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/skein-ml/skein/internal/invariant"
)

// Limits on the services that the state holds.
const (
	servicesMax      = 256
	ReplicasMax      = 1000     // that a service may ask for
	SettingsBytesMax = 64 << 10 // of a service
)

// Service is a server of which the cluster keeps a number of replicas running. It is read only.
type Service struct {
	Deploy
	Sequence uint64 `json:"sequence"` // index of its first deployment
	// Revision is the index of the last entry that changed what its replicas are. Replicas of an earlier one are replaced.
	Revision uint64    `json:"revision"`
	Removed  bool      `json:"removed,omitempty"` // it is forgotten with its last replica
	Placed   []Replica `json:"placed,omitempty"`  // ascending by number
	Events   []Event   `json:"events"`            // the newest, oldest first
}

// Replica is one server of a service, in one worker process.
type Replica struct {
	Number      uint64 `json:"number"` // unique in the cluster, for good
	Worker      string `json:"worker"`
	Incarnation string `json:"incarnation"`
	Revision    uint64 `json:"revision"`           // of the service when it was placed
	Shared      bool   `json:"shared,omitempty"`   // its worker may work for others too
	Draining    bool   `json:"draining,omitempty"` // it gets no new requests, and stops
}

// Deploy makes a service, or changes the one of its name.
type Deploy struct {
	Name     string `json:"name"`
	Type     string `json:"kind"`            // what runs as a replica; workers say which kinds they have
	Model    string `json:"model,omitempty"` // of the registry
	Replicas int    `json:"replicas"`
	Priority int    `json:"priority,omitempty"` // on the scale of jobs
	Shared   bool   `json:"shared,omitempty"`   // replicas run beside training
	Class    string `json:"class,omitempty"`    // numeric class that a worker must have
	Memory   int64  `json:"memory,omitempty"`   // bytes that a worker must have
	Settings []byte `json:"settings,omitempty"` // JSON, read by the kind
}

// ScaleService changes how many replicas a service asks for.
type ScaleService struct {
	Service  string `json:"service"`
	Replicas int    `json:"replicas"`
}

// Undeploy drains all replicas of a service, which is then forgotten.
type Undeploy struct {
	Service string `json:"service"`
}

// PlaceReplica has a worker run a new replica.
type PlaceReplica struct {
	Service     string `json:"service"`
	Revision    uint64 `json:"revision"` // on which it was decided
	Number      uint64 `json:"number"`   // one more than the cluster's last
	Worker      string `json:"worker"`
	Incarnation string `json:"incarnation"`
}

// RetireReplica has a replica drain.
type RetireReplica struct {
	Service string `json:"service"`
	Number  uint64 `json:"number"`
}

// ReleaseReplica forgets a replica that has drained, or whose worker process is gone.
type ReleaseReplica struct {
	Service string `json:"service"`
	Number  uint64 `json:"number"`
}

// Kind implements Decision.
func (*Deploy) Kind() string { return "deploy" }

// Kind implements Decision.
func (*ScaleService) Kind() string { return "scale-service" }

// Kind implements Decision.
func (*Undeploy) Kind() string { return "undeploy" }

// Kind implements Decision.
func (*PlaceReplica) Kind() string { return "place" }

// Kind implements Decision.
func (*RetireReplica) Kind() string { return "retire" }

// Kind implements Decision.
func (*ReleaseReplica) Kind() string { return "release" }

// Title is how [State.Busy] and reasons name the service. No job has such an id.
func (v *Service) Title() string { return "service " + v.Name }

// Replica finds a replica by its number; nil if the service has no such one.
func (v *Service) Replica(number uint64) *Replica {
	if i := slices.IndexFunc(v.Placed, func(r Replica) bool { return r.Number == number }); i >= 0 {
		return &v.Placed[i]
	}
	return nil
}

// On finds the replica in a worker process; nil if it has none.
func (v *Service) On(w *Worker) *Replica {
	if i := slices.IndexFunc(v.Placed, func(r Replica) bool { return r.Worker == w.Name && r.Incarnation == w.Incarnation }); i >= 0 {
		return &v.Placed[i]
	}
	return nil
}

// Same tells whether two deployments ask for the same.
func (d *Deploy) Same(o *Deploy) bool {
	return d.Name == o.Name && d.Replicas == o.Replicas && d.Priority == o.Priority && d.sameReplicas(o)
}

// sameReplicas tells whether the replicas of one deployment do for another.
func (d *Deploy) sameReplicas(o *Deploy) bool {
	return d.Type == o.Type && d.Model == o.Model && d.Shared == o.Shared && d.Class == o.Class && d.Memory == o.Memory && bytes.Equal(d.Settings, o.Settings)
}

// ServiceQueue lists the services in the order in which they get workers: by priority, then by age.
func (s *State) ServiceQueue() []*Service {
	return slices.SortedFunc(maps.Values(s.Services), func(a, b *Service) int {
		return cmp.Or(b.Priority-a.Priority, cmp.Compare(a.Sequence, b.Sequence))
	})
}

// ServicesOn lists the services that have a replica in the process of a worker. Read only.
func (s *State) ServicesOn(worker string) []*Service { return s.found().services[worker] }

// findReplicas adds the replicas of living worker processes to a lookup.
func (s *State) findReplicas(i *lookup) {
	i.services = map[string][]*Service{}
	for _, v := range s.ServiceQueue() {
		for _, r := range v.Placed {
			if !s.Is(r.Worker, r.Incarnation) {
				continue
			}
			i.services[r.Worker] = append(i.services[r.Worker], v)
			if !r.Shared {
				i.busy[r.Worker] = v.Title()
			}
		}
	}
}

// service finds a service, as a copy that may be changed and put back.
func (s *State) service(name string) (Service, error) {
	v := s.Services[name]
	if v == nil {
		return Service{}, fmt.Errorf("%w: there is no service %q", ErrUnknown, name)
	}
	out := *v
	out.Placed = slices.Clone(v.Placed)
	return out, nil
}

// putService replaces a service, with one more event.
func (s *State) putService(v Service, index uint64, e Entry, kind string) {
	if v.Removed && len(v.Placed) == 0 {
		if delete(s.Services, v.Name); len(s.Services) == 0 {
			s.Services = nil
		}
		return
	}
	if len(v.Placed) == 0 {
		v.Placed = nil
	}
	if s.Services == nil {
		s.Services = map[string]*Service{}
	}
	from := max(0, len(v.Events)+1-eventsMax)
	v.Events = append(slices.Clone(v.Events[from:]), Event{Index: index, At: e.At, Kind: kind, Text: e.Reason})
	s.Services[v.Name] = &v
}

func checkReplicas(n int) error {
	if n < 0 || n > ReplicasMax {
		return fmt.Errorf("%w: %d replicas; give 0 to %d", ErrConflict, n, ReplicasMax)
	}
	return nil
}

func (d *Deploy) apply(s *State, index uint64, e Entry) (string, error) {
	if d.Name == "" || d.Type == "" || d.Memory < 0 || len(d.Settings) > SettingsBytesMax {
		return d.Name, fmt.Errorf("%w: a service needs a name, a kind, and settings of at most %d bytes", ErrConflict, SettingsBytesMax)
	}
	if err := checkReplicas(d.Replicas); err != nil {
		return d.Name, err
	}
	v, err := s.service(d.Name)
	switch {
	case err != nil && len(s.Services) >= servicesMax:
		return d.Name, fmt.Errorf("%w: there are %d services; remove one", ErrFull, len(s.Services))
	case err != nil:
		v.Sequence = index
	case v.Type != d.Type:
		return d.Name, fmt.Errorf("%w: %s is a service of the kind %s; choose another name", ErrConflict, d.Name, v.Type)
	case v.Same(d) && !v.Removed:
		return d.Name, nil // a retry
	}
	if !v.sameReplicas(d) {
		v.Revision = index
	}
	v.Deploy, v.Removed = *d, false
	s.putService(v, index, e, "deployed")
	return d.Name, nil
}

func (d *ScaleService) apply(s *State, index uint64, e Entry) (string, error) {
	v, err := s.service(d.Service)
	if err = cmp.Or(err, checkReplicas(d.Replicas)); err != nil {
		return d.Service, err
	}
	if v.Removed {
		return d.Service, fmt.Errorf("%w: %s is being removed; deploy it again", ErrConflict, v.Name)
	}
	if v.Replicas != d.Replicas {
		v.Replicas = d.Replicas
		s.putService(v, index, e, "scaled")
	}
	return d.Service, nil
}

func (d *Undeploy) apply(s *State, index uint64, e Entry) (string, error) {
	v, err := s.service(d.Service)
	if err != nil || v.Removed {
		return d.Service, err
	}
	v.Removed, v.Replicas = true, 0
	for i := range v.Placed {
		v.Placed[i].Draining = true
	}
	s.putService(v, index, e, "removed")
	return d.Service, nil
}

func (d *PlaceReplica) apply(s *State, index uint64, e Entry) (string, error) {
	v, err := s.service(d.Service)
	if err != nil {
		return d.Service, err
	}
	w, err := s.process(d.Worker, d.Incarnation)
	if err != nil {
		return d.Service, err
	}
	switch busy := s.BusyWith(w.Name); {
	case d.Number != s.LastReplica+1 || d.Revision != v.Revision:
		return d.Service, fmt.Errorf("%w: replica %d of revision %d, after replica %d and revision %d", ErrFenced, d.Number, d.Revision, s.LastReplica, v.Revision)
	case v.Replicas == 0:
		return d.Service, fmt.Errorf("%w: %s asks for no replica", ErrConflict, v.Name)
	case w.Draining:
		return d.Service, fmt.Errorf("%w: worker %s is leaving", ErrConflict, w.Name)
	case v.On(&w) != nil:
		return d.Service, fmt.Errorf("%w: worker %s has a replica of %s", ErrConflict, w.Name, v.Name)
	case busy != "" && !v.Shared:
		return d.Service, fmt.Errorf("%w: worker %s works for %s", ErrConflict, w.Name, busy)
	}
	s.LastReplica = d.Number
	v.Placed = append(v.Placed, Replica{Number: d.Number, Worker: w.Name, Incarnation: w.Incarnation, Revision: v.Revision, Shared: v.Shared})
	s.putService(v, index, e, "placed")
	return d.Service, nil
}

// replica finds a replica in a copy of its service.
func (s *State) replica(service string, number uint64) (Service, *Replica, error) {
	v, err := s.service(service)
	if err != nil {
		return v, nil, err
	}
	r := v.Replica(number)
	if r == nil {
		return v, nil, fmt.Errorf("%w: %s has no replica %d", ErrUnknown, service, number)
	}
	return v, r, nil
}

func (d *RetireReplica) apply(s *State, index uint64, e Entry) (string, error) {
	v, r, err := s.replica(d.Service, d.Number)
	if err != nil || r.Draining {
		return d.Service, err
	}
	r.Draining = true
	s.putService(v, index, e, "draining")
	return d.Service, nil
}

func (d *ReleaseReplica) apply(s *State, index uint64, e Entry) (string, error) {
	v, r, err := s.replica(d.Service, d.Number)
	if err != nil {
		return d.Service, err
	}
	if !r.Draining && s.Is(r.Worker, r.Incarnation) {
		return d.Service, fmt.Errorf("%w: replica %d has not drained, and %s takes part", ErrConflict, r.Number, r.Worker)
	}
	v.Placed = slices.DeleteFunc(v.Placed, func(r Replica) bool { return r.Number == d.Number })
	s.putService(v, index, e, "released")
	return d.Service, nil
}

// checkServices refuses services that Apply cannot have made.
func (s *State) checkServices() error {
	for name, v := range s.Services {
		if v == nil || v.Name != name || checkReplicas(v.Replicas) != nil || slices.ContainsFunc(v.Placed, func(r Replica) bool { return r.Number > s.LastReplica }) {
			return fmt.Errorf("service %q is not whole", name)
		}
	}
	return nil
}

// checkReplicasAlone asserts that no job or other replica has the process of a replica that is not shared. busy has the jobs' processes.
func (s *State) checkReplicasAlone(busy map[string]string) {
	for _, v := range s.Services {
		for _, r := range v.Placed {
			if process := r.Worker + "/" + r.Incarnation; !r.Shared && s.Is(r.Worker, r.Incarnation) {
				invariant.Check(busy[process] == "", "worker %s works for %s and %s", r.Worker, busy[process], v.Title())
				busy[process] = v.Title()
			}
		}
	}
}

// restoreServices gives a restored state the services of its backup, without replicas.
func (s *State) restoreServices(backup *State, e Entry) {
	if backup.LastReplica > 0 || len(backup.Services) > 0 {
		s.LastReplica = backup.LastReplica + restoreGap
	}
	for _, old := range backup.Services {
		v := *old
		v.Placed = nil
		s.putService(v, s.Index, e, "restored")
	}
}
