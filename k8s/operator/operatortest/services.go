package operatortest

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// Deploy makes or changes a service.
func (c *Coordinators) Deploy(_ context.Context, spec *skeinv1.ServiceSpec) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.do("deploy %s %d %s", spec.GetName(), spec.GetReplicas(), spec.GetSettings()); err != nil {
		return err
	}
	if c.services == nil {
		c.services = map[string]*skeinv1.Service{}
	}
	c.services[spec.GetName()] = &skeinv1.Service{Spec: spec, Replicas: c.services[spec.GetName()].GetReplicas()}
	return nil
}

// RemoveService forgets a service at once.
func (c *Coordinators) RemoveService(_ context.Context, name string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	err := c.do("undeploy %s", name)
	if err == nil {
		delete(c.services, name)
	}
	return err
}

// Services lists the services by name.
func (c *Coordinators) Services(context.Context) (list []*skeinv1.Service, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.answer(); err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(c.services)) {
		list = append(list, proto.CloneOf(c.services[name]))
	}
	return list, nil
}

// Place sets the replicas of a service, as coordinators and workers would.
func (c *Coordinators) Place(service string, replicas ...*skeinv1.ReplicaStatus) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.services[service]
	s.Replicas = nil
	for i, status := range replicas {
		s.Replicas = append(s.Replicas, &skeinv1.Replica{Number: uint64(i + 1), Worker: "w", Status: status})
	}
}
