//go:build cuda

package cuda_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skein-ml/skein/device/cuda"
	"github.com/skein-ml/skein/device/cuda/emulated"
)

// guards are the tests that have to fail if a barrier of a kernel file is taken away.
var guards = map[string]string{
	"norm.cu":     `Operations/(RMS|Layer)NormGrad/f32/(65|20|40)x`,
	"update.cu":   `Operations/SqNorm/4097`,
	"tokens.cu":   `Operations/HeadLoss/(f32|bf16)/\{(40|600)`,
	"columns.cu":  `Operations/(RowLengths|ScaleColumnsGrad)/f32/(40|60|65)x`,
	"wide.cu":     `Operations/Linear(DW)?/bf16/(130|1100)x`,
	"product.cu":  `Operations/Linear(DW)?/(f32|bf16)/(65|150)x`,
	"attention.h": `(Operations|Values)/(AttentionGrad|Attention|bf16)/(f32|bf16|Spread)/([249]|Attention)`,
}

// barriers finds the barriers in a kernel file.
var barriers = regexp.MustCompile(`__sync(threads|warp)\(\);|__syncthreads_or\(`)

// SKEIN_MUTANTS=all tries every barrier, which takes some minutes. Without it, there are a few.
func TestEveryBarrierIsMissed(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIPPED: -short")
	}
	built := t.TempDir() // objects of the kernels as they are, and of each mutant
	if _, err := emulated.Build("kernels", filepath.Join("emulated", "driver"), built); errors.Is(err, emulated.ErrNoCompiler) {
		t.Skipf("SKIPPED: %v", err)
	} else if err != nil {
		t.Fatal(err)
	}
	all := os.Getenv("SKEIN_MUTANTS") == "all"
	for file, guard := range guards {
		source, err := os.ReadFile(filepath.Join("kernels", file))
		if err != nil {
			t.Fatal(err)
		}
		for i, at := range barriers.FindAllIndex(source, -1) {
			if !all && (i > 0 || file == "attention.h" || file == "tokens.cu") {
				continue
			}
			t.Run(fmt.Sprintf("%s %d", file, i+1), func(t *testing.T) {
				without := ""
				if strings.HasSuffix(string(source[at[0]:at[1]]), "(") {
					without = "("
				}
				mutant := string(source[:at[0]]) + without + string(source[at[1]:])
				if missed(t, built, file, mutant, guard, i) {
					t.Errorf("no test misses the barrier in line %d", 1+strings.Count(string(source[:at[0]]), "\n"))
				}
			})
		}
	}
}

// missed tells whether all tests of guard pass on the kernels with another content of one file. Objects of the other
// files are taken from the folder built.
func missed(t *testing.T, built, file, content, guard string, seed int) bool {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("kernels")); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, file), []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
	library, err := emulated.Build(dir, filepath.Join("emulated", "driver"), built)
	if err != nil {
		t.Fatal(err)
	}
	for run := range 3 { // warps run in another order each time
		cmd := exec.Command(os.Args[0], "-test.run", "^TestTheGPUConforms$/"+guard, "-test.timeout", "5m")
		cmd.Env = append(os.Environ(), cuda.DriverVariable+"="+library, fmt.Sprintf("LANES=%d", 10*seed+run+1))
		out, err := cmd.CombinedOutput()
		if strings.Contains(string(out), "no tests to run") {
			t.Fatalf("%s fits no test", guard)
		}
		if err != nil {
			return false
		}
	}
	return true
}
