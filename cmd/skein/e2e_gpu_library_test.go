//go:build cuda

package main

import (
	"os"
	"strings"
	"testing"

	"github.com/skein-ml/skein/device/cuda"
	"github.com/skein-ml/skein/internal/short"
)

// The bits of cuBLASLt are those of its version. Machines that have no version in common work together with own kernels, and
// a job goes on with the kernels with which it was begun.
func TestGPUsWithOtherLibrariesWorkTogether(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIPPED: -short")
	}
	job := gpuJob(t, "llama")
	if os.Getenv(cuda.LibraryVariable) != cuda.LibraryNone {
		t.Skip("SKIPPED: this needs the emulated driver")
	}
	begun := job.Copy(t)
	p := start(t, begun, "train", "-f", "job.yaml", "-o", "json")
	p.out.waitFor(t, `"event":"step","step":3,`)
	if err := p.cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	p.wait(t)
	withLibrary(t)
	own := last(events(t, mustRun(t, begun, "train", "-f", "job.yaml", "-o", "json")), "done").WeightsHash
	if hash, _ := alone(t, job, "train.numericClass=cuda-sm90"); hash != own {
		t.Errorf("a job that was begun with own kernels ends on %s, undisturbed on %s", own, hash)
	}
	if hash, _ := alone(t, job); hash == own {
		t.Error("cuBLASLt has the bits of own kernels, so this test shows nothing")
	}

	r := newRig(t, job, 1, 0)
	for name, version := range map[string]string{"w1": "130100", "w2": "130401"} {
		t.Setenv("EMU_LT_VERSION", version)
		r.worker(name)
	}
	r.joined(2)
	if nodes := r.must("nodes"); !strings.Contains(nodes, "cuda-sm90x2-lt13.1 r3, cuda-sm90 r3") || !strings.Contains(nodes, "cuda-sm90x2-lt13.4.1 r3") {
		t.Errorf("the workers are\n%s", nodes)
	}
	id := r.submit("cluster.workers.min=2")
	if hash := r.wait(id); hash != own {
		t.Errorf("on two workers the job ends on %s, alone with own kernels on %s", hash, own)
	}
}

func TestTheDoctorSaysWhatMultipliesOnTheGPU(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIPPED: -short")
	}
	job := gpuJob(t, "llama")
	if os.Getenv(cuda.LibraryVariable) != cuda.LibraryNone {
		t.Skip("SKIPPED: this needs the emulated driver")
	}
	says := func(want ...string) {
		t.Helper()
		text := mustRun(t, job, "doctor")
		for _, w := range want {
			if !strings.Contains(text, w) {
				t.Errorf("the doctor does not say %q:\n%s", w, text)
			}
		}
	}
	says("own kernels", "cuda-sm90 r3,")
	withLibrary(t)
	says("cuBLASLt 13.1 from "+os.Getenv(cuda.DriverVariable), "cuda-sm90x2-lt13.1 r3 or cuda-sm90 r3")
	t.Setenv("EMU_LT_STATUS", "15")
	says("cannot use this GPU (cuBLASLt: CUBLAS_STATUS_NOT_SUPPORTED)")
	t.Setenv(cuda.LibraryVariable, job.Path("libcublasLt.so.13"))
	says("own kernels compute the products, because SKEIN_CUBLASLT names no library that can be opened")
}

// cuBLASLt sums a weight's gradient over whole sequences, if they are long enough for it.
func TestLongSequencesOnTheGPUHaveTheBitsOfAnyMicroBatch(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIPPED: -short")
	}
	job := gpuJob(t, "llama")
	withLibrary(t)
	job.Edit(t, "model/config.json", `"max_position_embeddings": 64`, `"max_position_embeddings": 512`)
	set := []string{"data.sequenceLength=512", "train.steps=2", "train.schedule.warmupSteps=0", "train.globalBatch=4", "cluster.worldSize=1", "cluster.protect=checkpoint"}
	var first string
	for _, more := range [][]string{{"train.microBatch=1"}, {"train.microBatch=4", "train.activationCheckpointing=full"}} {
		hash, _ := alone(t, job, append(set, more...)...)
		if first == "" {
			first = hash
		}
		if hash != first {
			t.Errorf("%v: the job ends on %s, with single sequences on %s", more, hash, first)
		}
	}
}

// With train.gradientGroup cuBLASLt sums over several sequences at once, also over short ones.
func TestAGradientGroupHasTheBitsOfAnyMicroBatchThatHoldsIt(t *testing.T) {
	short.Skip(t)
	job := gpuJob(t, "llama")
	withLibrary(t)
	job.Edit(t, "model/config.json", `"max_position_embeddings": 64`, `"max_position_embeddings": 256`)
	run := func(more ...string) string {
		set := []string{"data.sequenceLength=256", "train.steps=1", "train.schedule.warmupSteps=0", "train.globalBatch=4", "cluster.worldSize=1", "cluster.protect=checkpoint"}
		hash, _ := alone(t, job, append(set, more...)...)
		return hash
	}
	want := run("train.gradientGroup=2", "train.microBatch=2")
	if got := run("train.gradientGroup=2", "train.microBatch=4"); got != want {
		t.Errorf("two groups in a micro-batch end on %s, one on %s", got, want)
	}
	if run() == want {
		t.Error("single sequences have the bits of groups, so this test shows nothing")
	}
}
