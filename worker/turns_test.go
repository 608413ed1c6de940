package worker

import (
	"strings"
	"testing"

	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/trainer"
)

// TestAdaptersThatFailAtOnceAreTriedOnce has adapters fail while others still begin.
func TestAdaptersThatFailAtOnceAreTriedOnce(t *testing.T) {
	t.Parallel()
	for range 100 {
		var left []*localRun
		for range 257 {
			left = append(left, &localRun{run: run{ResolvedJob: &admit.ResolvedJob{Spec: new(jobspec.Resolved)}}, name: "one"}) // no trainer can be made of it
		}
		_, errs := trainOver(t.Context(), &trainer.Base{}, left, 256)
		err := new(together).failure(left, errs)
		if err == nil || strings.Count(err.Error()+"\n", "one: ") != len(left) {
			t.Fatalf("%d adapters have failed: %v", len(left), err)
		}
	}
}
