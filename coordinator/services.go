package coordinator

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skein-ml/skein/coordinator/fsm"
	"github.com/skein-ml/skein/internal/console"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// services is the API by which clients deploy services, and routers find their replicas.
type services struct {
	skeinv1.UnimplementedServicesServer
	*Coordinator
}

// priorityMax is the highest priority, as that of jobs.
const priorityMax = 100

// Deploy implements skeinv1.ServicesServer.
func (s services) Deploy(ctx context.Context, r *skeinv1.DeployRequest) (*skeinv1.DeployResponse, error) {
	d, err := deployment(r.GetSpec())
	if err != nil {
		return nil, err
	}
	state, err := s.node.Read(ctx)
	if err != nil {
		return nil, err
	}
	if v := state.Services[d.Name]; v != nil && v.Same(d) && !v.Removed {
		return &skeinv1.DeployResponse{}, nil
	}
	if d.Model != "" && len(state.Served(&fsm.Service{Deploy: *d})) == 0 {
		return nil, status.Errorf(codes.NotFound, "%s is no path, and no model of that name has a version in use; give %s=PATH, or see `skein models`", d.Model, d.Name)
	}
	if older := s.without(ctx, skeinv1.FeatureServices); len(older) > 0 {
		return nil, status.Errorf(codes.FailedPrecondition, "this cluster takes no service while it has coordinators of a release without them: %s; upgrade those (docs/UPGRADING.md)",
			line(strings.Join(older, ", ")))
	}
	_, err = s.decided(ctx, fmt.Sprintf("deployed: %s, priority %d", console.Plural(d.Replicas, "replica"), d.Priority), d)
	return &skeinv1.DeployResponse{}, err
}

// deployment is the decision to deploy a service.
func deployment(spec *skeinv1.ServiceSpec) (*fsm.Deploy, error) {
	d := &fsm.Deploy{Name: spec.GetName(), Type: spec.GetKind(), Model: spec.GetModel(), Replicas: int(spec.GetReplicas()), Priority: int(spec.GetPriority()),
		Shared: spec.GetShared(), Class: spec.GetNumericClass(), Memory: spec.GetMemoryBytes(), Settings: spec.GetSettings()}
	switch {
	case !name(d.Name) || !name(d.Type) || d.Model != "" && !name(d.Model):
		return nil, status.Errorf(codes.InvalidArgument, "service %.100q of the kind %.100q: names of 1 to %d letters, digits, dashes, dots and underscores are needed", d.Name, d.Type, nameBytesMax)
	case d.Priority < -priorityMax || d.Priority > priorityMax:
		return nil, status.Errorf(codes.InvalidArgument, "the priority is %d; give -%d to %d", d.Priority, priorityMax, priorityMax)
	case d.Replicas < 0 || d.Replicas > fsm.ReplicasMax:
		return nil, status.Errorf(codes.InvalidArgument, "%d replicas; give 0 to %d", d.Replicas, fsm.ReplicasMax)
	case tooLong(d.Class) || d.Memory < 0:
		return nil, status.Errorf(codes.InvalidArgument, "no worker has the class %.100q and %d bytes of memory", d.Class, d.Memory)
	case len(d.Settings) > fsm.SettingsBytesMax || len(d.Settings) > 0 && !json.Valid(d.Settings):
		return nil, status.Errorf(codes.InvalidArgument, "the settings of %d bytes are not JSON of at most %d", len(d.Settings), fsm.SettingsBytesMax)
	}
	return d, nil
}

// without lists the other coordinators that say that they lack a feature. One that does not answer is not listed.
func (c *Coordinator) without(ctx context.Context, feature string) []string {
	members, _ := c.node.Members() // without them the proposal fails too
	found := make([]string, len(members))
	var asked sync.WaitGroup
	for i, m := range members {
		if m.ID == c.config.ID {
			continue
		}
		asked.Go(func() {
			if st, err := c.statusOf(ctx, m.Address); err == nil && !slices.Contains(st.GetFeatures(), feature) {
				found[i] = fmt.Sprintf("coordinator %s (build %s)", m.ID, st.GetBuild())
			}
		})
	}
	asked.Wait()
	return slices.DeleteFunc(found, func(text string) bool { return text == "" })
}

