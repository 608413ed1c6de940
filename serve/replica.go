package serve

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/eval/engine"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/replica"
)

// ReplicaSettings are the settings of a service whose replicas this package runs.
type ReplicaSettings skeinv1.ModelSettings

// Defaults of `skein serve` and of replicas.
const (
	AtOnceDefault       = 16
	PrefillChunkDefault = 256
	prefixCacheDefault  = 512 << 20
	versionsMax         = 32 // adapters over one base
)

// unloadPatience is how long loading waits for the memory of a version that still answers.
const unloadPatience = 30 * time.Second

// Validate names a setting that no replica can run with, in the words of `skein deploy`.
func (r ReplicaSettings) Validate() error {
	_, err := r.config(nil)
	return err
}

// config is the server that the settings describe. env opens a device.
func (r ReplicaSettings) config(env func() (admit.Env, error)) (Config, error) {
	precision, precise := map[string]device.DType{"": device.BF16, "bf16": device.BF16, "fp32": device.F32}[r.Precision]
	form, coded := map[string]device.Forms{"": 0, "q8": device.FormQ8, "q4": device.FormQ4}[r.Weights]
	if !precise || !coded || r.KVCache < 0 {
		return Config{}, fmt.Errorf("no replica has the precision %q, weights %q and a KV cache of %d bytes", r.Precision, r.Weights, r.KVCache)
	}
	if r.Context != 0 && r.Context < 8 {
		return Config{}, fmt.Errorf("--context-length is %d; it must be at least 8", r.Context)
	}
	c := Config{Models: []Source{{}}, Context: r.Context, Precision: precision, Listen: "127.0.0.1:0", replica: true}
	c.AdaptersMax, c.Engine = versionsMax, engine.Config{Batch: cmp.Or(r.AtOnce, AtOnceDefault), Queue: QueueMax, PrefillChunk: PrefillChunkDefault,
		PrefixCacheBytes: prefixCacheDefault, KVCacheBytes: cmp.Or(r.KVCache, math.MaxInt64)}
	c.Env = func() (admit.Env, error) {
		e, err := env()
		e.Weights = form
		return e, err
	}
	return c, c.Validate()
}

// Replicas is the kind [skeinv1.KindModel]. env opens a device of a numeric class, or for "" the best one.
func Replicas(env func(class string) (admit.Env, error)) replica.Kind {
	return func(_ context.Context, rc replica.Config) (replica.Server, error) {
		var settings ReplicaSettings
		if raw := rc.Order.GetSettings(); len(raw) > 0 {
			d := json.NewDecoder(bytes.NewReader(raw))
			d.DisallowUnknownFields()
			if err := d.Decode(&settings); err != nil {
				return nil, fmt.Errorf("the service's settings cannot be read: %w; is this worker of an older release?", err)
			}
		}
		c, err := settings.config(func() (admit.Env, error) { return env(rc.Order.GetNumericClass()) })
		if err != nil {
			return nil, err
		}
		c.Trusted, c.Note = rc.Trusted, func(text string) { rc.Log.Info(text) }
		s, err := New(nil, c.Options)
		if err != nil {
			return nil, err
		}
		r := &modelReplica{Server: s, config: c, held: map[string]heldVersion{}}
		if settings.Path != "" {
			r.fixed = &skeinv1.ServedVersion{Name: rc.Order.GetService(), Path: settings.Path, Base: settings.Base}
		}
		return r, nil
	}
}

// modelReplica is a server whose models the leader names. Adapters with the same base share its weights and its engine.
type modelReplica struct {
	*Server
	config Config
	fixed  *skeinv1.ServedVersion // served whatever the leader names; nil: nothing is
	held   map[string]heldVersion // by name
	loaded atomic.Pointer[[]string]

	unloading []<-chan struct{} // each is closed when the memory of a model is free
}

type heldVersion struct {
	Source
	over string // the name of the base in whose pool it is; "": it has an engine of its own
}

