package client

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// Service is a service as people and scripts see it.
type Service struct {
	Name     string          `json:"name"`
	Kind     string          `json:"kind"`
	Model    string          `json:"model,omitempty"`
	InUse    string          `json:"inUse,omitempty"`
	Canary   *Canary         `json:"canary,omitempty"`
	Wanted   int             `json:"wanted"`
	Ready    int             `json:"ready"`
	Priority int             `json:"priority"`
	Shared   bool            `json:"shared"`
	Reason   string          `json:"reason,omitempty"` // why it is not as it is asked to be
	Settings json.RawMessage `json:"settings,omitempty"`
	Replicas []Replica       `json:"replicas"`
	Events   []ServiceEvent  `json:"events,omitempty"`
}

// Canary is a version that answers a share of a service's conversations.
type Canary struct {
	Version string  `json:"version"`
	Percent float64 `json:"percent"`
}

// Replica is one server of a service.
type Replica struct {
	Number   uint64   `json:"number"`
	Worker   string   `json:"worker"`
	State    string   `json:"state"` // placed, starting, ready, failed, draining or stopped
	Outdated bool     `json:"outdated,omitempty"`
	URL      string   `json:"url,omitempty"`
	Loaded   []string `json:"loaded,omitempty"`
	Error    string   `json:"error,omitempty"`
	Running  int      `json:"running"`
	Waiting  int      `json:"waiting"`
}

// ServiceEvent is one line of a service's history.
type ServiceEvent struct {
	At   time.Time `json:"at"`
	Kind string    `json:"kind"`
	Text string    `json:"text"`
}

// ViewService makes the view of a service.
func ViewService(s *skeinv1.Service) Service {
	spec := s.GetSpec()
	v := Service{Name: spec.GetName(), Kind: spec.GetKind(), Model: spec.GetModel(), InUse: s.GetInUse(), Wanted: int(spec.GetReplicas()), Ready: s.Ready(),
		Priority: int(spec.GetPriority()), Shared: spec.GetShared(), Reason: s.GetWaiting(), Settings: spec.GetSettings(), Replicas: []Replica{}}
	for _, r := range s.GetReplicas() {
		st, state := r.GetStatus(), "placed"
		if st.GetState() != skeinv1.ReplicaStatus_STATE_UNSPECIFIED {
			state = strings.ToLower(strings.TrimPrefix(st.GetState().String(), "STATE_"))
		}
		v.Replicas = append(v.Replicas, Replica{Number: r.GetNumber(), Worker: r.GetWorker(), State: state, Outdated: r.GetOutdated(), URL: st.GetUrl(),
			Loaded: st.GetLoaded(), Error: st.GetError(), Running: int(st.GetRunning()), Waiting: int(st.GetWaiting())})
		if st.GetError() != "" {
			v.Reason = fmt.Sprintf("replica %d on %s: %s", r.GetNumber(), r.GetWorker(), st.GetError())
		}
	}
	if c := s.GetCanary(); c != nil {
		v.Canary = &Canary{c.GetVersion(), c.GetPercent()}
	}
	if s.GetRemoved() {
		v.Reason = "removed; its replicas drain"
	}
	for _, e := range s.GetEvents() {
		v.Events = append(v.Events, ServiceEvent{time.UnixMilli(e.GetAtUnixMs()).UTC(), e.GetKind(), e.GetText()})
	}
	return v
}

// Summary is one line about a service's replicas.
func (s Service) Summary() string {
	return strings.TrimSuffix(fmt.Sprintf("%d of %d ready; %s", s.Ready, s.Wanted, s.Reason), "; ")
}

// NotFound tells whether an error says that the cluster has no such service.
func NotFound(err error) bool {
	answered, ok := errors.AsType[*AnsweredError](err)
	return ok && answered.Code == codes.NotFound
}
