package gguf

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/modeltest"
)

// The tiny models of the other tests have no tensor that is read in pieces, and no read that ends within a row.
func TestViewsHaveTheRowsOfTheirTensors(t *testing.T) {
	t.Parallel()
	const name = "model.layers.0.mlp.experts.0.gate_up_proj.weight" // [22, 24]
	v := &views{Source: modeltest.Weights{Model: modeltest.Load(t, "gpt-oss").Config}, of: map[string]view{}}
	all, got := modeltest.Draw(name, 22*24), make([]float32, 30)
	up := v.alternate(config.Tensor{Name: name, Rows: 22, Cols: 24}, 1)
	if err := v.ReadRange(up.Name, 20, got); err != nil || !slices.Equal(got, slices.Concat(all[44:48], all[72:96], all[120:122])) {
		t.Errorf("every second row from element 20: %v, %v", got, err)
	}
	parts := v.pieces(config.Tensor{Name: "large", Rows: 5, Cols: pieceElements / 2})
	if len(parts) != 3 || parts[2].Rows != 1 || v.of[parts[2].Name].first != 4 {
		t.Errorf("five rows are cut into %+v", parts)
	}
	later := v.add(config.Tensor{Name: name}, view{name, 4, 1, 24})
	if err := v.ReadRange(later.Name, 3, got); err != nil || !slices.Equal(got, all[99:129]) {
		t.Errorf("the rows from 4 on: %v, %v", got, err)
	}
}

func TestWhatLlamaCppWouldComputeOtherwiseIsNotWritten(t *testing.T) {
	t.Parallel()
	for golden, want := range map[string]string{"gpt-oss": "swiglu_limit 1.25", "gemma4-unified": "biases in attention"} {
		err := Write(filepath.Join(t.TempDir(), "x.gguf"), modeltest.Weights{Model: modeltest.Load(t, golden).Config}, Options{Type: "F32"})
		if !errors.Is(err, config.ErrUnsupported) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", golden, err)
		}
	}
}
