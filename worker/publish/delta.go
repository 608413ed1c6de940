package publish

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/delta"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/hf"
	"github.com/skein-ml/skein/model/peft"
	"github.com/skein-ml/skein/model/spectrum"
	"github.com/skein-ml/skein/worker/admit"
)

// deltaLimits bound the time and memory of a measurement, in elements.
type deltaLimits struct {
	whole  int64 // that are read whole. Of a larger model every n-th layer is, and every n-th block of the others.
	matrix int   // of a change whose singular values are found; of a larger one every n-th row or column is kept
	block  int   // that are read at a time
}

var usualLimits = deltaLimits{whole: 1 << 30, matrix: 1 << 24, block: 1 << 18}

// Delta measures how far a published step is from the base model. It is nil where the job has changed no weight of the model,
// or has no processor to measure with. trained is how long the job has taken, of which this adds little.
func (s *Store) Delta(ctx context.Context, step int64, trained time.Duration) (*delta.Report, error) {
	return guardDelta(ctx, max(deltaPatience, trained/100), s.dir, func(ctx context.Context) (*delta.Report, error) {
		if s.Env.Cluster || step != s.tr.StepsDone() {
			return DeltaIn(ctx, s.Env, s.dir, step)
		}
		return measureDelta(ctx, s.Env, &s.adm.Spec.Job, s.adm.Plain(), s.tr.Weights(), step, usualLimits)
	})
}

// deltaPatience is how long the end of even a short job waits for its measurement.
const deltaPatience = 30 * time.Second

// guardDelta keeps a measurement from delaying or failing a job whose model is exported: it is an error if that takes too long,
// panics, or has a number that the job's result cannot hold.
func guardDelta(ctx context.Context, most time.Duration, store string, measure func(context.Context) (*delta.Report, error)) (r *delta.Report, err error) {
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	defer func() {
		if v := recover(); v != nil {
			r, err = nil, fmt.Errorf("a bug in skein: %v", v)
		}
	}()
	if r, err = measure(ctx); err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return nil, fmt.Errorf("that takes more than %s; `skein report %s` has no such limit", console.Duration(most.Seconds()), console.ShellWord(vfs.Address(store)))
	}
	if _, failed := json.Marshal(r); failed != nil {
		return nil, errors.New("they are not all finite")
	}
	return r, err
}

// DeltaIn is [Store.Delta] for a checkpoint in a store. A negative step is the newest one.
func DeltaIn(ctx context.Context, env admit.Env, store string, step int64) (*delta.Report, error) {
	spec, err := specOf(env.FS, store)
	if err != nil || env.OpenProcessor == nil || spec.Job.Method.Precedes() {
		return nil, err
	}
	env = env.Offline() // it is not worth the download of a model
	ck, err := openCheckpoint(env.FS, store, step)
	if err != nil {
		return nil, err
	}
	defer ck.Close()
	described, err := admit.ReadDescription(ctx, env, store, func() (*jobspec.Resolved, error) { return spec, nil })
	if err != nil {
		return nil, err
	}
	base, _, err := admit.OpenBase(ctx, env, store, spec, described.Config().Vocab)
	if err != nil {
		return nil, err
	}
	defer base.Close()
	return measureDelta(ctx, env, &spec.Job, base, saved{readUntil{ctx, ck}, described.Config()}, ck.Manifest.Step, usualLimits)
}

// differ adds up the changes of a model's matrices.
type differ struct {
	solver        *spectrum.Solver
	limits        deltaLimits
	base, trained hf.Source
	factors       map[string]adapter.Module // by the tensor's name: those whose change is a product of two that trained has
	merged        map[string]bool           // tensors whose change is read from both
	both          hf.Source                 // the base with the adapter in its weights
	ranks         []int
	was, is, kept []float32
}

// norms are the squared norms of some matrices.
type norms struct {
	name           string
	change, weight float64
	analysed       float64   // the part of change whose singular values are known
	held           []float64 // by rank
}

