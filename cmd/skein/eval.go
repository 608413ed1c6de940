package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker/inference"
)

func newEval(std streams, eng engine) *cobra.Command {
	var cfg evalConfig
	var output, precision string
	var metrics, settings []string
	var fix correctionFlags
	c := &cobra.Command{
		Use:   "eval MODEL DATA…",
		Short: "Evaluate a model on held-out data",
		Long:  evalHelp(),
		Example: `  skein eval ./pronounce heldout.jsonl
  skein eval ./pronounce heldout.jsonl --exact-match 32 --show 3 -o json
  skein eval ./pronounce heldout.jsonl --metric chrf,f1 --answers 20
  skein eval ./pronounce heldout.jsonl --answers 20 --review
  skein eval ./pronounce heldout.csv --set data.columns.question=Frage --set data.columns.answer=Antwort
  skein eval ./pronounce --task capitals.yaml`,
		Args: func(c *cobra.Command, got []string) error {
			if len(got) == 1 && len(cfg.Tasks) > 0 { // a task may name its data
				return nil
			}
			return args("MODEL", "DATA…")(c, got)
		},
		RunE: func(c *cobra.Command, args []string) error {
			cfg.Model, cfg.Data, cfg.Precision = args[0], args[1:], jobspec.Precision(precision)
			var err error
			if cfg.Rows, err = rowsOf(settings); err != nil {
				return err
			}
			if len(settings) > 0 && len(cfg.Tasks) > 0 {
				return usageError{errors.New("a task says how its rows are read: leave out --set, or --task")}
			}
			if cfg.Metrics, err = findMetrics(metrics); err != nil {
				return usageError{fmt.Errorf("--metric: %w", err)}
			}
			if err := fix.complete(&cfg); err != nil {
				return err
			}
			if len(cfg.Metrics) > 0 && cfg.Answers == 0 {
				cfg.Answers = max(cfg.ExactMatch, answersScored)
			}
			var wrong inference.Mistakes
			if fix.wanted() {
				cfg.Mistakes = func(m inference.Mistakes) { wrong = m }
			}
			if err := runEval(c.Context(), std, eng, cfg, output); err != nil || !fix.wanted() {
				return err
			}
			return fix.correct(c.Context(), std, wrong, output)
		},
	}
	f := c.Flags()
	rowsFlag(c, &settings)
	baseFlag(c, &cfg.Base)
	f.IntVar(&cfg.SequenceLength, "sequence-length", 0, "tokens in one sequence; 0 is 512, or what the model takes")
	f.IntVar(&cfg.ExactMatch, "exact-match", 0, "examples to answer and compare")
	f.StringArrayVar(&metrics, "metric", nil, "metrics of the answers, as chrf,f1; may be repeated")
	f.IntVar(&cfg.Answers, "answers", 0, "examples to answer for --metric; 0 is 100, and with --task all")
	f.StringArrayVar(&cfg.Tasks, "task", nil, "a task file of lm-eval; may be repeated")
	f.StringVar(&cfg.By, "by", "", "also score each group of a column such as kind, or each file; --answers is then per group")
	f.StringVar(&cfg.Save, "save", "", "a CSV file for the answers with their scores; an existing one is replaced")
	f.IntVar(&cfg.Show, "show", 0, "how many of the answers to print")
	f.IntVar(&cfg.MaxNewTokens, "max-new-tokens", 64, "longest answer")
	f.IntVar(&cfg.Limit, "limit", 0, "stop after this many target tokens; 0 measures all")
	fix.add(c)
	weightsFlag(c, &cfg.Weights)
	computeFlags(c, &precision, &cfg.NumericClass, &cfg.Threads)
	outputFlag(c, &output)
	cacheFlag(c, &cfg.Cache)
	c.AddCommand(newCompare(std, eng), newJudgePage(std, eng))
	return c
}

func evalHelp() string {
	return `Print the mean loss on data files, with the same template, packing and loss mask as in
training. --exact-match also answers that many examples greedily. --metric scores
answers from 0 to 100, with a confidence interval:

` + metricHelp() + `

Wrong answers are counted by kind. --review or --page opens them for correction, and
writes the corrected rows as data for the next training.

Scores match sacrebleu, rouge-score and SQuAD. MODEL is a Hugging Face folder, a GGUF
file, OWNER/NAME on the hub, or an adapter. DATA may be a data set (a folder, or
hub:OWNER/NAME), whose validation or test split is used.

--task runs a task file of lm-eval on DATA, or on the files that the task names.`
}

// answersScored is how many examples are answered for metrics, if the user names no number.
const answersScored = 100

