package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/mlflow"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/weights"
	"github.com/skein-ml/skein/registry"
	"github.com/skein-ml/skein/registry/folder"
	"github.com/skein-ml/skein/worker/inference"
	"github.com/skein-ml/skein/worker/publish"
)

// addConfig is skein models add.
type addConfig struct {
	modelFlags
	scoring scoringFlags
	version registry.Version
	job     string
}

func newModelsAdd(std streams, eng engine) *cobra.Command {
	var cfg addConfig
	c := &cobra.Command{
		Use:   "add NAME [FOLDER]",
		Short: "Add a job's result, or a folder, as a model's next version",
		Long: `Add a version to a model, which is made if it is new. FOLDER is a Hugging Face folder, an
adapter or a GGUF file; with --job it may be left out, and is then the job's export.
Nothing is copied: the path must lead to the same files on every worker, and these must
not change. The registry records their hashes, and the job with the hash of its data.

--eval scores the version on this machine, for the gate of skein promote.`,
		Example: `  skein models add pronounce --job pronounce-7f3a --eval heldout.jsonl --answers 20
  skein models add pronounce ./SmolLM2-135M-Instruct --note "the base model"`,
		Args: func(c *cobra.Command, got []string) error {
			if len(got) == 1 && cfg.job != "" {
				return nil
			}
			return args("NAME", "FOLDER")(c, got)
		},
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 2 {
				cfg.version.Path = args[1]
			}
			return runModelsAdd(c.Context(), std, eng, cfg, args[0])
		},
	}
	cfg.add(c)
	cfg.scoring.add(c)
	f := c.Flags()
	f.StringVar(&cfg.job, "job", "", "the job that trained it, or its checkpoint store; default: the one in ./checkpoints that exported FOLDER")
	f.StringArrayVar(&cfg.scoring.Data, "eval", nil, "held-out data to evaluate it on; may be repeated")
	f.StringVar(&cfg.version.Base, "base", "", "the model that an adapter is over; the one that it names if left out")
	f.StringVar(&cfg.version.Note, "note", "", "what is new in this version")
	f.StringVar(&cfg.version.MLflow, "mlflow", "", "URL of an MLflow server whose registry is fed, or environment; default: the job's output.mlflow")
	return c
}

func runModelsAdd(ctx context.Context, std streams, eng engine, cfg addConfig, name string) error {
	v := &cfg.version
	if err := cmp.Or(registry.CheckName(name), registry.CheckText(v.Note), oneOf("output", cfg.output, outputText, outputJSON), cfg.scoring.complete()); err != nil {
		return usageError{err}
	}
	if _, err := mlflow.Address(v.MLflow); err != nil && v.MLflow != "" && v.MLflow != jobspec.Environment {
		return usageError{fmt.Errorf("--mlflow %w", err)}
	}
	return cfg.cluster.with(ctx, std, func(ctx context.Context, c *client.Client) (err error) {
		if _, err := c.Models(ctx); err != nil { // before minutes of hashing and answering
			return err
		}
		if err := cfg.describe(ctx, std); err != nil {
			return err
		}
		if len(cfg.scoring.Data) > 0 {
			if v.Evaluations, err = cfg.scoring.evaluate(ctx, std, eng, v); err != nil {
				return err
			}
		}
		number, err := c.AddVersion(ctx, name, *v)
		if err != nil {
			return err
		}
		m, err := c.Model(ctx, name, number)
		if err != nil {
			return err
		}
		tellMLflow(ctx, std, c, name)
		return std.report(cfg.output, m.Version(number), describeVersion(m, m.Version(number))+cfg.cluster.advice("`skein promote "+m.Title(number)+"` puts it into use\n"))
	})
}

// absolutePath is a path that means the same in every working folder.
func absolutePath(path string) (string, error) {
	if vfs.Scheme(path) != "" {
		return path, nil
	}
	return filepath.Abs(path)
}

