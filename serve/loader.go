package serve

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/model/weights"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/inference"
)

// server loads all models and starts their engines.
func (c Config) server(ctx context.Context) (*Server, error) {
	var models []Model
	o := c.Options
	for _, source := range c.Models {
		more, fingerprint, err := c.load(ctx, source, false)
		if err != nil {
			for _, m := range slices.Backward(models) {
				err = errors.Join(err, (&servedModel{Loaded: m.Loaded, device: m.Device}).free())
			}
			return nil, err
		}
		models, o.Fingerprint = append(models, more...), fingerprint
	}
	c.Adapters = nil
	o.Load = func(ctx context.Context, source Source) (Model, error) {
		models, _, err := c.load(ctx, source, true)
		if err != nil {
			return Model{}, err
		}
		return models[0], nil
	}
	return New(models, o)
}

// load loads a model on a device of its own, with the adapters over it behind. later says that the server answers already.
func (c Config) load(ctx context.Context, source Source, later bool) (_ []Model, fingerprint string, err error) {
	env, err := c.Env()
	if err != nil {
		return nil, "", err
	}
	defer func() {
		if err != nil {
			_ = env.Device.Close() // nothing was written through it
		}
	}()
	if source.Path, source.Base, err = admit.FetchModel(ctx, env, source.Path, source.Base); err != nil {
		return nil, "", err
	}
	base := len(c.Adapters) > 0 || c.AdapterDir != ""
	if c.loadsAdapters() && source.Base == "" {
		whole, err := c.inspect(env, source.Path, later)
		if err != nil {
			return nil, "", err
		}
		base = base || whole
	}
	models := []Model{{Name: source.Name}}
	if base {
		models, err = c.loadBase(ctx, env, source)
	} else {
		models[0].Loaded, err = inference.Load(ctx, env, source.Path, source.Base, c.Context, c.Precision)
	}
	if err != nil {
		return nil, "", err
	}
	models[0].Device = env.Device
	form := map[device.Forms]string{device.FormQ8: "q8", device.FormQ4: "q4"}[env.Weights]
	return models, strings.TrimSpace("skein " + env.Program + " " + env.Device.Info().Class + " " + form), nil
}

// inspect tells whether a model is whole, and not an adapter. A server that answers already refuses one whose weights alone would
// end it.
func (c Config) inspect(env admit.Env, path string, later bool) (whole bool, err error) {
	files, err := weights.Open(path)
	if err != nil {
		return false, err
	}
	defer files.Close()
	bytes := 4 * files.Config().Params()
	switch {
	case env.Weights == device.FormQ4:
		bytes /= 8
	case env.Weights == device.FormQ8:
		bytes /= 4
	case c.Precision == device.BF16:
		bytes /= 2
	}
	if later && env.MemoryFree > 0 && bytes > env.MemoryFree {
		return false, fmt.Errorf("its weights take %s, and %s is free: unload another model first", console.Bytes(bytes), console.Bytes(env.MemoryFree))
	}
	_, adapter := files.(*weights.Adapted)
	return !adapter, nil
}

// loadBase loads a model so that adapters can be loaded over it, and those of the configuration.
func (c Config) loadBase(ctx context.Context, env admit.Env, source Source) (_ []Model, err error) {
	adapters := make([]inference.Adapter, len(c.Adapters))
	for i, a := range c.Adapters {
		if a.Path, _, err = admit.FetchModel(ctx, env, a.Path, source.Path); err != nil {
			return nil, err
		}
		adapters[i] = a
	}
	all, err := inference.LoadBeside(ctx, env, source.Path, adapters, c.Context, c.Precision)
	if more, ok := errors.AsType[*inference.NotBesideError](err); ok {
		return nil, fmt.Errorf("%w; `skein serve %s` serves it by itself", more.Err, console.ShellWord(more.Adapter.Name+"="+more.Adapter.Path))
	}
	if err != nil {
		return nil, err
	}
	last := len(all) - 1
	list := []Model{{Name: source.Name, Base: true, Loaded: all[last]}}
	for i, m := range all[:last] {
		list = append(list, Model{Name: adapters[i].Name, Parent: source.Name, Loaded: m})
	}
	return list, nil
}
