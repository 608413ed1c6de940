package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skein-ml/skein/registry"
)

// Limits on the models that the state holds.
const (
	modelsMax      = 256
	modelsBytesMax = 64 << 20
)

// AddVersion gives a model its next version, and makes the model if there is none of that name.
type AddVersion struct {
	Model   string           `json:"model"`
	Version registry.Version `json:"version"` // without number and time
}

// Evaluate gives a version an evaluation, in place of one of the same questions and metric.
type Evaluate struct {
	Model      string              `json:"model"`
	Version    int                 `json:"version"`
	Evaluation registry.Evaluation `json:"evaluation"`
}

// Promote changes the version in use, forwards or back.
type Promote struct {
	Model    string          `json:"model"`
	Revision uint64          `json:"revision"`         // on which it was decided
	Change   registry.Change `json:"change"`           // without time and the version that it leaves
	Unload   bool            `json:"unload,omitempty"` // of a rollback: replicas do not keep the version that it leaves
}

// RemoveVersion forgets a version. Its files stay.
type RemoveVersion struct {
	Model   string `json:"model"`
	Version int    `json:"version"`
}

// Kind implements Decision.
func (*AddVersion) Kind() string { return "add-version" }

// Kind implements Decision.
func (*Evaluate) Kind() string { return "evaluate" }

// Kind implements Decision.
func (*Promote) Kind() string { return "promote" }

// Kind implements Decision.
func (*RemoveVersion) Kind() string { return "remove-version" }

// model finds a model, as a copy that may be changed and put back.
func (s *State) model(name string) (registry.Model, error) {
	m := s.Models[name]
	if m == nil {
		return registry.Model{Name: name}, fmt.Errorf("%w: there is no model %q", ErrUnknown, name)
	}
	out := *m
	out.Versions, out.Earlier, out.History = slices.Clone(m.Versions), slices.Clone(m.Earlier), slices.Clone(m.History)
	return out, nil
}

// version finds a version in a copy of its model.
func (s *State) version(name string, number int) (registry.Model, *registry.Version, error) {
	m, err := s.model(name)
	if err == nil && m.Version(number) == nil {
		err = fmt.Errorf("%w: there is no %s", ErrUnknown, m.Title(number))
	}
	return m, m.Version(number), err
}

// roomForModels refuses so many more bytes if the registry is full.
func (s *State) roomForModels(bytes int) error {
	for _, m := range s.Models {
		for i := range m.Versions {
			bytes += m.Versions[i].Size()
		}
	}
	if bytes > modelsBytesMax {
		return fmt.Errorf("%w: the registry holds %d MiB; remove old versions with `skein models remove`", ErrFull, modelsBytesMax>>20)
	}
	return nil
}

func (d *AddVersion) apply(s *State, _ uint64, e Entry) (string, error) {
	if err := cmp.Or(registry.CheckName(d.Model), d.Version.Validate()); err != nil {
		return d.Model, fmt.Errorf("%w: %w", ErrConflict, err)
	}
	m, unknown := s.model(d.Model)
	for _, v := range m.Versions {
		switch {
		case v.Request == d.Version.Request && v.Hash == d.Version.Hash:
			return d.Model, nil // a retry
		case v.Request == d.Version.Request:
			return d.Model, fmt.Errorf("%w: request %q was used for %s, which has other files", ErrConflict, v.Request, m.Title(v.Number))
		case v.Path == d.Version.Path && v.Base == d.Version.Base:
			return d.Model, fmt.Errorf("%w: %s is %s already; give each version a folder of its own", ErrConflict, v.Path, m.Title(v.Number))
		}
	}
	switch {
	case unknown != nil && len(s.Models) >= modelsMax:
		return d.Model, fmt.Errorf("%w: there are %d models; remove all versions of one", ErrFull, len(s.Models))
	case len(m.Versions) >= registry.VersionsMax:
		return d.Model, fmt.Errorf("%w: %s has %d versions; remove old ones with `skein models remove`", ErrFull, m.Name, len(m.Versions))
	}
	if err := s.roomForModels(d.Version.Size()); err != nil {
		return d.Model, err
	}
	m.Last++
	v := d.Version
	v.Number, v.Added = m.Last, time.UnixMilli(e.At).UTC()
	m.Versions = append(m.Versions, v)
	if s.Models == nil {
		s.Models = map[string]*registry.Model{}
	}
	s.Models[m.Name] = &m
	return d.Model, nil
}