// describe completes the version from its files and its job's store.
func (c *addConfig) describe(ctx context.Context, std streams) (err error) {
	v := &c.version
	var origin *inference.Origin
	if c.job != "" {
		store, err := findStore(ctx, std, c.cluster, c.job)
		if err != nil {
			return err
		}
		if origin, err = inference.OriginIn(vfs.OS, store); err != nil {
			return fmt.Errorf("--job %s: %w", c.job, whichStore(err))
		}
		if !origin.Lineage.Ended(origin.Spec.Job.Train.Steps) && v.Path == "" {
			return fmt.Errorf("job %s has not ended; wait for it, or export a step with `skein export` and add that folder", c.job)
		}
		v.Path = cmp.Or(v.Path, origin.Job.Path(origin.Job.Output.Export))
	}
	if v.Path, err = absolutePath(v.Path); err != nil {
		return err
	}
	w, err := weights.OpenOver(v.Path, v.Base)
	if err != nil {
		return err
	}
	defer w.Close()
	if a, ok := w.(*weights.Adapted); ok {
		if v.Base, err = absolutePath(a.Path); err != nil {
			return err
		}
	}
	if origin == nil {
		origin, _ = inference.FindOrigin(vfs.OS, v.Path) // a version may have no job
	} else if !origin.Made(vfs.OS, w) {
		return fmt.Errorf("%s does not hold step %d of job %s; leave out --job, or name the job that trained it", v.Path, origin.ExportedStep(), c.job)
	}
	if origin != nil {
		v.MLflow = cmp.Or(v.MLflow, origin.Job.Output.MLflow)
		if v.Training, err = trainingOf(origin); err != nil {
			return err
		}
	}
	v.Files, err = folder.List(ctx, vfs.OS, v.Path)
	v.Hash, v.By = folder.Sum(v.Files), userName()
	return err
}

// trainingOf is the record of a job's exported step.
func trainingOf(o *inference.Origin) (_ *registry.Training, err error) {
	l, step := o.Lineage, o.ExportedStep()
	i := slices.IndexFunc(l.Chain, func(link checkpoint.Link) bool { return link.Step == step })
	if i < 0 {
		return nil, fmt.Errorf("%s has not published step %d; wait until the job has ended", o.Store, step)
	}
	t := &registry.Training{Job: l.Job, Program: l.Program, Model: l.Model, ModelHash: o.Spec.ModelHash, DataHash: l.DataHash.String(),
		Step: step, Weights: l.Chain[i].Weights.String(), Chain: l.Chain[i].Chain.String(), Spec: string(o.Spec.Canonical())}
	for _, r := range l.Results {
		if loss := float64(r.Value); r.Step == step && r.Name == publish.LossName && !math.IsNaN(loss) && !math.IsInf(loss, 0) {
			t.Loss = &loss
		}
	}
	if t.Store, err = absolutePath(o.Store); err == nil {
		t.Folder, err = absolutePath(o.Job.Dir())
	}
	return t, err
}

// scoringFlags say how a version is evaluated.
type scoringFlags struct {
	evalConfig
	metrics []string
}

func (s *scoringFlags) add(c *cobra.Command) {
	f := c.Flags()
	f.StringArrayVar(&s.metrics, "metric", nil, "metrics of the answers, as in skein eval; left out: one that fits them")
	f.IntVar(&s.ExactMatch, "answers", answersScored, "questions of the data")
	f.IntVar(&s.MaxNewTokens, "max-new-tokens", 64, "longest answer")
	f.IntVar(&s.SequenceLength, "sequence-length", 0, "tokens of a question with its answer; 0 is 512, or what the model takes")
	cacheFlag(c, &s.Cache)
}

