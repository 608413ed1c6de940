package client

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// callServices makes a call of the API of services.
func (c *Client) callServices(ctx context.Context, do func(context.Context, skeinv1.ServicesClient) error) error {
	err := c.call(ctx, func(ctx context.Context) error { return do(ctx, skeinv1.NewServicesClient(c.conn)) })
	if unimplemented(err) {
		return &AnsweredError{codes.Unimplemented, fmt.Sprintf("this cluster has no services: coordinator %s is of a release without them; upgrade coordinators and workers (docs/UPGRADING.md)", c.Leader())}
	}
	return err
}

// Deploy makes a service, or changes the one of its name. It returns before the replicas answer.
func (c *Client) Deploy(ctx context.Context, spec *skeinv1.ServiceSpec) error {
	return c.callServices(ctx, func(ctx context.Context, api skeinv1.ServicesClient) error {
		_, err := api.Deploy(ctx, &skeinv1.DeployRequest{Spec: spec})
		return err
	})
}

// ScaleService changes the number of a service's replicas.
func (c *Client) ScaleService(ctx context.Context, name string, replicas int32) error {
	return c.callServices(ctx, func(ctx context.Context, api skeinv1.ServicesClient) error {
		_, err := api.ScaleService(ctx, &skeinv1.ScaleServiceRequest{Service: name, Replicas: replicas})
		return err
	})
}

// RemoveService has a service's replicas drain. The service is gone with the last one.
func (c *Client) RemoveService(ctx context.Context, name string) error {
	return c.callServices(ctx, func(ctx context.Context, api skeinv1.ServicesClient) error {
		_, err := api.RemoveService(ctx, &skeinv1.RemoveServiceRequest{Service: name})
		return err
	})
}

// Service returns a service with its events.
func (c *Client) Service(ctx context.Context, name string) (service *skeinv1.Service, err error) {
	err = c.callServices(ctx, func(ctx context.Context, api skeinv1.ServicesClient) error {
		got, err := api.GetService(ctx, &skeinv1.GetServiceRequest{Service: name})
		service = got.GetService()
		return err
	})
	return service, err
}

// Services returns all services by name, without events.
func (c *Client) Services(ctx context.Context) (list []*skeinv1.Service, err error) {
	err = c.callServices(ctx, func(ctx context.Context, api skeinv1.ServicesClient) error {
		got, err := api.ListServices(ctx, &skeinv1.ListServicesRequest{})
		list = got.GetServices()
		return err
	})
	return list, err
}

// StartCanary gives a version a share of its model's conversations. It draws the canary's id if r has none.
func (c *Client) StartCanary(ctx context.Context, r *skeinv1.StartCanaryRequest) error {
	if r.GetId() == "" {
		r.Id = rand.Text()
	}
	return c.call(ctx, func(ctx context.Context) error {
		_, err := skeinv1.NewServicesClient(c.conn).StartCanary(ctx, r)
		return err
	})
}

// EndCanary returns all conversations of a model to the version in use, if the canary still runs.
func (c *Client) EndCanary(ctx context.Context, r *skeinv1.EndCanaryRequest) error {
	return c.call(ctx, func(ctx context.Context) error {
		_, err := skeinv1.NewServicesClient(c.conn).EndCanary(ctx, r)
		return err
	})
}

// WatchEndpoints shows all services whenever one has changed, until ctx ends or the cluster refuses. It waits for a leader as
// long as it takes: the last table stays the best that is known. Show is called by one goroutine.
func (c *Client) WatchEndpoints(ctx context.Context, show func([]*skeinv1.Service)) error {
	for {
		err := c.watchEndpoints(ctx, show)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		switch status.Code(err) {
		case codes.PermissionDenied, codes.Unauthenticated, codes.FailedPrecondition, codes.Unimplemented:
			return c.explain(ctx, err, nil)
		default:
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(200 * time.Millisecond):
		}
	}
}

func (c *Client) watchEndpoints(ctx context.Context, show func([]*skeinv1.Service)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	opened := time.AfterFunc(c.config.Patience, cancel)
	stream, err := skeinv1.NewServicesClient(c.conn).WatchEndpoints(ctx, &skeinv1.WatchEndpointsRequest{})
	opened.Stop()
	for err == nil {
		var m *skeinv1.WatchEndpointsResponse
		if m, err = stream.Recv(); err == nil {
			show(m.GetServices())
		}
	}
	return err
}
