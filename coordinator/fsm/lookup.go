package fsm

import (
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
)

// lookup has answers that are looked up again and again in a state that is not changed any more. With a
// thousand workers a thousand sessions look at each state.
type lookup struct {
	once    sync.Once
	byName  []*Worker
	inOrder []*Job
	busy    map[string]string // worker → job, see Busy
	waiting []*Job            // queued and running, in order
	kept    map[string]*Job   // by worker: see Kept
	writers map[string]*Job   // by folder: see Writer
	parts   map[string][]*Job // by worker: jobs that it prepares, hosts ranks of, or may hold the state of

	services map[string][]*Service // by worker: see ServicesOn
}

// Freeze returns a copy of the state that must not be changed, by Apply least of all. Its lookup is made
// once for all callers.
func (s *State) Freeze() *State {
	out := s.Clone()
	out.lookup = &lookup{}
	return out
}

// found is the lookup. A frozen state keeps it; otherwise it is made for this one call.
func (s *State) found() *lookup {
	i := s.lookup
	if i == nil {
		i = &lookup{}
	}
	i.once.Do(func() {
		i.byName = slices.SortedFunc(maps.Values(s.Workers), func(a, b *Worker) int { return strings.Compare(a.Name, b.Name) })
		i.inOrder = slices.SortedFunc(maps.Values(s.Jobs), func(a, b *Job) int {
			switch {
			case a.Sequence < b.Sequence:
				return -1
			case a.Sequence > b.Sequence:
				return 1
			}
			return 0
		})
		i.busy, i.parts, i.kept, i.writers = map[string]string{}, map[string][]*Job{}, map[string]*Job{}, map[string]*Job{}
		for _, j := range i.inOrder {
			if !j.Phase.Final() && i.writers[j.export] == nil {
				i.writers[j.export] = j
			}
			if j.Phase == Queued || j.Phase == Running {
				i.waiting = append(i.waiting, j)
			}
			for _, w := range j.Uses() {
				i.busy[w] = j.ID
				i.parts[w] = append(i.parts[w], j)
			}
			if j.Phase == Queued {
				at := j.suspended()
				for _, p := range j.Parked.Placement {
					i.parts[p.Worker] = append(i.parts[p.Worker], j)
					if last := i.kept[p.Worker]; s.Is(p.Worker, p.Incarnation) && (last == nil || last.suspended() < at) {
						i.kept[p.Worker] = j
					}
				}
			}
		}
		s.findReplicas(i)
	})
	return i
}

// InOrder lists the jobs in order of submission.
func (s *State) InOrder() []*Job { return slices.Clone(s.found().inOrder) }

// ByName lists the workers by name.
func (s *State) ByName() []*Worker { return slices.Clone(s.found().byName) }

// Busy maps each worker that prepares or hosts ranks to its job, and each that a replica has to itself to [Service.Title].
func (s *State) Busy() map[string]string { return maps.Clone(s.found().busy) }

// BusyWith is the job that a worker prepares or hosts ranks of, or the service that has it; empty: none.
func (s *State) BusyWith(worker string) string { return s.found().busy[worker] }

// Parts lists the jobs that a worker has a part in, in order of submission: the worker prepares them,
// hosts their ranks, or may hold their state while they wait. Read only.
func (s *State) Parts(worker string) []*Job { return s.found().parts[worker] }

// Kept is the waiting job whose state a worker may hold: the last job of which the worker hosted ranks.
// It is nil if there is none.
func (s *State) Kept(worker string) *Job { return s.found().kept[worker] }

// Waiting lists the jobs that are queued or running, in order of submission. Read only.
func (s *State) Waiting() []*Job { return s.found().waiting }

// Export is the folder that a submitted job will write its model to; empty: none.
func Export(spec []byte) string {
	var job struct {
		Output struct {
			Export string `json:"export"`
		} `json:"output"`
	}
	if json.Unmarshal(spec, &job) != nil || job.Output.Export == "" {
		return ""
	}
	return path.Clean(job.Output.Export)
}

// Writer is the first of the jobs that are not over and will write a folder; nil if nobody will.
func (s *State) Writer(export string) *Job {
	if export == "" {
		return nil
	}
	return s.found().writers[export]
}
