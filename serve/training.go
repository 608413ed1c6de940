package serve

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/serve/finetuning"
)

// fineTuning passes a request to a route of package finetuning, if its key may train.
func (s *Server) fineTuning(to finetuning.Route) route {
	return func(w http.ResponseWriter, r *http.Request) error {
		key := keyOf(r.Context())
		switch {
		case s.FineTuning == nil:
			return refuse("", "this server takes no files and no fine-tuning jobs: start it with --train").withCode(http.StatusNotFound, "fine_tuning_not_offered")
		case key != nil && key.Train != nil && !*key.Train:
			return refuse("", fmt.Sprintf("the key %s may not fine-tune", key.Name)).withCode(http.StatusForbidden, "insufficient_permissions")
		}
		return to(w, r, finetuning.Caller{Key: key.name(), Base: func(name string) (finetuning.Base, error) { return s.tunable(r.Context(), name) }})
	}
}

// tunable finds the model that a job names.
func (s *Server) tunable(ctx context.Context, name string) (finetuning.Base, error) {
	models := s.served()
	for _, name := range aliases(name) {
		if !keyOf(ctx).allows(name) {
			continue
		}
		i := indexOf(models, name)
		if i >= 0 && models[i].pool != nil {
			path, err := models[i].Files.Path(), error(nil)
			if vfs.Scheme(path) == "" {
				path, err = filepath.Abs(path)
			}
			return finetuning.Base{Name: name, Path: path, Context: models[i].SeqLen}, err
		}
		if pooled, _ := s.pooled(name); i >= 0 || pooled != nil {
			return finetuning.Base{}, refuse("model", fmt.Sprintf("%s is an adapter: a job tunes a whole model, or continues one that its key has tuned here", name)).
				withCode(http.StatusBadRequest, "model_not_available")
		}
	}
	p := problemOf(s.noModel(ctx, name))
	p.Message += "; a job tunes the model that is served under its name, as by `skein serve NAME=./MODEL --train`"
	return finetuning.Base{}, p
}
