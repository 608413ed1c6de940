package coordinator

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skein-ml/skein/coordinator/fsm"
	"github.com/skein-ml/skein/internal/pki"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/registry"
)

// models is the API of the registry.
type models struct {
	skeinv1.UnimplementedModelsServer
	*Coordinator
}

// author is who makes a change: the holder of the certificate, or else whom the caller names. A coordinator calls for the
// users of its page.
func (s models) author(ctx context.Context, named string) string {
	if who, known, _ := s.caller(ctx); known && (who.Role != pki.Coordinator || named == "") { // admit has refused errors
		return who.Name
	}
	return named
}

// find reads a model, which must have the version unless that is 0. Nothing is proposed about a model that is not there: an
// older coordinator would stop at the entry.
func (s models) find(ctx context.Context, name string, version int32) (*registry.Model, error) {
	state, err := s.node.Read(ctx)
	if err != nil {
		return nil, err
	}
	m := state.Models[name]
	if m == nil {
		return nil, status.Errorf(codes.NotFound, "there is no model %.100q; `skein models` lists them", name)
	}
	if version != 0 && m.Version(int(version)) == nil {
		return nil, status.Errorf(codes.NotFound, "there is no %s; `skein models show %s` lists the versions", m.Title(int(version)), name)
	}
	return m, nil
}

// AddVersion implements skeinv1.ModelsServer.
func (s models) AddVersion(ctx context.Context, r *skeinv1.AddVersionRequest) (*skeinv1.AddVersionResponse, error) {
	d := &fsm.AddVersion{Model: r.GetModel()}
	if err := cmp.Or(registry.CheckName(d.Model), json.Unmarshal(r.GetVersion(), &d.Version), d.Version.Validate()); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if older := s.without(ctx, skeinv1.FeatureModels); len(older) > 0 {
		return nil, status.Errorf(codes.FailedPrecondition, "this cluster takes no model while it has coordinators of a release without a registry: %s; upgrade those (docs/UPGRADING.md)",
			line(strings.Join(older, ", ")))
	}
	d.Version.By = s.author(ctx, d.Version.By)
	if _, err := s.decided(ctx, "a version of "+d.Model+" is added", d); err != nil {
		return nil, err
	}
	m, err := s.find(ctx, d.Model, 0)
	if err != nil {
		return nil, err
	}
	for _, v := range m.Versions {
		if v.Request == d.Version.Request {
			return &skeinv1.AddVersionResponse{Number: int32(v.Number)}, nil
		}
	}
	return nil, status.Error(codes.NotFound, "the version was added, and has been removed since")
}

// Evaluate implements skeinv1.ModelsServer.
func (s models) Evaluate(ctx context.Context, r *skeinv1.EvaluateRequest) (*skeinv1.EvaluateResponse, error) {
	d := &fsm.Evaluate{Model: r.GetModel(), Version: int(r.GetVersion())}
	unread := json.Unmarshal(r.GetEvaluation(), &d.Evaluation)
	if err := cmp.Or(unread, d.Evaluation.Validate()); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	m, err := s.find(ctx, d.Model, r.GetVersion())
	if err == nil {
		_, err = s.decided(ctx, m.Title(d.Version)+" is evaluated", d)
	}
	return &skeinv1.EvaluateResponse{}, err
}

// Promote implements skeinv1.ModelsServer.
func (s models) Promote(ctx context.Context, r *skeinv1.PromoteRequest) (*skeinv1.PromoteResponse, error) {
	if err := registry.CheckText(r.GetRequest(), r.GetBy(), r.GetWhy()); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	m, err := s.find(ctx, r.GetModel(), r.GetVersion())
	if err != nil {
		return nil, err
	}
	if fsm.Decided(m, r.GetRequest()) == nil {
		c, err := change(m, r)
		if err != nil {
			return nil, err
		}
		c.By = s.author(ctx, r.GetBy())
		if _, err := s.decided(ctx, c.Kind+" to "+m.Title(c.To), &fsm.Promote{Model: m.Name, Revision: r.GetRevision(), Change: c, Unload: r.GetUnload()}); err != nil {
			return nil, err
		}
		if m, err = s.find(ctx, m.Name, 0); err != nil {
			return nil, err
		}
	}
	answer := &skeinv1.PromoteResponse{}
	if n := len(m.History); n > 0 && m.History[n-1].Request == r.GetRequest() {
		answer.Revision = m.Revision
	}
	answer.Change, err = json.Marshal(fsm.Decided(m, r.GetRequest()))
	return answer, err
}

// change is the change that a request asks for, if the model allows it.
func change(m *registry.Model, r *skeinv1.PromoteRequest) (registry.Change, error) {
	c := registry.Change{Request: r.GetRequest(), Kind: registry.Promoted, To: int(r.GetVersion()), Why: r.GetWhy()}
	if err := fsm.CheckRevision(m, r.GetRevision()); err != nil {
		return c, err
	}
	switch {
	case r.GetRollback() && m.RollbackTarget() == 0:
		return c, status.Errorf(codes.FailedPrecondition, "%s has no earlier version to go back to; `skein promote %[1]s@N` puts any into use", m.Name)
	case r.GetRollback():
		c.Kind, c.To = registry.RolledBack, m.RollbackTarget()
		return c, nil
	case c.To == 0:
		return c, status.Errorf(codes.InvalidArgument, "which version of %s? name one, as %s", m.Name, m.Title(m.Last))
	case c.To == m.InUse:
		return c, status.Errorf(codes.FailedPrecondition, "%s is in use already", m.Title(c.To))
	}
	verdict := registry.Gate(m, c.To)
	if c.Gate, c.Anyway = line(verdict.Text), !verdict.Pass; c.Anyway && !r.GetAnyway() {
		return c, status.Errorf(codes.FailedPrecondition, "%s is %s; --anyway promotes it all the same", m.Title(c.To), verdict.Text)
	}
	return c, nil
}

// RemoveVersion implements skeinv1.ModelsServer.
func (s models) RemoveVersion(ctx context.Context, r *skeinv1.RemoveVersionRequest) (*skeinv1.RemoveVersionResponse, error) {
	m, err := s.find(ctx, r.GetModel(), r.GetVersion())
	if n := int(r.GetVersion()); err == nil {
		_, err = s.decided(ctx, m.Title(n)+" is removed", &fsm.RemoveVersion{Model: m.Name, Version: n})
	}
	return &skeinv1.RemoveVersionResponse{}, err
}

// GetModel implements skeinv1.ModelsServer.
func (s models) GetModel(ctx context.Context, r *skeinv1.GetModelRequest) (*skeinv1.GetModelResponse, error) {
	m, err := s.find(ctx, r.GetModel(), r.GetVersion())
	if err != nil {
		return nil, err
	}
	body, err := json.Marshal(m.Summary(int(r.GetVersion())))
	return &skeinv1.GetModelResponse{Model: body}, err
}

// ListModels implements skeinv1.ModelsServer.
func (s models) ListModels(ctx context.Context, _ *skeinv1.ListModelsRequest) (*skeinv1.ListModelsResponse, error) {
	state, err := s.node.Read(ctx)
	if err != nil {
		return nil, err
	}
	answer := &skeinv1.ListModelsResponse{}
	for _, name := range slices.Sorted(maps.Keys(state.Models)) {
		m := state.Models[name]
		answer.Models = append(answer.Models, &skeinv1.ModelOutline{Name: name, InUse: int32(m.InUse), Newest: int32(m.Versions[len(m.Versions)-1].Number), Versions: int32(len(m.Versions))})
	}
	return answer, nil
}