func (d *Evaluate) apply(s *State, _ uint64, _ Entry) (string, error) {
	m, v, err := s.version(d.Model, d.Version)
	if err != nil {
		return d.Model, err
	}
	if err := d.Evaluation.Validate(); err != nil {
		return d.Model, fmt.Errorf("%w: %w", ErrConflict, err)
	}
	v.Evaluations = slices.Clone(v.Evaluations)
	if i := slices.IndexFunc(v.Evaluations, d.Evaluation.Matches); i >= 0 {
		v.Evaluations[i] = d.Evaluation
	} else if err := s.roomForModels(d.Evaluation.Size()); err != nil {
		return d.Model, err
	} else { // the oldest makes way
		v.Evaluations = append(v.Evaluations[max(0, len(v.Evaluations)+1-registry.EvaluationsMax):], d.Evaluation)
	}
	s.Models[m.Name] = &m
	return d.Model, nil
}

// Decided finds the change that a request has made to a model; nil if it has made none.
func Decided(m *registry.Model, request string) *registry.Change {
	if i := slices.IndexFunc(m.History, func(c registry.Change) bool { return c.Request == request }); i >= 0 {
		return &m.History[i]
	}
	return nil
}

// CheckRevision refuses a change that was decided before the model's last one.
func CheckRevision(m *registry.Model, revision uint64) error {
	if revision == m.Revision {
		return nil
	}
	meanwhile := "has changed"
	if n := len(m.History); n > 0 {
		c := m.History[n-1]
		meanwhile = fmt.Sprintf("was %s to version %d by %s", c.Kind, c.To, cmp.Or(c.By, "somebody"))
	}
	return fmt.Errorf("%w: %s %s meanwhile, so nothing was changed; see `skein models show %[2]s`", ErrConflict, m.Name, meanwhile)
}

func (d *Promote) apply(s *State, index uint64, e Entry) (string, error) {
	c := d.Change
	m, _, err := s.version(d.Model, c.To)
	if err != nil {
		return d.Model, err
	}
	if first := Decided(&m, c.Request); first != nil && first.To == c.To && first.Kind == c.Kind {
		return d.Model, nil // a retry
	}
	if err := CheckRevision(&m, d.Revision); err != nil {
		return d.Model, err
	}
	c.From, c.At = m.InUse, time.UnixMilli(e.At).UTC()
	m.Previous = c.From
	switch {
	case c.Request == "" || c.To == c.From:
		return d.Model, fmt.Errorf("%w: a change needs the id of its request, and another version than the one in use", ErrConflict)
	case c.Kind == registry.Promoted:
		m.Earlier = slices.DeleteFunc(append(m.Earlier, c.From), func(n int) bool { return n == 0 || n == c.To })
	case c.Kind == registry.RolledBack && c.To == m.RollbackTarget():
		if m.Earlier = m.Earlier[:len(m.Earlier)-1]; d.Unload {
			m.Previous = m.RollbackTarget()
		}
	default:
		return d.Model, fmt.Errorf("%w: %s cannot be %.20q to version %d", ErrConflict, m.Name, c.Kind, c.To)
	}
	m.InUse, m.Revision = c.To, index
	m.History = append(m.History[max(0, len(m.History)+1-registry.HistoryMax):], c)
	s.Models[m.Name] = &m
	return d.Model, nil
}

func (d *RemoveVersion) apply(s *State, _ uint64, _ Entry) (string, error) {
	m, _, err := s.version(d.Model, d.Version)
	if err != nil {
		return d.Model, err
	}
	if d.Version == m.InUse && len(m.Versions) > 1 {
		return d.Model, fmt.Errorf("%w: %s is in use; promote another version, or remove the others first", ErrConflict, m.Title(d.Version))
	}
	for _, v := range s.ServiceQueue() {
		if v.Model == m.Name && slices.ContainsFunc(s.Served(v), func(held ServedVersion) bool { return held.Name == m.Title(d.Version) }) {
			return d.Model, fmt.Errorf("%w: the replicas of service %s hold %s; remove the service first, or the version after the next promotion", ErrConflict, v.Name, m.Title(d.Version))
		}
	}
	m.Versions = slices.DeleteFunc(m.Versions, func(v registry.Version) bool { return v.Number == d.Version })
	m.Earlier = slices.DeleteFunc(m.Earlier, func(n int) bool { return n == d.Version })
	if m.Previous == d.Version {
		m.Previous = 0
	}
	if s.Models[m.Name] = &m; len(m.Versions) == 0 {
		delete(s.Models, m.Name)
	}
	return d.Model, nil
}

// checkModels refuses models that Apply cannot have made.
func (s *State) checkModels() error {
	for name, m := range s.Models {
		if m == nil || m.Name != name || len(m.Versions) == 0 || slices.ContainsFunc(append([]int{m.InUse, m.Previous}, m.Earlier...), func(n int) bool { return n != 0 && m.Version(n) == nil }) {
			return fmt.Errorf("model %q is not whole", name)
		}
	}
	return nil
}