// Hold implements replica.Server. A version that cannot be loaded keeps no other from answering.
func (r *modelReplica) Hold(ctx context.Context, versions []*skeinv1.ServedVersion) (err error) {
	if r.fixed != nil {
		versions = []*skeinv1.ServedVersion{r.fixed}
	}
	if len(versions) == 0 {
		return errors.New("its model has no version in use") // what is loaded goes on answering
	}
	var wanted []Source
	for _, v := range versions {
		wanted = append(wanted, Source{Name: v.GetName(), Path: v.GetPath(), Base: v.GetBase()})
	}
	r.makeRoom(ctx, wanted)
	for _, source := range wanted {
		if _, held := r.held[source.Name]; held {
			continue
		}
		if failure := r.add(ctx, source); failure != nil {
			err = errors.Join(err, fmt.Errorf("%s cannot be loaded: %w", source.Name, failure))
		}
	}
	r.dropBases(nil)
	return err
}

// makeRoom unloads what is not wanted, and waits for a while until its last requests have ended and its memory is free.
func (r *modelReplica) makeRoom(ctx context.Context, wanted []Source) {
	for name, held := range r.held {
		if !slices.Contains(wanted, held.Source) {
			r.drop(name)
		}
	}
	r.dropBases(wanted)
	ctx, cancel := context.WithTimeout(ctx, unloadPatience)
	defer cancel()
	for _, freed := range r.unloading {
		select {
		case <-freed:
		case <-ctx.Done():
		}
	}
	r.unloading = nil
}

// unload takes a model with an engine of its own out of use.
func (r *modelReplica) unload(name string) {
	if freed, err := r.swap(name, nil); err == nil { // fails only when the server has stopped
		r.unloading = append(r.unloading, freed)
	}
}

// add loads a version: an adapter in a folder over its shared base, if it can stand there, and anything else by itself.
func (r *modelReplica) add(ctx context.Context, source Source) error {
	held := heldVersion{Source: source}
	if source.Base != "" && r.fixed == nil && versionOf(source.Path).exists() {
		over := hiddenPrefix + source.Base
		if indexOf(r.served(), over) < 0 {
			if err := r.addWhole(ctx, Source{Name: over, Path: source.Base}); err != nil {
				return fmt.Errorf("its base %s: %w", source.Base, err)
			}
		}
		trial, release := context.WithCancel(ctx)
		defer release()
		if m, _ := r.adapter(trial, over, source.Name, source.Path); m != nil { // else loading it by itself says what is wrong, if anything
			held.over = over
			m.base.pool.add(source.Name, source.Path)
		}
	}
	if held.over == "" {
		if err := r.addWhole(ctx, source); err != nil {
			return err
		}
	}
	r.held[source.Name] = held
	r.publish()
	r.note("%s is loaded", source.Name)
	return nil
}

func (r *modelReplica) addWhole(ctx context.Context, source Source) error {
	models, fingerprint, err := r.config.load(ctx, source, true)
	if err != nil {
		return err
	}
	m := r.newModel(models[0])
	m.fingerprint = fingerprint
	if _, err := r.swap(source.Name, m); err != nil {
		return errors.Join(err, m.free())
	}
	return nil
}

// drop unloads a version that is held, when its last request has ended.
func (r *modelReplica) drop(name string) {
	held := r.held[name]
	delete(r.held, name)
	r.publish()
	if models := r.served(); held.over != "" {
		models[indexOf(models, held.over)].pool.remove(name)
	} else {
		r.unload(name)
	}
	r.note("%s is unloaded", name)
}

// dropBases unloads the bases that no version is over, or will be.
func (r *modelReplica) dropBases(coming []Source) {
	used := map[string]bool{}
	for _, source := range coming {
		used[hiddenPrefix+source.Base] = true
	}
	for _, held := range r.held {
		used[held.over] = true
	}
	for _, m := range r.served() {
		if m.hidden() && !used[m.Name] {
			r.unload(m.Name)
		}
	}
}

func (r *modelReplica) publish() {
	names := slices.Sorted(maps.Keys(r.held))
	r.loaded.Store(&names)
}

// Status implements replica.Server.
func (r *modelReplica) Status() (s replica.Status) {
	if names := r.loaded.Load(); names != nil {
		s.Ready, s.Loaded = len(*names) > 0, *names
	}
	for _, m := range r.served() {
		stats := m.engine.Stats()
		s.Running, s.Waiting = s.Running+stats.Running, s.Waiting+stats.Waiting
	}
	return s
}

// Close implements replica.Server.
func (r *modelReplica) Close() error {
	r.inFlight.drain()
	r.Stop()
	last, cancel := context.WithTimeout(context.Background(), lastWords)
	defer cancel()
	r.Drain(last)
	return r.Server.Close()
}