func (s *scoringFlags) complete() (err error) {
	if s.ExactMatch < 1 || s.ExactMatch > registry.QuestionsMax {
		return fmt.Errorf("--answers is %d; give 1 to %d", s.ExactMatch, registry.QuestionsMax)
	}
	s.Precision, s.NumericClass, s.Limit = jobspec.PrecisionBF16, jobspec.Auto, 1 // the loss is not recorded
	if s.Metrics, err = findMetrics(s.metrics); err != nil {
		return fmt.Errorf("--metric: %w", err)
	}
	for _, m := range s.Metrics {
		if m.Count == nil || m.For != nil || m.Open {
			return fmt.Errorf("--metric: %s gives no single answer a score, which the gate compares; choose one such as chrf", m.Name)
		}
	}
	switch {
	case s.MaxNewTokens < 1:
		return fmt.Errorf("--max-new-tokens is %d; it must be at least 1", s.MaxNewTokens)
	case s.SequenceLength != 0 && s.SequenceLength < 8:
		return fmt.Errorf("--sequence-length is %d; it must be at least 8", s.SequenceLength)
	}
	return nil
}

// evaluate has a version answer greedily, and scores each answer.
func (s *scoringFlags) evaluate(ctx context.Context, std streams, eng engine, v *registry.Version) (list []registry.Evaluation, err error) {
	var wanted, answers, names []string
	questions := sha256.New()
	fmt.Fprintln(questions, s.MaxNewTokens)
	cfg := s.evalConfig
	cfg.Model, cfg.Base, cfg.Metrics = v.Path, v.Base, nil
	cfg.Answered = func(q inference.Question, answer string) {
		fmt.Fprintf(questions, "%q %q\n", q.Text, q.Want)
		wanted, answers = append(wanted, q.Want), append(answers, answer)
	}
	progress := std.progress("evaluating the model")
	defer progress.Close()
	err = eng.Eval(ctx, cfg, func(e console.Event) {
		if _, result := e.(console.Evaluated); !result {
			progress.Emit(e)
		}
	})
	if err == nil && len(answers) == 0 {
		err = errors.New("the data has no questions with an answer, so there is nothing to score")
	}
	if err != nil {
		return nil, err
	}
	for _, path := range s.Data {
		names = append(names, filepath.Base(path))
	}
	metrics := s.Metrics
	if len(metrics) == 0 {
		metrics = []metric.Metric{metric.Fitting(wanted)}
	}
	for _, m := range metrics {
		if m.Unfit != nil && m.Unfit(wanted) != "" {
			return nil, fmt.Errorf("metric %s: %s", m.Name, m.Unfit(wanted))
		}
		scores := make([]float64, len(answers))
		for i, answer := range answers {
			scores[i] = m.Score(m.Count(answer, wanted[i:i+1]))
		}
		list = append(list, registry.NewEvaluation(m.Name, strings.Join(names, ", "), hex.EncodeToString(questions.Sum(nil)), scores))
	}
	return list, nil
}

func newModelsEval(std streams, eng engine) *cobra.Command {
	var f modelFlags
	var scoring scoringFlags
	c := &cobra.Command{
		Use:   "eval NAME@N DATA…",
		Short: "Evaluate a version, for the gate",
		Long: `Have a version answer held-out questions on this machine, and record each answer's score.
skein promote compares two versions on the evaluations that both have: the same
questions, metric and --max-new-tokens.`,
		Example: `  skein models eval pronounce@2 heldout.jsonl --answers 20`,
		Args:    args("NAME@N", "DATA…"),
		RunE: func(c *cobra.Command, args []string) error {
			scoring.Data = args[1:]
			if err := scoring.complete(); err != nil {
				return usageError{err}
			}
			return f.with(c.Context(), std, args[0], true, func(ctx context.Context, c *client.Client, m *registry.Model, v *registry.Version) error {
				if err := folder.Check(ctx, vfs.OS, v.Path, v.Files); err != nil {
					return err
				}
				list, err := scoring.evaluate(ctx, std, eng, v)
				if err != nil {
					return err
				}
				var text strings.Builder
				for _, e := range list {
					if err := c.Evaluate(ctx, m.Name, v.Number, e); err != nil {
						return err
					}
					fmt.Fprintf(&text, "%s  %s\n", m.Title(v.Number), e)
				}
				return std.report(f.output, list, text.String())
			})
		},
	}
	f.add(c)
	scoring.add(c)
	return c
}
