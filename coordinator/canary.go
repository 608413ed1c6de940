package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skein-ml/skein/coordinator/fsm"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/registry"
)

// StartCanary implements skeinv1.ServicesServer.
func (s services) StartCanary(ctx context.Context, r *skeinv1.StartCanaryRequest) (*skeinv1.StartCanaryResponse, error) {
	c := registry.Canary{ID: r.GetId(), Version: int(r.GetVersion()), Revision: r.GetRevision(), Percent: r.GetPercent(), SlowdownMax: r.GetSlowdownMax()}
	if err := cmp.Or(c.Validate(), registry.CheckText(r.GetBy(), r.GetWhy())); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	api := models{Coordinator: s.Coordinator}
	m, err := api.find(ctx, r.GetModel(), r.GetVersion())
	if err != nil {
		return nil, err
	}
	if m.InUse == 0 {
		return nil, status.Errorf(codes.FailedPrecondition, "%s has no version in use that a canary could stand beside; promote one without --canary", m.Name)
	}
	gate, err := change(m, &skeinv1.PromoteRequest{Version: r.GetVersion(), Revision: c.Revision, Anyway: r.GetAnyway()})
	if err != nil {
		return nil, err
	}
	if older := s.without(ctx, skeinv1.FeatureCanaries); len(older) > 0 {
		return nil, status.Errorf(codes.FailedPrecondition, "this cluster takes no canary while it has coordinators of a release without them: %s; upgrade those (docs/UPGRADING.md)",
			line(strings.Join(older, ", ")))
	}
	reason := signed(fmt.Sprintf("%s gets %v%% of the conversations", m.Title(c.Version), c.Percent), api.author(ctx, r.GetBy()), r.GetWhy())
	_, err = s.decided(ctx, reason+"; "+gate.Gate, &fsm.StartCanary{Model: m.Name, Canary: c})
	return &skeinv1.StartCanaryResponse{}, err
}

// EndCanary implements skeinv1.ServicesServer.
func (s services) EndCanary(ctx context.Context, r *skeinv1.EndCanaryRequest) (*skeinv1.EndCanaryResponse, error) {
	if err := registry.CheckText(r.GetBy(), r.GetWhy()); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	api := models{Coordinator: s.Coordinator}
	m, err := api.find(ctx, r.GetModel(), 0)
	if err != nil {
		return nil, err
	}
	if c := m.RunningCanary(); c != nil && c.ID == r.GetId() {
		_, err = s.decided(ctx, signed("the canary "+m.Title(c.Version)+" is ended", api.author(ctx, r.GetBy()), r.GetWhy()), &fsm.EndCanary{Model: m.Name, ID: c.ID})
	}
	return &skeinv1.EndCanaryResponse{}, err
}

// signed is what was done, with who did it and why as far as they are known.
func signed(what, by, why string) string {
	if by != "" {
		what += ", by " + by
	}
	if why != "" {
		what += ": " + why
	}
	return what
}
