package fsm

// ServedVersion is a model that the replicas of a service hold.
type ServedVersion struct {
	Name string // by which requests ask a replica for it
	Path string // a whole model or an adapter
	Base string // of an adapter; empty: the one that the adapter names
}

// Served lists the versions that the replicas of a service are to hold, the one in use first. A service that names no model of
// the registry has none: its settings say what it serves.
func (s *State) Served(*Service) []ServedVersion { return nil }
