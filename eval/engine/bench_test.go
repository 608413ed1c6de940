package engine

import (
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/model"
)

// BenchmarkSmolLM2 has the workloads of make bench-answers, without a server, for profiles.
func BenchmarkSmolLM2(b *testing.B) {
	for name, weights := range map[string]device.Forms{"bf16": 0, "q8": device.FormQ8, "q4": device.FormQ4} {
		b.Run(name, func(b *testing.B) {
			m := build(b, open(b, cpu.Options{}), smolLM2(b), model.Options{DType: device.BF16, SeqLen: 1088, Sequences: 1, ForwardOnly: true, Weights: weights})
			e := newEngine(b, m, Config{Batch: 16, PrefillChunk: 256})
			for _, x := range []struct {
				name                     string
				requests, prompt, answer int
			}{{"one", 1, 8, 64}, {"sixteen", 16, 8, 64}, {"prompt", 1, 1000, 1}} {
				b.Run(x.name, func(b *testing.B) {
					requests := make([]Request, x.requests)
					for i := range requests {
						requests[i] = Request{Prompt: prompt(x.prompt, i), Sampling: Sampling{TokensMax: x.answer, Temperature: 1}}
					}
					for b.Loop() {
						check(b, e.Generate(b.Context(), requests, func(int, []int32) {}))
					}
					b.ReportMetric(float64(b.N*x.requests*max(x.prompt, x.answer))/b.Elapsed().Seconds(), "tokens/s")
				})
			}
		})
	}
}
