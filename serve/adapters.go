package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/skein-ml/skein/eval/engine"
	"github.com/skein-ml/skein/worker/inference"
)

// adapterPool holds adapters over one model: those of a folder, each under the name of its own folder, those that requests have
// added, and the results of fine-tuning jobs. One is loaded when a request names it, again when its files have changed, and
// unloaded when the place is needed. A request keeps the version that it began with.
type adapterPool struct {
	dir       string // "": there is no such folder
	base      *servedModel
	loadedMax int

	loading chan struct{} // its one place is held by whoever loads
	waiting atomic.Int32  // for that place
	idled   chan struct{} // one signal stands for all adapters that were unloaded or lost their last user

	mu     sync.Mutex
	loaded map[*pooledAdapter]bool   // at most loadedMax
	byName map[string]*pooledAdapter // those of them that new requests get; the others are retired
	clock  int64
	added  map[string]string // folders by name
}

type pooledAdapter struct {
	*servedModel
	dir      string
	version  adapterVersion
	users    int
	lastUsed int64
}

// adapterVersion is the state of an adapter's configuration and weights. Zero: there is no such adapter.
type adapterVersion [2]fs.FileInfo

func (v adapterVersion) exists() bool { return v[0] != nil }

func (v adapterVersion) equal(w adapterVersion) bool {
	return v.exists() && w.exists() && sameVersion(v[0], w[0]) && sameVersion(v[1], w[1])
}

func newAdapterPool(dir string, base *servedModel, loadedMax int) *adapterPool {
	return &adapterPool{dir: dir, base: base, loadedMax: max(1, loadedMax), loading: make(chan struct{}, 1), idled: make(chan struct{}, 1),
		loaded: map[*pooledAdapter]bool{}, byName: map[string]*pooledAdapter{}, added: map[string]string{}}
}

// versionOf looks at an adapter's files.
func versionOf(dir string) (v adapterVersion) {
	for i, file := range []string{"adapter_config.json", "adapter_model.safetensors"} {
		info, err := os.Stat(filepath.Join(dir, file))
		if err != nil {
			return adapterVersion{}
		}
		v[i] = info
	}
	return v
}

