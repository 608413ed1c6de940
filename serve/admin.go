package serve

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/skein-ml/skein/eval/engine"
)

// loadRequest is the body of the routes that load and unload. Those for adapters are vLLM's.
type loadRequest struct {
	Adapter     string `json:"lora_name"`
	AdapterPath string `json:"lora_path"`
	Base        string `json:"base_model_name"`
	Model       string `json:"model_name"`
	ModelPath   string `json:"model_path"`
	InPlace     bool   `json:"load_inplace"`
}

// administrative makes a route that changes what is served, for one request at a time. Like vLLM's it answers with a line of text.
func (s *Server) administrative(do func(context.Context, loadRequest) (done string, err error)) route {
	return func(w http.ResponseWriter, r *http.Request) error {
		switch key := keyOf(r.Context()); {
		case s.LoadFrom == "":
			return refuse("", "this server loads and unloads nothing on request: start it with --load-from DIR").withCode(http.StatusNotFound, "loading_not_offered")
		case key != nil && !key.Admin:
			return refuse("", fmt.Sprintf(`the key %s may not load or unload: that takes "admin": true in the key file`, key.Name)).withCode(http.StatusForbidden, "insufficient_permissions")
		}
		var q loadRequest
		if err := s.readJSON(w, r, &q); err != nil {
			return err
		}
		select {
		case s.loading <- struct{}{}:
			defer func() { <-s.loading }()
		case <-r.Context().Done():
			return r.Context().Err()
		}
		done, err := do(r.Context(), q)
		if err != nil {
			return err
		}
		s.note("%s", done)
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		fmt.Fprintln(w, "Success: "+done)
		return nil
	}
}

const nameBytesMax = 256

// checkName refuses a name that is none, or that the request's key may not use.
func checkName(ctx context.Context, param, name string) error {
	if name == "" || len(name) > nameBytesMax || strings.ContainsFunc(name, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }) {
		return refuse(param, fmt.Sprintf("%s is one word of up to %d bytes", param, nameBytesMax))
	}
	if !keyOf(ctx).allows(name) {
		return refuse(param, fmt.Sprintf("%s is not among the models of this key", name)).withCode(http.StatusForbidden, "insufficient_permissions")
	}
	return nil
}

// confined resolves a path that a request names, from LoadFrom or absolute. Whatever lies outside that folder, also by a link, gets the
// same answer as what is not there.
func (s *Server) confined(param, path string) (string, error) {
	root, err := filepath.Abs(s.LoadFrom)
	if err == nil {
		root, err = filepath.EvalSymlinks(root)
	}
	if err != nil {
		return "", fmt.Errorf("--load-from: %w", err)
	}
	whole := path
	if !filepath.IsAbs(path) {
		whole = filepath.Join(root, path)
	}
	if resolved, err := filepath.EvalSymlinks(whole); err == nil && path != "" {
		if inside, err := filepath.Rel(root, resolved); err == nil && filepath.IsLocal(inside) {
			return resolved, nil
		}
	}
	return "", refuse(param, fmt.Sprintf("%s: there is no %.200q in the folder of --load-from", param, path)).withCode(http.StatusNotFound, "path_not_found")
}

// checkFree refuses a name that something has already. own says that this is of the request's kind, which load_inplace may replace.
func (s *Server) checkFree(param, name string, own, inPlace bool) error {
	pooled, _ := s.pooled(name)
	taken := indexOf(s.served(), name) >= 0 || pooled != nil
	if s.FineTuning != nil && !taken {
		_, taken = s.FineTuning.Model(name)
	}
	switch {
	case own && !inPlace:
		return refuse(param, name+" is loaded already: unload it, or replace it with load_inplace").withCode(http.StatusBadRequest, "name_taken")
	case taken && !own:
		return refuse(param, name+" is the name of something else that is served: choose another").withCode(http.StatusBadRequest, "name_taken")
	}
	return nil
}

func (s *Server) loadAdapter(ctx context.Context, q loadRequest) (string, error) {
	if err := checkName(ctx, "lora_name", q.Adapter); err != nil {
		return "", err
	}
	dir, err := s.confined("lora_path", q.AdapterPath)
	if err != nil {
		return "", err
	}
	models := s.served()
	i := slices.IndexFunc(models, func(m *servedModel) bool {
		return m.pool != nil && m.Name == cmp.Or(q.Base, m.Name) && (q.Base == "" || keyOf(ctx).allows(m.Name))
	})
	if i < 0 {
		return "", refuse("base_model_name", fmt.Sprintf("no whole model %.100q is served", q.Base)).withCode(http.StatusNotFound, "model_not_found")
	}
	base, fixed := models[i], indexOf(models, q.Adapter)
	own := base.pool.has(q.Adapter) || fixed >= 0 && models[fixed].base == base
	if err := s.checkFree("lora_name", q.Adapter, own, q.InPlace); err != nil {
		return "", err
	}
	// It is tried under a name that no request has, so that one that it replaces answers meanwhile, and stays if this fails.
	trial, release := context.WithCancel(ctx)
	defer release()
	defer base.pool.retire(" " + q.Adapter)
	if m, err := s.adapter(trial, base.Name, " "+q.Adapter, dir); err != nil {
		return "", renamed(err, map[string]string{"model": "lora_path"})
	} else if m == nil {
		return "", refuse("lora_path", fmt.Sprintf("%.200q is no adapter: it has no adapter_config.json or no adapter_model.safetensors", q.AdapterPath))
	}
	base.pool.add(q.Adapter, dir)
	if fixed >= 0 {
		_, err = s.swap(q.Adapter, nil)
	}
	return fmt.Sprintf("the adapter %s is loaded over %s", q.Adapter, base.Name), err
}

