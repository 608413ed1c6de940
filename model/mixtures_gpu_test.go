//go:build cuda

package model_test

import (
	"errors"
	"os"
	"testing"

	"github.com/skein-ml/skein/device/cuda"
	"github.com/skein-ml/skein/device/cuda/emulated"
	"github.com/skein-ml/skein/model/modeltest"
)

// The GPU is the emulated one, unless a driver is named.
func TestMixturesAndLatentAttentionMatchPyTorchOnTheGPU(t *testing.T) {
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
	t.Cleanup(func() { _ = dev.Close() })
	for _, name := range []string{"qwen2-moe", "glm4-moe", "deepseek-v2", "deepseek-v3", "long/llama4"} {
		t.Run(name, func(t *testing.T) {
			g := modeltest.Load(t, name)
			matchesGolden(t, dev, g, modeltest.Weights{Model: g.Config})
		})
	}
}