// find reads a service. Nothing is proposed about one that is not there: an older coordinator would stop at the entry.
func (s services) find(ctx context.Context, name string) (*fsm.State, *fsm.Service, error) {
	state, err := s.node.Read(ctx)
	if err != nil {
		return nil, nil, err
	}
	if state.Services[name] == nil {
		return nil, nil, status.Errorf(codes.NotFound, "there is no service %.100q; `skein deploy list` shows them", name)
	}
	return state, state.Services[name], nil
}

// ScaleService implements skeinv1.ServicesServer.
func (s services) ScaleService(ctx context.Context, r *skeinv1.ScaleServiceRequest) (*skeinv1.ScaleServiceResponse, error) {
	_, v, err := s.find(ctx, r.GetService())
	if n := int(r.GetReplicas()); err == nil && (n != v.Replicas || v.Removed) {
		_, err = s.decided(ctx, "scaled to "+console.Plural(n, "replica"), &fsm.ScaleService{Service: v.Name, Replicas: n})
	}
	return &skeinv1.ScaleServiceResponse{}, err
}

// RemoveService implements skeinv1.ServicesServer.
func (s services) RemoveService(ctx context.Context, r *skeinv1.RemoveServiceRequest) (*skeinv1.RemoveServiceResponse, error) {
	_, v, err := s.find(ctx, r.GetService())
	if err == nil {
		_, err = s.decided(ctx, "removed: its replicas drain", &fsm.Undeploy{Service: v.Name})
	}
	return &skeinv1.RemoveServiceResponse{}, err
}

// GetService implements skeinv1.ServicesServer.
func (s services) GetService(ctx context.Context, r *skeinv1.GetServiceRequest) (*skeinv1.GetServiceResponse, error) {
	state, v, err := s.find(ctx, r.GetService())
	if err != nil {
		return nil, err
	}
	leadership := s.leading()
	if leadership == nil {
		return nil, s.notLeader()
	}
	list, _ := leadership.services(state, v.Name)
	for _, e := range v.Events {
		list[0].Events = append(list[0].Events, eventOf(e))
	}
	return &skeinv1.GetServiceResponse{Service: list[0]}, nil
}

// ListServices implements skeinv1.ServicesServer.
func (s services) ListServices(ctx context.Context, _ *skeinv1.ListServicesRequest) (*skeinv1.ListServicesResponse, error) {
	state, err := s.node.Read(ctx)
	if err != nil {
		return nil, err
	}
	leadership := s.leading()
	if leadership == nil {
		return nil, s.notLeader()
	}
	list, _ := leadership.services(state, slices.Sorted(maps.Keys(state.Services))...)
	return &skeinv1.ListServicesResponse{Services: list}, nil
}

// loadEvery is how often routers are told the load of replicas.
const loadEvery = time.Second

// WatchEndpoints implements skeinv1.ServicesServer.
func (s services) WatchEndpoints(_ *skeinv1.WatchEndpointsRequest, stream skeinv1.Services_WatchEndpointsServer) error {
	if _, err := s.node.Read(stream.Context()); err != nil {
		return err
	}
	leadership := s.leading()
	if leadership == nil {
		return s.notLeader()
	}
	load := time.NewTicker(loadEvery)
	defer load.Stop()
	var last *skeinv1.WatchEndpointsResponse
	for {
		changed, heard, state := s.node.Changed(), leadership.changed(), s.node.State()
		list, whole := leadership.services(state, slices.Sorted(maps.Keys(state.Services))...)
		if next := (&skeinv1.WatchEndpointsResponse{Services: list}); last == nil && whole || last != nil && !proto.Equal(last, next) {
			if err := stream.Send(next); err != nil {
				return err
			}
			last = next
		}
		looked := time.Now()
		select {
		case <-changed:
		case <-heard:
		case <-load.C:
		case <-leadership.ctx.Done():
			return s.notLeader()
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
		leadership.rest(stream.Context(), looked)
	}
}

// services shows services of a state. whole tells whether this leader has heard the workers of all replicas.
func (m *memory) services(s *fsm.State, names ...string) (list []*skeinv1.Service, whole bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range names {
		list = append(list, m.heard.Service(s, s.Services[name]))
	}
	return list, m.heard.HeardReplicas(s)
}