func (s *Server) unloadAdapter(ctx context.Context, q loadRequest) (string, error) {
	if err := checkName(ctx, "lora_name", q.Adapter); err != nil {
		return "", err
	}
	done := fmt.Sprintf("the adapter %s is unloaded", q.Adapter)
	for _, m := range s.served() {
		if m.Name == q.Adapter && m.base != nil {
			_, err := s.swap(m.Name, nil)
			return done, err
		} else if m.pool.remove(q.Adapter) {
			return done, nil
		}
	}
	if base, _ := s.pooled(q.Adapter); base != nil {
		return "", refuse("lora_name", q.Adapter+" is a folder of --adapter-dir, which is served while it is there: move it away")
	}
	return "", refuse("lora_name", fmt.Sprintf("no adapter %s is loaded", q.Adapter)).withCode(http.StatusNotFound, "model_not_found")
}

// whole tells whether a name is that of a model with an engine of its own.
func (s *Server) whole(name string) bool {
	return slices.ContainsFunc(s.served(), func(m *servedModel) bool { return m.Name == name && m.base == nil })
}

func (s *Server) loadModel(ctx context.Context, q loadRequest) (string, error) {
	if err := checkName(ctx, "model_name", q.Model); err != nil {
		return "", err
	}
	path, err := s.confined("model_path", q.ModelPath)
	if err != nil {
		return "", err
	}
	if err := s.checkFree("model_name", q.Model, s.whole(q.Model), q.InPlace); err != nil {
		return "", err
	}
	loaded, err := s.Load(ctx, Source{Name: q.Model, Path: path})
	if err != nil {
		return "", refuse("model_path", fmt.Sprintf("%.200q can not be loaded: %v", q.ModelPath, err)).withCode(http.StatusBadRequest, "model_not_loadable")
	}
	m := s.newModel(loaded)
	if _, err := s.swap(q.Model, m); err != nil {
		_ = m.free() // it has not answered
		return "", err
	}
	return fmt.Sprintf("the model %s is loaded", q.Model), nil
}

// unloadModel answers when the model's memory is free, so that the next one finds room.
func (s *Server) unloadModel(ctx context.Context, q loadRequest) (string, error) {
	if err := checkName(ctx, "model_name", q.Model); err != nil {
		return "", err
	}
	if !s.whole(q.Model) {
		return "", refuse("model_name", fmt.Sprintf("no whole model %s is loaded", q.Model)).withCode(http.StatusNotFound, "model_not_found")
	}
	freed, err := s.swap(q.Model, nil)
	if err != nil {
		return "", err
	}
	select {
	case <-freed:
	case <-ctx.Done():
	}
	return fmt.Sprintf("the model %s is unloaded", q.Model), nil
}

// swap serves a whole model under a name, or with nil none. What had the name, with the adapters over it, is freed when its last
// request has ended.
func (s *Server) swap(name string, m *servedModel) (freed <-chan struct{}, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running.Err() != nil {
		return nil, engineError(engine.ErrStopped)
	}
	var models, retired []*servedModel
	if m != nil {
		if err := s.start(m); err != nil {
			return nil, err
		}
	}
	for _, old := range s.models {
		if old.Name != name && old.Parent != name {
			models = append(models, old)
			continue
		}
		if retired = append(retired, old); old.Name == name && m != nil {
			models = append(models, m)
		}
	}
	if retired == nil && m != nil {
		models = append(models, m)
	}
	s.models = models
	done := make(chan struct{})
	if len(retired) == 1 && retired[0].base != nil {
		retired[0].base.users.Add(1) // its base outlasts it
	}
	s.retiring.Go(func() {
		defer close(done)
		for _, old := range slices.Backward(retired) {
			old.users.Wait()
			if err := old.free(); err != nil {
				s.note("unloading %s: %v", old.Name, err)
			}
		}
		if len(retired) == 1 && retired[0].base != nil {
			retired[0].base.users.Done()
		}
	})
	return done, nil
}