// metricHelp lists the metrics for people.
func metricHelp() string {
	var b strings.Builder
	for _, m := range metric.All() {
		fmt.Fprintf(&b, "  %-12s %s\n", m.Name, m.Is)
	}
	b.WriteString(`  regex=PATTERN answers that match the pattern
  schema=FILE  answers that are JSON as a JSON Schema says, and which rules they break
  words=RANGE, characters=RANGE  answers of a length, as 3, 10..50 or ..280
These use likelihoods, and generate nothing:
`)
	for _, m := range metric.Likelihoods() {
		fmt.Fprintf(&b, "  %-12s %s\n", m.Name, m.Is)
	}
	return strings.TrimSuffix(b.String(), "\n")
}

// findMetrics finds the metrics of a flag. A pattern may have commas.
func findMetrics(values []string) ([]metric.Metric, error) {
	var list []metric.Metric
	for _, v := range values {
		if path, ok := strings.CutPrefix(v, "schema="); ok {
			m, err := schemaMetric(v, path)
			if err != nil {
				return nil, err
			}
			list = append(list, m)
			continue
		}
		names := []string{v}
		if !strings.HasPrefix(v, "regex=") {
			names = strings.Split(v, ",")
		}
		for _, name := range names {
			m, err := metric.Find(strings.TrimSpace(name))
			if err != nil {
				return nil, err
			}
			list = append(list, m)
		}
	}
	return list, nil
}

// schemaBytesMax is the most that is read of a schema.
const schemaBytesMax = 4 << 20

// schemaMetric is the metric of a JSON Schema in a file.
func schemaMetric(name, path string) (metric.Metric, error) {
	text, err := vfs.ReadFile(vfs.OS, path, schemaBytesMax)
	if err != nil {
		return metric.Metric{}, err
	}
	m, err := metric.Schema(name, text)
	if err != nil {
		return m, fmt.Errorf("%s: %w", path, err)
	}
	return m, nil
}

func (c evalConfig) validate() error {
	switch {
	case c.SequenceLength != 0 && c.SequenceLength < 8:
		return usageError{fmt.Errorf("--sequence-length is %d; it must be at least 8", c.SequenceLength)}
	case c.ExactMatch < 0 || c.Answers < 0 || c.Show < 0 || c.Limit < 0:
		return usageError{fmt.Errorf("--exact-match, --answers, --show and --limit must not be negative")}
	case len(c.Tasks) > 0 && len(c.Metrics) > 0:
		return usageError{fmt.Errorf("a task has metrics of its own: leave out --metric, or --task")}
	case c.Save != "" && c.ExactMatch == 0 && !slices.ContainsFunc(c.Metrics, func(m metric.Metric) bool { return m.Count != nil || m.For != nil }):
		return usageError{fmt.Errorf("--save keeps the answers that --metric scores, and none is written; name a metric that needs answers, as --metric chrf")}
	case len(c.Tasks) > 0 && (c.By != "" || c.ExactMatch > 0 || c.Limit > 0):
		return usageError{fmt.Errorf("a task says what is measured: leave out --by, --exact-match and --limit, or --task")}
	case c.By != "" && len(c.Metrics) == 0:
		return usageError{fmt.Errorf("--by scores parts of the data by a metric; name one, as --metric chrf")}
	case len(c.Tasks) > 0: // all questions are asked, so there may be any number of them
	case c.Answers > 0 && len(c.Metrics) == 0:
		return usageError{fmt.Errorf("--answers says how many answers --metric scores; name a metric, as --metric chrf")}
	case c.Answers > 0 && c.Show > c.Answers:
		return usageError{fmt.Errorf("--show %d asks for more answers than --answers %d gives", c.Show, c.Answers)}
	case c.Answers == 0 && c.Show > c.ExactMatch:
		return usageError{fmt.Errorf("--show %d asks for more answers than --exact-match %d gives", c.Show, c.ExactMatch)}
	case c.MaxNewTokens < 1:
		return usageError{fmt.Errorf("--max-new-tokens is %d; it must be at least 1", c.MaxNewTokens)}
	}
	return errors.Join(checkWeights(c.Weights, c.Precision), checkCompute(c.Precision, c.Threads))
}

func runEval(ctx context.Context, std streams, eng engine, cfg evalConfig, output string) error {
	if err := oneOf("output", output, outputText, outputJSON); err != nil {
		return err
	}
	if err := cfg.validate(); err != nil {
		return err
	}
	printer := std.events(output, "evaluating the model")
	defer printer.Close()
	return eng.Eval(ctx, cfg, func(e console.Event) {
		switch ev := e.(type) { // there are no steps here
		case console.Evaluated:
			ev.Alone = true
			e = ev
		case console.Answered:
			ev.Alone = true
			e = ev
		}
		printer.Emit(e)
	})
}
