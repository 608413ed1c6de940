package advise

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/inference"
)

const (
	trialEpochs = 3
	// shareRowsMin is the fewest rows that an adapter is tried on.
	shareRowsMin = 6
	// smallModel is the most parameters of a model whose weights are all tried: its checkpoint takes 12 bytes for each.
	smallModel = 400_000_000
)

// shares are the rows of the trials, doubling up to the given number.
func shares(rows int) []int {
	list := []int{rows}
	for n := rows / 2; n >= shareRowsMin && len(list) < 4; n /= 2 {
		list = append(list, n)
	}
	slices.Reverse(list)
	return list
}

// tryTuning trains an adapter on each share of the rows, and all weights on the largest.
func (s *study) tryTuning(ctx context.Context) error {
	rows := len(s.tokens)
	for _, n := range shares(rows) {
		if err := s.tune(ctx, Trial{Way: WayAdapter, Name: "adapter on " + rowsText(n), Rows: n}); err != nil {
			return err
		}
	}
	if !s.AllWeights || s.shape.Params() > smallModel {
		return nil
	}
	err := s.tune(ctx, Trial{Way: WayAllWeights, Name: "all weights on " + rowsText(rows), Rows: rows})
	if admit.IsTooBig(err) {
		s.note("all weights were not tried, because they do not fit into this machine's memory")
		return nil
	}
	return err
}

// tune trains a trial, and examines it.
func (s *study) tune(ctx context.Context, t Trial) (err error) {
	dir := filepath.Join(s.dir, "trial")
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	var rows bytes.Buffer
	for _, e := range s.train[:t.Rows] {
		rows.Write(e.JSON())
		rows.WriteByte('\n')
	}
	if err := os.WriteFile(filepath.Join(dir, "rows.jsonl"), rows.Bytes(), 0o600); err != nil {
		return err
	}
	job, err := s.job(t.Way, 1)
	if err != nil {
		return err
	}
	job = job.In(dir)
	if err := s.fitModel(ctx, t, job); err != nil {
		return err
	}
	env := s.env
	env.Emit = nil
	m, err := inference.Load(ctx, env, job.Path(job.Output.Export), "", s.context, s.Precision)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.Close()) }()
	return s.examine(ctx, m.Model, t, nil)
}

// job is that of a trial, with the learning rate that `skein init` would choose. Its steps are small, so that a few rows give several.
func (s *study) job(way Way, batch int) (*jobspec.Job, error) {
	method, own := jobspec.MethodLoRA, s.Settings
	if way == WayAllWeights {
		method = jobspec.MethodFull
		own = slices.DeleteFunc(slices.Clone(own), OfAdapters)
	}
	precision := jobspec.PrecisionFP32
	if s.Precision == device.BF16 {
		precision = jobspec.PrecisionBF16
	}
	text := fmt.Sprintf(`name: trial
method: %s
model: {base: %s}
data: {train: rows.jsonl, sequenceLength: %d}
train: {epochs: %d, globalBatch: %d, precision: %s, optimizer: {learningRate: %s}, schedule: {kind: cosine, warmupRatio: 0.05, floor: 0.1}}
cluster: {worldSize: 1}
checkpoint: {keep: 1, store: ./checkpoints}
output: {export: ./tuned}
`, method, jobspec.Quoted(s.Model), min(max(256, (s.longest+63)/64*64), s.context), trialEpochs, batch, precision, jobspec.UsualRate(s.shape.Params(), method))
	return jobspec.Read("the trial's job", strings.NewReader(text), own...)
}

// OfAdapters tells whether a setting of the user's is for the adapters alone, and not for all weights.
func OfAdapters(setting string) bool {
	return slices.ContainsFunc([]string{"adapter", "model.quantize", "train.optimizer.learningRate"}, func(key string) bool { return strings.HasPrefix(strings.TrimSpace(setting), key) })
}

// fitModel runs a trial's job, and notes its speed.
func (s *study) fitModel(ctx context.Context, t Trial, job *jobspec.Job) error {
	done, end := s.env.Working("training: " + t.Name)
	defer end()
	var mu sync.Mutex
	var tokens, seconds float64
	env := s.env
	env.CacheDir, env.OpenProcessor = job.Path("data"), nil // nobody reads how far a trial's weights have moved
	env.Emit = func(e console.Event) {
		mu.Lock()
		defer mu.Unlock()
		switch e := e.(type) {
		case console.Prepared:
			if t.Way == WayAdapter {
				s.trained = e.Trained
			}
		case console.Step:
			tokens, seconds = tokens+float64(e.Tokens), seconds+e.Seconds
			done(e.Step, e.Steps)
		}
	}
	if _, err := worker.Train(ctx, env, job); ctx.Err() != nil {
		return ctx.Err() // a trial does not go on, whatever its job says
	} else if err != nil {
		return fmt.Errorf("%s: %w", t.Name, err)
	}
	if seconds > 0 {
		s.rates[t.Way] = tokens / seconds
	}
	return nil
}

func rowsText(n int) string {
	if n == 1 {
		return "1 row"
	}
	return console.Count(int64(n)) + " rows"
}
