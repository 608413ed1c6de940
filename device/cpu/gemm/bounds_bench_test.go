package gemm

import (
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"time"
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
	"github.com/skein-ml/skein/device/cpu/native"
)

// BenchmarkBoundsOfAVX2 runs loops in turns, on all threads that share nothing, and reports their mean GF/s by the clock: multiply-adds in
// registers, the kernel on operands in L2, and whole products with a weight from memory, of 512 rows and of 128. A shared machine
// gives a loop much less in the mean than in the best millisecond, which is what `skein bench peak` reports.
func BenchmarkBoundsOfAVX2(b *testing.B) {
	if _, err := New("avx2"); err != nil {
		b.Skip(err)
	}
	names := []string{"registers", "kernel", "512-rows", "128-rows"}
	var threads [][]func() float64
	for range runtime.GOMAXPROCS(0) {
		threads = append(threads, boundLoops(b))
	}
	rates := make([]float64, len(names))
	for b.Loop() {
		for i := range names {
			var all sync.WaitGroup
			var mu sync.Mutex
			for _, loops := range threads {
				all.Go(func() {
					began, flop := time.Now(), 0.0
					for time.Since(began) < 50*time.Millisecond {
						flop += loops[i]()
					}
					took := time.Since(began)
					mu.Lock()
					defer mu.Unlock()
					rates[i] += flop / took.Seconds() / 1e9
				})
			}
			all.Wait()
		}
	}
	for i, name := range names {
		b.ReportMetric(rates[i]/float64(b.N), name+"-GF/s")
	}
}

// boundLoops are the loops of one thread. Each returns the number of its operations.
func boundLoops(b *testing.B) []func() float64 {
	const out, in, layers = 3072, 576, 6
	r := rand.New(rand.NewPCG(1, 1))
	g, pool := newHost(b, "avx2", 1).g, &serialPool{}
	x, y, src := denseMat(device.F32, 512, in, r), denseMat(device.F32, 512, out, r), denseMat(device.F32, layers*out, in, r)
	ws := make([]byte, g.Need(device.OpLinear, device.Shape{Rows: 512, Seq: 512, In: in, Out: out, DT: device.F32}, 1))
	layer := 0
	whole := func(rows int) float64 {
		layer = (layer + 1) % layers
		w := &kernel.Weight{Out: out, In: in, DT: device.F32, Forms: device.FormForward | device.FormRows, Src: rowsOf(src, layer*out, (layer+1)*out, 0)}
		g.Linear(pool, rowsOf(y, 0, rows, 0), rowsOf(x, 0, rows, 0), w, kernel.Matrix{}, kernel.Matrix{}, ws)
		return 2 * float64(rows) * out * in
	}
	sums, half := denseMat(device.F32, 132, 32, r), denseMat(device.F32, 256, 16, r)
	return []func() float64{
		func() float64 {
			var out [8]float32
			native.PeakFMA256(&native.PeakFMA256Args{Rounds: 100_000, Out: unsafe.Pointer(&out)})
			return 100_000 * 192
		},
		func() float64 {
			g.f32.multiply(product{a: x.P, b: src.P, s: sums.P, half: half.P, k: 256, rows: 132})
			return 2 * 132 * 256 * 32
		},
		func() float64 { return whole(512) },
		func() float64 { return whole(128) },
	}
}
