package fsm

// ServedVersion is a model that the replicas of a service hold.
type ServedVersion struct {
	Name string // by which requests ask a replica for it
	Path string // a whole model or an adapter
	Base string // of an adapter; empty: the one that the adapter names
}

// Served lists the versions that the replicas of a service are to hold, the one in use first and a canary last. A service that names no model of
// the registry has none: its settings say what it serves.
func (s *State) Served(service *Service) (versions []ServedVersion) {
	m := s.Models[service.Model]
	if m == nil {
		return nil
	}
	numbers := []int{m.InUse, m.Previous}
	if c := m.RunningCanary(); c != nil && c.Version != m.Previous {
		numbers = append(numbers, c.Version)
	}
	for _, number := range numbers {
		if v := m.Version(number); v != nil {
			versions = append(versions, ServedVersion{Name: m.Title(number), Path: v.Path, Base: v.Base})
		}
	}
	return versions
}