func measureDelta(ctx context.Context, env admit.Env, job *jobspec.Job, base config.Weights, trained hf.Source, step int64, limits deltaLimits) (*delta.Report, error) {
	if env.OpenProcessor == nil || job.Method.Precedes() {
		return nil, nil
	}
	_, end := env.Working("measuring how far the weights have moved")
	defer end()
	d := &differ{limits: limits, base: base, trained: trained}
	layers, err := d.plan(job, base)
	if err != nil || len(layers) == 0 {
		return nil, err
	}
	dev, err := env.OpenProcessor(job.Resources.Threads)
	if err != nil {
		return nil, err
	}
	defer dev.Close()
	d.solver = spectrum.New(dev)
	defer d.solver.Close()
	var elements int64
	for _, g := range layers {
		elements += g.Elements()
	}
	every := int((elements + limits.whole - 1) / limits.whole)
	r := &delta.Report{Step: step, Rank: job.Adapter.Rank, Ranks: d.ranks, Sampled: every > 1, Layers: []delta.Part{}}
	all, modules := norms{name: "all"}, []norms(nil)
	for i, g := range layers {
		layer := norms{name: g.Name}
		for _, t := range g.Tensors {
			one, err := d.tensor(ctx, t, every, (len(layers)/2-i)%every == 0)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", t.Name, err)
			}
			layer.add(one)
			all.add(one)
			if strings.HasPrefix(g.Name, "layer.") {
				modules = addModule(modules, t, one)
			}
		}
		r.Layers = layer.appendTo(r.Layers)
	}
	for _, m := range modules {
		r.Modules = m.appendTo(r.Modules)
	}
	if len(r.Layers) == 0 || math.IsNaN(all.change) || math.IsInf(all.change, 0) {
		return nil, nil
	}
	r.All = all.appendTo(nil)[0]
	r.Advice = r.Advise(job.Method.Adapts())
	return r, nil
}

// plan finds how each change is read, and returns the model's groups with the tensors that count: the trained matrices, or where
// a job trains none, its vectors.
func (d *differ) plan(job *jobspec.Job, base config.Weights) (layers []config.Group, err error) {
	c, lora := base.Config(), admit.AdapterOf(job)
	groups, err := admit.MethodOf(job).Groups(c)
	if err != nil {
		return nil, err
	}
	trained := map[string]bool{}
	for _, g := range groups {
		for _, t := range g.Tensors {
			trained[t.Name] = true
		}
	}
	most := spectrum.Most
	if lora.Enabled() {
		modules, err := lora.Modules(c)
		if err != nil {
			return nil, err
		}
		d.factors, d.merged, most = map[string]adapter.Module{}, map[string]bool{}, lora.Rank
		for _, m := range modules {
			if trained[m.Name+".weight"] = true; lora.DoRA || lora.IA3 {
				d.merged[m.Name+".weight"], most = true, min(most, spectrum.Most)
			} else {
				d.factors[m.Name+".weight"] = m
			}
		}
		if d.both, err = peft.MergeTrained(base, lora, d.trained); err != nil {
			return nil, err
		}
	}
	for rank := 1; rank <= most && !lora.IA3; rank *= 2 {
		d.ranks = append(d.ranks, rank)
	}
	for _, vectors := range []bool{false, true} {
		for _, g := range c.Groups() {
			if g.Tensors = slices.DeleteFunc(slices.Clone(g.Tensors), func(t config.Tensor) bool { return !trained[t.Name] || t.Vector != vectors }); len(g.Tensors) > 0 {
				layers = append(layers, g)
			}
		}
		if len(layers) > 0 {
			break
		}
	}
	return layers, nil
}

