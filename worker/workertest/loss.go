package workertest

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// WithLoss makes the job one of twelve steps with a train.loss of some kind, on rows for it. Good answers are "yes" and bad
// ones "no". More has further keys of the loss, each behind a comma.
func (j Job) WithLoss(t testing.TB, kind, more string) {
	t.Helper()
	for name, n := range map[string]int{"train.jsonl": 96, "heldout.jsonl": 6} {
		var b strings.Builder
		rng := rand.New(rand.NewPCG(uint64(n), 6))
		for i := range n {
			switch question := fmt.Sprint(rng.IntN(1000)); kind {
			case "kto":
				fmt.Fprintf(&b, `{"question":%q,"answer":%q,"label":%t}`+"\n", question, []string{"yes", "no"}[i%2], i%2 == 0)
			case "grpo", "distill":
				fmt.Fprintf(&b, `{"question":%q,"answer":"yes","row":%d}`+"\n", question, i)
			default:
				fmt.Fprintf(&b, `{"question":%q,"chosen":"yes","rejected":"no"}`+"\n", question)
			}
		}
		j.Write(t, name, b.String())
	}
	j.Edit(t, "job.yaml", "  seed: 7\n", fmt.Sprintf("  seed: 7\n  loss: {kind: %s%s}\n", kind, more))
	j.Edit(t, "job.yaml", "sequenceLength: 48", "sequenceLength: 64")
	j.Edit(t, "job.yaml", "steps: 30", "steps: 12")
	j.Edit(t, "job.yaml", "eval: {every: 10 steps, exactMatch: 4, maxNewTokens: 12}", "eval: {every: 6 steps}")
}
