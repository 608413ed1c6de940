package fsm

import (
	"cmp"
	"fmt"

	"github.com/skein-ml/skein/registry"
)

// StartCanary gives a model a canary, in place of any other.
type StartCanary struct {
	Model  string          `json:"model"`
	Canary registry.Canary `json:"canary"`
}

// EndCanary ends the canary of an id, for the entry's reason.
type EndCanary struct {
	Model string `json:"model"`
	ID    string `json:"id"`
}

// Kind implements Decision.
func (*StartCanary) Kind() string { return "canary" }

// Kind implements Decision.
func (*EndCanary) Kind() string { return "end-canary" }

func (d *StartCanary) apply(s *State, index uint64, e Entry) (string, error) {
	c := d.Canary
	m, _, err := s.version(d.Model, c.Version)
	if err != nil || m.Canary != nil && m.Canary.ID == c.ID { // a retry, which must not start what has ended
		return d.Model, err
	}
	if err := CheckRevision(&m, c.Revision); err != nil {
		return d.Model, err
	}
	if err := c.Validate(); err != nil {
		return d.Model, fmt.Errorf("%w: %w", ErrConflict, err)
	}
	if m.InUse == 0 || m.InUse == c.Version {
		return d.Model, fmt.Errorf("%w: a canary needs another version that is in use", ErrConflict)
	}
	s.putCanary(m, c, index, e, "canary")
	return d.Model, nil
}

func (d *EndCanary) apply(s *State, index uint64, e Entry) (string, error) {
	m, err := s.model(d.Model)
	if running := m.RunningCanary(); running != nil && running.ID == d.ID {
		c := *running
		c.Ended = cmp.Or(e.Reason, "ended")
		s.putCanary(m, c, index, e, "returned")
	}
	return d.Model, err
}

// putCanary replaces the canary of a model, with an event in each of its services.
func (s *State) putCanary(m registry.Model, c registry.Canary, index uint64, e Entry, kind string) {
	m.Canary = &c
	s.Models[m.Name] = &m
	for _, v := range s.ServiceQueue() {
		if v.Model == m.Name {
			s.putService(*v, index, e, kind)
		}
	}
}
