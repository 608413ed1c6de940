package engine

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/modeltest"
)

// scarce is a device that refuses pages beyond a number, although it says that it has memory.
type scarce struct {
	device.Device
	pageBytes int64
	left      int
}

func (d *scarce) Alloc(bytes int64, k device.Kind) (device.Buf, error) {
	if bytes == d.pageBytes && k == device.KindActivations {
		if d.left == 0 {
			return device.Buf{}, errors.New("out of memory")
		}
		d.left--
	}
	return d.Device.Alloc(bytes, k)
}

func (d *scarce) Free(b device.Buf) {
	if b.Bytes() == d.pageBytes {
		d.left++
	}
	d.Device.Free(b)
}

// fourPages is a model whose context takes four pages, and the bytes of one.
func fourPages(t *testing.T, dev device.Device) (Model, int64) {
	c := modeltest.Load(t, "llama-tied-gqa").Config
	c.MaxPositions = 256
	m := build(t, dev, modeltest.Weights{Model: c}, model.Options{DType: device.F32, SeqLen: 256, Sequences: 1, ForwardOnly: true})
	return m, m.Transformer.NewKVPool().PageBytes()
}

func TestMemoryFollowsTheTokensAndASharedPageIsThereOnce(t *testing.T) {
	dev := open(t, cpu.Options{Threads: 1})
	m, page := fourPages(t, dev)
	e := newEngine(t, m, Config{Batch: 8, PrefixCacheBytes: 3 * page})
	before := dev.Info().Allocated[device.KindActivations]
	expect := func(when string, running, idle int64) {
		t.Helper()
		if s, held := e.Stats(), dev.Info().Allocated[device.KindActivations]-before; s.KVBytes != running*page || s.PrefixBytes != idle*page || held != (running+idle)*page {
			t.Errorf("%s: %+v and %d bytes on the device, want %d and %d pages of %d", when, s, held, running, idle, page)
		}
	}
	var answers [8][]Token
	for i := range answers {
		r := recorded(t.Context(), prompt(130, 0), 100, &answers[i])
		r.Seed = uint64(i)
		check(t, e.Add(r))
	}
	e.step()
	expect("after the prompts", 2+8, 0)
	for len(answers[0]) < 70 {
		e.step()
	}
	expect("in the next page", 2+2*8, 0)
	for e.step() {
		continue
	}
	expect("at the end", 0, 3)

	next, cached := prompt(130, 0), 0
	for _, x := range answers[7] {
		next = append(next, x.ID)
	}
	r := recorded(t.Context(), next, 1, new([]Token))
	r.Start = func(n int) { cached = n }
	check(t, e.Generate(t.Context(), []Request{r}, func(int, []int32) {}))
	if cached != 192 {
		t.Errorf("the next turn of the last dialogue found %d tokens, want those of its answer too", cached)
	}
	if e.Close(); e.pool.Pages() != 0 {
		t.Errorf("%d pages after the engine was closed", e.pool.Pages())
	}
}

// contend answers requests that need more pages together than the tests allow, and returns all that was emitted.
func contend(t *testing.T, e *Engine) (emitted string, starved bool) {
	var tokens [5][]Token
	var starts [5]int
	for i, n := range []int{60, 63, 180, 64, 5} {
		r := recorded(t.Context(), prompt(n, i%3), 72, &tokens[i])
		r.Echo, r.Start = i == 2, func(int) { starts[i]++ }
		check(t, e.Add(r))
	}
	for e.step() {
		s := e.Stats()
		if starved = starved || s.Waiting > 0; s.KVBytes+s.PrefixBytes > s.KVBytesMax {
			t.Fatalf("%+v", s)
		}
	}
	return fmt.Sprint(tokens, starts), starved
}

func TestAPreemptedSequenceHasTheSameAnswer(t *testing.T) {
	paths := []string{"auto"}
	if i := slices.IndexFunc(cpu.EarlierPaths(), func(p cpu.PathStatus) bool { return p.Available }); i >= 0 {
		paths = append(paths, cpu.EarlierPaths()[i].Class)
	}
	for _, path := range paths {
		dev := &scarce{Device: open(t, cpu.Options{Path: path, Threads: 1})}
		m, page := fourPages(t, dev)
		dev.pageBytes, dev.left = page, math.MaxInt32
		want, _ := contend(t, newEngine(t, m, Config{Batch: 5}))
		for _, x := range []struct {
			Config
			onDevice int
		}{
			{Config{Batch: 5, KVCacheBytes: 4 * page}, 4},
			{Config{Batch: 5, KVCacheBytes: 5 * page, PrefillChunk: 64, PrefixCacheBytes: 1 << 20}, 5},
			{Config{Batch: 5, KVCacheBytes: math.MaxInt64, PrefillChunk: 64, PrefixCacheBytes: 1 << 20}, 6},
		} {
			dev.left = x.onDevice
			e := newEngine(t, m, x.Config)
			got, starved := contend(t, e)
			if s := e.Stats(); got != want || !starved || s.Preemptions == 0 || s.KVBytes != 0 || e.exact != (path == "auto") {
				t.Errorf("%s, %+v: the same answers: %v, any waited: %v, %+v", path, x, got == want, starved, s)
			}
			if e.Close(); dev.left != x.onDevice {
				t.Errorf("%s, %+v: %d pages are left", path, x, dev.left)
			}
		}
	}
}

func TestASequenceThatCanNeverHaveItsPagesFails(t *testing.T) {
	dev := &scarce{Device: open(t, cpu.Options{Threads: 1})}
	m, page := fourPages(t, dev)
	if _, err := New(m, Config{Batch: 1, KVCacheBytes: 4*page - 1}); err == nil || !strings.Contains(err.Error(), "holds 192 tokens") {
		t.Errorf("a cache for less than a context: %v", err)
	}
	dev.pageBytes, dev.left = page, 2
	e := newEngine(t, m, Config{Batch: 3, KVCacheBytes: math.MaxInt64})
	var long, growing, brief []Token
	check(t, e.Add(recorded(t.Context(), prompt(129, 0), 9, &long), recorded(t.Context(), prompt(126, 1), 9, &growing), recorded(t.Context(), prompt(9, 2), 9, &brief)))
	for e.step() {
		continue
	}
	if len(long) != 1 || !errors.Is(long[0].Err, errNoPages) || len(growing) != 4 || !errors.Is(growing[3].Err, errNoPages) || brief[8].Finish != FinishLength {
		t.Errorf("too long a prompt: %v\ntoo long an answer: %v\none that fits: %v", long, growing, brief)
	}
}
