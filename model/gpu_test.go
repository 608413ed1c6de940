//go:build cuda

package model_test

import (
	"errors"
	"os"
	"slices"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cuda"
	"github.com/skein-ml/skein/device/cuda/emulated"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/modeltest"
)

// gpu opens the GPU of the driver that the environment names, or else the emulated one.
func gpu(t *testing.T) device.Device {
	t.Helper()
	driver := os.Getenv(cuda.DriverVariable)
	if driver == "" {
		var err error
		if driver, err = emulated.Library(); errors.Is(err, emulated.ErrNoCompiler) {
			t.Skipf("SKIPPED: %v", err)
		} else if err != nil {
			t.Fatal(err)
		}
	}
	dev, err := cuda.New(cuda.Options{Driver: driver, Library: cuda.LibraryNone})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dev.Close() })
	return dev
}

// unusual are the goldens whose operations few others have. The short form runs these alone.
var unusual = []string{"apertus", "gemma4-moe", "gpt-oss"}

// This test is what the column GPU of the table of models stands for: a family that can be built for the GPU has PyTorch's
// logits and gradients there, and the others are those of notOnGPU.
func TestEveryFamilyMatchesPyTorchOnTheGPU(t *testing.T) {
	dev := gpu(t)
	for _, name := range modeltest.Names(t) {
		t.Run(name, func(t *testing.T) {
			g := modeltest.Load(t, name)
			_, _, _, err := model.Measure(dev, g.Config, model.Options{DType: device.BF16, SeqLen: 16, Sequences: 1}, 1)
			if builds, want := err == nil, !slices.Contains(notOnGPU, g.Config.Family); builds != want {
				t.Fatalf("the table of models says %v of the GPU, and building the model for it: %v", want, err)
			} else if builds && (!testing.Short() || slices.Contains(unusual, name)) {
				matchesGolden(t, dev, g, modeltest.Weights{Model: g.Config})
			}
		})
	}
}
