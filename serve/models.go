package serve

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// served are the models that stay in memory.
func (s *Server) served() []*servedModel {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.models
}

func indexOf(models []*servedModel, name string) int {
	return slices.IndexFunc(models, func(m *servedModel) bool { return m.Name == name })
}

// hiddenPrefix begins the name of a base that is loaded for its adapters alone. No request gets it, and no list shows it.
const hiddenPrefix = " base "

func (m *servedModel) hidden() bool { return strings.HasPrefix(m.Name, hiddenPrefix) }

// hold returns one of the served models, which is not freed until ctx ends; nil: there is none of that name.
func (s *Server) hold(ctx context.Context, name string) *servedModel {
	s.mu.RLock()
	defer s.mu.RUnlock()
	i := indexOf(s.models, name)
	if i < 0 {
		return nil
	}
	for m := s.models[i]; m != nil; m = m.base {
		m.users.Add(1)
		context.AfterFunc(ctx, m.users.Done)
	}
	return s.models[i]
}

// model is the model that a request names; one that names none gets the first that its key allows.
func (s *Server) model(ctx context.Context, name string) (*servedModel, error) {
	if name = cmp.Or(routedOf(ctx).version, name); name == "" {
		name = s.firstAllowed(ctx)
	}
	for _, name := range aliases(name) {
		if m, err := s.find(ctx, name); m != nil || err != nil {
			return m, err
		}
	}
	return nil, s.noModel(ctx, name)
}

func (s *Server) firstAllowed(ctx context.Context) string {
	for _, m := range s.served() {
		if keyOf(ctx).allows(m.Name) && !m.hidden() {
			return m.Name
		}
	}
	if allowed := s.infos(ctx); len(allowed) > 0 { // the key is one for adapters alone
		return allowed[0].ID
	}
	return ""
}

var snapshot = regexp.MustCompile(`^(.+)-\d{4}-\d{2}-\d{2}$`)

// aliases are the names under which a model is looked for: programs name OpenAI's with a date, as gpt-4o-mini-2024-07-18.
func aliases(name string) []string {
	if parts := snapshot.FindStringSubmatch(name); parts != nil {
		return parts
	}
	return []string{name}
}

// find returns a model that the request's key may use, and holds it until ctx ends; nil: there is none of that name.
func (s *Server) find(ctx context.Context, name string) (*servedModel, error) {
	if keyOf(ctx).allows(name) && !strings.HasPrefix(name, hiddenPrefix) {
		if m := s.hold(ctx, name); m != nil {
			return m, nil
		}
		if base, dir := s.pooled(name); base != nil {
			return s.adapter(ctx, base.Name, name, dir)
		}
	}
	if s.FineTuning != nil {
		if m, ok := s.FineTuning.Model(name); ok && keyOf(ctx).allowsTuned(m) {
			return s.adapter(ctx, m.Base.Name, name, m.Dir)
		}
	}
	return nil, nil
}

// pooled finds an adapter that is loaded when a request names it, and the model that it is over; nil: there is none.
func (s *Server) pooled(name string) (base *servedModel, dir string) {
	for _, m := range s.served() {
		if dir := m.pool.folder(name); dir != "" {
			return m, dir
		}
	}
	return nil, ""
}

// adapter returns the adapter in a folder, over a served model; nil: one of them is gone.
func (s *Server) adapter(ctx context.Context, over, name, dir string) (*servedModel, error) {
	if base := s.hold(ctx, over); base != nil && base.pool != nil {
		return base.pool.acquire(ctx, name, dir)
	}
	return nil, nil
}

// noModel does not tell a model that is not there from one that the key does not allow.
func (s *Server) noModel(ctx context.Context, name string) error {
	names := s.names(ctx)
	if len(names) == 0 {
		names = []string{"none that this key may use"}
	}
	return refuse("model", fmt.Sprintf("there is no model %.100q; served are %s", name, strings.Join(names, ", "))).withCode(http.StatusNotFound, "model_not_found")
}

// names are those of the first models that a request may use, for people.
func (s *Server) names(ctx context.Context) (names []string) {
	const namedMax = 20
	for _, m := range s.infos(ctx) {
		names = append(names, m.ID)
	}
	if more := len(names) - namedMax; more > 0 {
		names = append(names[:namedMax], fmt.Sprintf("%d more", more))
	}
	return names
}

type modelInfo struct {
	ID      string `json:"id"`
	Object  string `json:"object"`
	Created int64  `json:"created"`
	Owner   string `json:"owned_by"`
	Root    string `json:"root"`
	Parent  string `json:"parent,omitempty"` // the base of an adapter
	Tokens  int    `json:"max_model_len"`
}

func (m *servedModel) info() modelInfo {
	return modelInfo{ID: m.Name, Object: "model", Created: m.created, Owner: "skein", Root: m.Files.Path(), Parent: m.Parent, Tokens: m.SeqLen}
}

// infos describe the models that a request may use.
func (s *Server) infos(ctx context.Context) []modelInfo {
	all, seen, models := []modelInfo{}, map[string]bool{}, s.served()
	add := func(m modelInfo, allowed bool) {
		if allowed && !seen[m.ID] {
			all, seen[m.ID] = append(all, m), true
		}
	}
	for _, m := range models {
		add(m.info(), keyOf(ctx).allows(m.Name) && !m.hidden())
	}
	for _, m := range models {
		for _, a := range m.pool.infos() {
			add(a, keyOf(ctx).allows(a.ID))
		}
	}
	if s.FineTuning != nil {
		for _, m := range s.FineTuning.Models() {
			if i := indexOf(models, m.Base.Name); i >= 0 && models[i].pool != nil {
				add(models[i].adapterInfo(m.Name, m.Dir, m.Created), keyOf(ctx).allowsTuned(m))
			}
		}
	}
	return all
}

// adapterInfo describes an adapter over the model, loaded or not.
func (m *servedModel) adapterInfo(name, dir string, created int64) modelInfo {
	a := m.info()
	a.ID, a.Parent, a.Root, a.Created = name, strings.TrimPrefix(m.Name, hiddenPrefix), dir, created
	return a
}

func (s *Server) list(w http.ResponseWriter, r *http.Request) error {
	writeJSON(w, http.StatusOK, object{"object": "list", "data": s.infos(r.Context()), "has_more": false})
	return nil
}

func (s *Server) retrieve(w http.ResponseWriter, r *http.Request) error {
	name := r.PathValue("id")
	all := s.infos(r.Context())
	for _, name := range aliases(name) {
		if i := slices.IndexFunc(all, func(m modelInfo) bool { return name == "" || m.ID == name }); i >= 0 {
			writeJSON(w, http.StatusOK, all[i])
			return nil
		}
	}
	return s.noModel(r.Context(), name)
}
