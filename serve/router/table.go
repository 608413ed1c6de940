package router

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/serve"
)

// endpoint is a replica as the router knows it. The table's mutex guards all but number and url.
type endpoint struct {
	number uint64
	url    string

	listed  bool     // in the newest table
	loaded  []string // none unless it is ready
	inTouch bool     // with the leader
	own     int      // requests of this router that it has
	others  int      // sequences that it reported beyond those

	failed  time.Time // since when it does not answer this router; zero: it does
	probing bool
	alive   context.Context // of its requests; cut ends it
	cut     context.CancelFunc
}

func (e *endpoint) load() int { return e.own + e.others }

// target is what a name in a request stands for. It is read only.
type target struct {
	name      string
	service   string
	versions  []string    // that may answer, the preferred one first; never empty
	endpoints []*endpoint // in any state
	wanted    int         // replicas
	why       string      // the service lacks replicas or a version; "": nobody says
	canary    *canary     // nil: there is none, or the name is that of a version
}

// snapshot is one table of the leader. It is read only.
type snapshot struct {
	known    bool      // false until the first one has come
	targets  []*target // services by name, then versions
	byName   map[string]*target
	canaries map[string]*canary // by id
	outdated chan struct{}      // closed when the next one has come
}

// table has the replicas of all services, and chooses among them. It is safe for concurrent use.
type table struct {
	mu        sync.Mutex
	now       *snapshot
	endpoints map[string]*endpoint // by URL; one that is not listed stays until its last request has ended
	prefixes  prefixes
	turn      int // at which the search among equals begins
}

func newTable() *table {
	return &table{now: &snapshot{outdated: make(chan struct{})}, endpoints: map[string]*endpoint{}}
}

func (t *table) current() *snapshot {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.now
}

func (t *table) isKnown() bool { return t.current().known }

// replace takes a new table of the leader.
func (t *table) replace(services []*skeinv1.Service) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.endpoints {
		e.listed, e.loaded = false, nil
	}
	next := &snapshot{known: true, byName: map[string]*target{}, canaries: map[string]*canary{}, outdated: make(chan struct{})}
	var versions []*target
	for _, s := range services {
		if s.GetSpec().GetKind() != skeinv1.KindModel {
			continue
		}
		own := t.targetOf(s)
		if s.GetRemoved() {
			continue // its replicas stay listed while they drain
		}
		if c := s.GetCanary(); c != nil {
			own.canary = cmp.Or(next.canaries[c.GetId()], t.now.canaries[c.GetId()], &canary{Canary: c, model: s.GetSpec().GetModel(), inUse: s.GetInUse()})
			next.canaries[c.GetId()] = own.canary
		}
		next.targets, next.byName[own.name] = append(next.targets, own), own
		for _, v := range s.GetVersions() {
			pinned := next.byName[v.GetName()] // several services may have one model
			if pinned == nil {
				pinned = &target{name: v.GetName(), service: own.service, versions: []string{v.GetName()}, why: own.why}
				versions, next.byName[pinned.name] = append(versions, pinned), pinned
			}
			pinned.endpoints, pinned.wanted = append(pinned.endpoints, own.endpoints...), pinned.wanted+own.wanted
		}
	}
	next.targets = append(next.targets, versions...)
	maps.DeleteFunc(t.endpoints, func(_ string, e *endpoint) bool { return !e.listed && e.own == 0 })
	close(t.now.outdated)
	t.now = next
}

// targetOf is what the name of a service stands for. It brings the service's endpoints up to date. t.mu is held.
func (t *table) targetOf(s *skeinv1.Service) *target {
	name := s.GetSpec().GetName()
	to := &target{name: name, service: name, versions: []string{cmp.Or(s.GetInUse(), name)}, wanted: int(s.GetSpec().GetReplicas()), why: s.GetWaiting()}
	if held := s.GetVersions(); len(held) > 1 && held[1].GetName() != s.GetCanary().GetVersion() {
		to.versions = append(to.versions, held[1].GetName()) // the one before answers while a promoted version loads
	}
	for _, r := range s.GetReplicas() {
		status := r.GetStatus()
		if to.why = cmp.Or(status.GetError(), to.why); status.GetUrl() == "" {
			continue
		}
		e := t.endpoints[status.GetUrl()]
		if e == nil {
			e = &endpoint{number: r.GetNumber(), url: status.GetUrl()}
			e.alive, e.cut = context.WithCancel(context.Background())
			t.endpoints[e.url] = e
		}
		e.listed, e.inTouch, e.others = true, r.GetInTouch(), max(0, int(status.GetRunning()+status.GetWaiting())-e.own)
		if status.GetState() == skeinv1.ReplicaStatus_STATE_READY {
			e.loaded = status.GetLoaded()
		}
		to.endpoints = append(to.endpoints, e)
	}
	return to
}

// allowed lists what a caller may use.
func (s *snapshot) allowed(caller serve.Caller) []*target {
	return slices.DeleteFunc(slices.Clone(s.targets), func(t *target) bool { return !caller.Allows(t.name) })
}

// find returns what a name stands for, and for "" the first thing that the caller may use. Its error does not tell a model that
// is not there from one that the key does not allow.
func (s *snapshot) find(name string, caller serve.Caller) (*target, error) {
	for _, name := range serve.Aliases(name) {
		if t := s.byName[name]; t != nil && caller.Allows(name) {
			return t, nil
		}
	}
	allowed := s.allowed(caller)
	if name == "" && len(allowed) > 0 {
		return allowed[0], nil
	}
	const namedMax = 20
	var names []string
	for _, t := range allowed[:min(len(allowed), namedMax)] {
		names = append(names, t.name)
	}
	if more := len(allowed) - namedMax; more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	return nil, serve.Refusal(http.StatusNotFound, "model_not_found",
		fmt.Sprintf("there is no model %.100q; served are %s", name, cmp.Or(strings.Join(names, ", "), "none that this key may use")))
}
