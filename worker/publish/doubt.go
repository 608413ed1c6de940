package publish

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/internal/curve"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
)

// Doubt says why the weights of a step may be worse than their held-out loss tells; "" if nothing speaks for that.
func (s *Store) Doubt(step int64) string {
	return doubt(s.state.History, s.Measured(), &s.adm.Spec.Job, step)
}

// DoubtIn is Doubt for the job of a store, by its lineage. Without one it is "".
func DoubtIn(fsys vfs.FS, dir string, step int64) string {
	l, err := checkpoint.ReadLineage(fsys, filepath.Join(dir, checkpoint.LineageName))
	if err != nil {
		return ""
	}
	spec, err := jobspec.ParseResolved(l.Spec)
	if err != nil {
		return ""
	}
	return doubt(l.Steps, MeasuredOf(l.Results), &spec.Job, step)
}

func doubt(steps []checkpoint.StepRecord, points []Measured, job *jobspec.Job, step int64) string {
	var says []string
	c := new(curve.Climb)
	if !job.Train.Loss.Samples() { // the loss of sampled answers goes up and down with their prompts
		climb(c, steps)
	}
	if c.Step > 0 && step < c.Step {
		says = append(says, fmt.Sprintf("the training diverged after these weights: %v", c))
	} else if c.Step > 0 {
		says = append(says, fmt.Sprintf("the training diverged: %v; much of what the model knew is likely lost, and a learning rate lower than %g is the first thing to try",
			c, job.Train.Optimizer.LearningRate))
	}
	for _, p := range points {
		if first := points[0]; p.Step == step && curve.FewerRight(float64(first.Exact), float64(p.Exact)) && first.Asked == p.Asked {
			says = append(says, fmt.Sprintf("the answers became worse: %d of %d are right, and %d were before", p.Exact, p.Asked, first.Exact))
		}
	}
	return strings.Join(says, "; ")
}

// Climb adds the training losses since the last look.
func (s *Store) Climb(c *curve.Climb) { climb(c, s.state.History) }

func climb(c *curve.Climb, steps []checkpoint.StepRecord) {
	for _, r := range stepsSince(steps, c.Last) {
		if !r.Skipped {
			c.Add(r.Step, float64(r.Loss))
		}
	}
}
