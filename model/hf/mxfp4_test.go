package hf

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/config"
)

// scripts/oracle/mxfp4_golden.py makes the folder and the values.
func TestExpertsInMXFP4HaveTheValuesThatTransformersReads(t *testing.T) {
	t.Parallel()
	f := open(t, "testdata/mxfp4/packed")
	values, err := OpenTensors(vfs.OS, "testdata/mxfp4/values.safetensors")
	if err != nil {
		t.Fatal(err)
	}
	defer values.Close()
	stacks, _ := f.Config().Stacks()
	if len(stacks) != 2 || !f.Packed() {
		t.Fatalf("%d stacks, packed: %v", len(stacks), f.Packed())
	}
	for _, stack := range stacks {
		for e, matrices := range stack.Experts {
			x, n := matrices[0], matrices[0].Elements()
			transposed, want := make([]float32, n), make([]float32, n)
			if err := values.ReadRange(stack.Name, config.Tensor{}, int64(e)*n, transposed); err != nil {
				t.Fatal(err)
			}
			for i := range want {
				want[i] = transposed[i%x.Cols*x.Rows+i/x.Cols]
			}
			for _, r := range [][2]int64{{0, n}, {37, 38}, {31, 131}} {
				got := make([]float32, r[1]-r[0])
				if err := f.ReadRange(x.Name, r[0], got); err != nil || !slices.Equal(got, want[r[0]:r[1]]) {
					t.Errorf("%s: elements %v are not those of transformers: %v", x.Name, r, err)
				}
			}
		}
	}
}

func TestMXFP4ScalesThatDoNotFitAreRefusedInOneLine(t *testing.T) {
	t.Parallel()
	const scales, matrix = "model.layers.0.mlp.experts.down_proj_scales", "model.layers.0.mlp.experts.1.down_proj.weight"
	for _, c := range []struct{ file, from, to, want string }{
		{"model.safetensors", `"shape":[2,64,1],`, `"shape":[2,32,2],`, "are [2 32 2] of U8 and do not fit their blocks, which need [2 64 1]"},
		{"model.safetensors", `down_proj_scales":{"dtype":"U8"`, `down_proj_scales":{"dtype":"I8"`, "of I8 and do not fit"},
		{"model.safetensors", `down_proj_scales`, `down_proj_scalez`, "one is missing"},
		{"config.json", `"intermediate_size": 32`, `"intermediate_size": 64`, "config.json asks for 2 matrices of 128 × 64"},
	} {
		fsys := folderIn(t, "mxfp4/packed")
		edit(t, fsys, c.file, c.from, c.to)
		if _, err := OpenFS(fsys, "/m"); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: %v", c.to, err)
		}
	}
	for scale, want := range map[byte]string{255: "stands for no number", 254: "Inf; the weights are damaged"} {
		fsys := folderIn(t, "mxfp4/packed")
		file, err := OpenTensors(fsys, "/m/model.safetensors")
		if err != nil {
			t.Fatal(err)
		}
		raw := bytes.Clone(get(t, fsys, "model.safetensors"))
		raw[file.tensors[scales].end-1] = scale
		file.Close()
		put(t, fsys, "model.safetensors", raw)
		f, err := OpenFS(fsys, "/m")
		if err != nil {
			t.Fatal(err)
		}
		if err := f.ReadTensor(matrix, make([]float32, 64*32)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("scale %d: %v", scale, err)
		}
		f.Close()
	}
}