// tensor measures one tensor. Unless it is read whole, every n-th block of its rows is.
func (d *differ) tensor(ctx context.Context, t config.Tensor, every int, whole bool) (s norms, err error) {
	m, product := d.factors[t.Name]
	after, analyse := d.trained, whole && !product && !t.Vector && adapter.Adaptable(t) && len(d.ranks) > 0
	if d.merged[t.Name] {
		after = d.both
	}
	if whole {
		every = 1
	}
	rowStep, colStep := (t.Rows*t.Cols+d.limits.matrix-1)/d.limits.matrix, 1
	if t.Cols > t.Rows {
		rowStep, colStep = colStep, rowStep
	}
	block, read := max(1, d.limits.block/t.Cols), 0
	d.kept = d.kept[:0]
	for first := 0; first < t.Rows; first += block * every {
		n := min(block, t.Rows-first) * t.Cols
		d.was, d.is, read = slices.Grow(d.was[:0], n)[:n], slices.Grow(d.is[:0], n)[:n], read+n
		if err := errors.Join(ctx.Err(), d.base.ReadRange(t.Name, int64(first)*int64(t.Cols), d.was)); err != nil {
			return s, err
		}
		if s.weight += squared(d.was); product {
			continue
		}
		if err := after.ReadRange(t.Name, int64(first)*int64(t.Cols), d.is); err != nil {
			return s, err
		}
		for i, v := range d.was {
			d.is[i] -= v
		}
		s.change += squared(d.is)
		for row := 0; analyse && row < n/t.Cols; row++ {
			for col := 0; (first+row)%rowStep == 0 && col < t.Cols; col += colStep {
				d.kept = append(d.kept, d.is[row*t.Cols+col])
			}
		}
	}
	unread := float64(t.Elements()) / float64(read)
	s.weight, s.change = s.weight*unread, s.change*unread
	if product {
		return s, d.product(m, &s)
	}
	if norm := squared(d.kept); norm > 0 {
		rows := (t.Rows + rowStep - 1) / rowStep
		squares, err := d.solver.Top(d.kept, rows, len(d.kept)/rows)
		s.hold(d.ranks, squares, norm)
		return s, err
	}
	return s, nil
}

// product measures the change of a LoRA adapter from its two matrices.
func (d *differ) product(m adapter.Module, s *norms) error {
	a, b, turned := make([]float32, m.Rank*m.In), make([]float32, m.Out*m.Rank), make([]float32, m.Out*m.Rank)
	if err := errors.Join(d.trained.ReadRange(m.A(), 0, a), d.trained.ReadRange(m.B(), 0, b)); err != nil {
		return err
	}
	for i, v := range b {
		turned[i%m.Rank*m.Out+i/m.Rank] = v
	}
	norm, squares, err := d.solver.OfProduct(a, turned, m.Rank)
	s.change = norm * m.Scale * m.Scale
	s.hold(d.ranks, squares, norm)
	return err
}

func squared(x []float32) (sum float64) {
	for _, v := range x {
		sum += float64(v) * float64(v)
	}
	return sum
}

// hold notes how much of the change each rank holds, by the squared singular values of a matrix with that squared norm.
func (s *norms) hold(ranks []int, squares []float64, norm float64) {
	if len(squares) == 0 {
		return
	}
	s.analysed, s.held = s.change, make([]float64, len(ranks))
	for i, rank := range ranks {
		for _, square := range squares[:min(rank, len(squares))] {
			s.held[i] += s.change * square / norm
		}
	}
}

func (s *norms) add(o norms) {
	s.change, s.weight, s.analysed = s.change+o.change, s.weight+o.weight, s.analysed+o.analysed
	if s.held == nil {
		s.held = slices.Clone(o.held)
		return
	}
	for i, h := range o.held {
		s.held[i] += h
	}
}

// addModule adds a tensor of a layer to those of its kind: its name after the layer's number, without those of experts.
func addModule(modules []norms, t config.Tensor, one norms) []norms {
	words := strings.Split(strings.TrimSuffix(t.Name, ".weight"), ".")
	number := func(word string) bool { return strings.Trim(word, "0123456789") == "" }
	name := strings.Join(slices.DeleteFunc(words[slices.IndexFunc(words, number)+1:], number), ".")
	at := slices.IndexFunc(modules, func(m norms) bool { return m.name == name })
	if at < 0 {
		at, modules = len(modules), append(modules, norms{name: name})
	}
	modules[at].add(one)
	return modules
}

// appendTo adds the norms to a list as a part with three digits, unless the weights were all zero.
func (s *norms) appendTo(parts []delta.Part) []delta.Part {
	if s.weight == 0 {
		return parts
	}
	change, _ := strconv.ParseFloat(strconv.FormatFloat(math.Sqrt(s.change/s.weight), 'g', 3, 64), 64)
	p := delta.Part{Name: s.name, Change: change}
	for _, h := range s.held {
		p.Held = append(p.Held, math.Round(1000*min(1, h/s.analysed))/1000)
	}
	return append(parts, p)
}