// folder is that of an adapter that was added, or lies directly in the pool's folder and is not hidden; "": there is none. The pool
// may be nil.
func (p *adapterPool) folder(name string) string {
	if p == nil {
		return ""
	}
	p.mu.Lock()
	dir := p.added[name]
	p.mu.Unlock()
	if dir == "" && p.dir != "" && filepath.IsLocal(name) && name[0] != '.' && !strings.ContainsAny(name, `/\`) {
		dir = filepath.Join(p.dir, name)
	}
	if dir == "" || versionOf(dir).exists() {
		return dir
	}
	p.mu.Lock()
	if a := p.byName[name]; a != nil && a.dir == dir { // else it is a job's, which has a folder elsewhere
		p.retireAndUnlock(name)
	} else {
		p.mu.Unlock()
	}
	return ""
}

// add gives a name to the adapter in a folder.
func (p *adapterPool) add(name, dir string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.added[name] = dir
}

func (p *adapterPool) has(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.added[name] != ""
}

// remove takes the name of an adapter back, and tells whether it was added. The pool may be nil.
func (p *adapterPool) remove(name string) bool {
	if p == nil {
		return false
	}
	p.mu.Lock()
	_, was := p.added[name]
	delete(p.added, name)
	p.mu.Unlock()
	if was {
		p.retire(name)
	}
	return was
}

// infos describe the adapters that have a [adapterPool.folder], loaded or not. The pool may be nil.
func (p *adapterPool) infos() (list []modelInfo) {
	if p == nil {
		return nil
	}
	p.mu.Lock()
	names := slices.Sorted(maps.Keys(p.added))
	p.mu.Unlock()
	entries, _ := os.ReadDir(p.dir) // a folder that is gone has no adapters
	for _, e := range entries {
		names = append(names, e.Name())
	}
	for _, name := range names {
		if dir := p.folder(name); dir == "" {
			continue
		} else if v := versionOf(dir); v.exists() {
			list = append(list, p.base.adapterInfo(name, dir, v[1].ModTime().Unix()))
		}
	}
	return list
}

// acquire returns the adapter in a folder, which stays loaded until ctx ends; nil: there is none.
func (p *adapterPool) acquire(ctx context.Context, name, dir string) (*servedModel, error) {
	if m, v := p.use(ctx, name, dir); m != nil || !v.exists() {
		return m, nil
	}
	defer p.waiting.Add(-1)
	if p.waiting.Add(1) > QueueMax {
		return nil, engineError(engine.ErrBusy)
	}
	select {
	case p.loading <- struct{}{}:
		defer func() { <-p.loading }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	m, v := p.use(ctx, name, dir) // whoever loaded before may have asked for the same
	if m != nil || !v.exists() {
		return m, nil
	}
	return p.load(ctx, name, dir, v)
}

// use returns an adapter if the version that its files have is loaded. It retires another version.
func (p *adapterPool) use(ctx context.Context, name, dir string) (*servedModel, adapterVersion) {
	v := versionOf(dir)
	p.mu.Lock()
	if a := p.byName[name]; a != nil && a.version.equal(v) {
		defer p.mu.Unlock()
		p.hold(ctx, a)
		return a.servedModel, v
	}
	p.retireAndUnlock(name)
	return nil, v
}

// retire unloads the adapter of a name when its last user has left. No new one gets it.
func (p *adapterPool) retire(name string) {
	p.mu.Lock()
	p.retireAndUnlock(name)
}

func (p *adapterPool) retireAndUnlock(name string) {
	a := p.byName[name]
	delete(p.byName, name)
	idle := a != nil && a.users == 0
	p.mu.Unlock()
	if idle {
		_ = p.unload(a) // fails only when the engine has stopped, and close frees it
	}
}

// hold counts a user of an adapter until ctx ends. The pool is locked.
func (p *adapterPool) hold(ctx context.Context, a *pooledAdapter) {
	p.clock++
	a.users, a.lastUsed = a.users+1, p.clock
	context.AfterFunc(ctx, func() {
		p.mu.Lock()
		a.users--
		idle, retired := a.users == 0, p.byName[a.Name] != a
		p.mu.Unlock()
		if idle && retired {
			_ = p.unload(a) // as in retire
		}
		if idle {
			p.signal()
		}
	})
}

func (p *adapterPool) signal() {
	select {
	case p.idled <- struct{}{}:
	default:
	}
}

func (p *adapterPool) load(ctx context.Context, name, dir string, v adapterVersion) (*servedModel, error) {
	faulty := func(err error) error {
		if more, ok := errors.AsType[*inference.NotBesideError](err); ok {
			err = fmt.Errorf("%w; it has to be served as a model of its own", more.Err)
		}
		return refuse("model", fmt.Sprintf("the adapter %.100q can not be loaded: %v", strings.TrimSpace(name), err)).withCode(http.StatusBadRequest, "adapter_not_loadable")
	}
	files, err := p.base.OpenAdapter(inference.Adapter{Name: name, Path: dir})
	if err != nil {
		return nil, faulty(err)
	}
	defer files.Close()
	if err := p.makeRoom(ctx); err != nil {
		return nil, engineError(err)
	}
	m := &servedModel{Name: name, Parent: p.base.Name, fingerprint: p.base.fingerprint, template: p.base.template, special: p.base.special}
	stopped := p.base.engine.Do(func() {
		if m.Loaded, err = files.Load(); err != nil {
			return
		}
		m.over(p.base)
		a := &pooledAdapter{servedModel: m, dir: dir, version: v}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.loaded[a], p.byName[name] = true, a
		p.hold(ctx, a)
	})
	if err != nil {
		return nil, faulty(err)
	} else if stopped != nil {
		return nil, engineError(stopped)
	}
	return m, nil
}

// makeRoom unloads the idle adapter that was used longest ago. If all are in use it retires one, so that its users dwindle, and
// waits.
func (p *adapterPool) makeRoom(ctx context.Context) error {
	for retired := false; ; retired = true {
		p.mu.Lock()
		if len(p.loaded) < p.loadedMax {
			p.mu.Unlock()
			return nil
		}
		var oldest *pooledAdapter
		for _, a := range p.byName {
			if oldest == nil || cmp.Or(cmp.Compare(min(a.users, 1), min(oldest.users, 1)), cmp.Compare(a.lastUsed, oldest.lastUsed)) < 0 {
				oldest = a
			}
		}
		idle := oldest != nil && oldest.users == 0
		if idle || oldest != nil && !retired {
			delete(p.byName, oldest.Name)
		}
		p.mu.Unlock()
		if idle {
			return p.unload(oldest)
		}
		select {
		case <-p.idled:
		case <-p.base.engine.Done():
			return engine.ErrStopped
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// unload frees a retired adapter that has no users.
func (p *adapterPool) unload(a *pooledAdapter) error {
	defer p.signal()
	return p.base.engine.Do(func() {
		p.base.engine.Forget(a.adapter)
		_ = a.Close() // frees memory only
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.loaded, a)
	})
}

// close frees all adapters. The engine has stopped.
func (p *adapterPool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for a := range p.loaded {
		_ = a.Close() // frees memory only
	}
	clear(p.loaded)
}
