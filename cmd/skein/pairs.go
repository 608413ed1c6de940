package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker/inference"
)

// pairsConfig has two models answer the same rows.
type pairsConfig struct {
	inference.AnswersConfig
	NumericClass string
	Threads      int
}

// AnswerPairs implements engine.
func (l localEngine) AnswerPairs(ctx context.Context, c pairsConfig, emit func(console.Event)) ([]inference.AnswerPair, error) {
	env, dev, err := l.env(c.NumericClass, c.Threads, "", emit)
	if err != nil {
		return nil, err
	}
	defer dev.Close()
	return inference.AnswerPairs(ctx, env, c.AnswersConfig)
}

// pairsFlags are the flags of the commands that do so.
type pairsFlags struct {
	pairsConfig
	Metrics []metric.Metric

	metrics, settings []string
	precision, output string
}

func (p *pairsFlags) add(c *cobra.Command, tokensMax int) {
	f := c.Flags()
	rowsFlag(c, &p.settings)
	f.StringArrayVar(&p.metrics, "metric", nil, "metrics of the answers, as in skein eval; left out: one that fits them")
	f.IntVar(&p.Answers, "answers", answersScored, "questions of the data")
	f.IntVar(&p.SequenceLength, "sequence-length", 0, "tokens of a question with its answer; 0 is 1024, or what the models take")
	f.IntVar(&p.MaxNewTokens, "max-new-tokens", tokensMax, "longest answer")
	computeFlags(c, &p.precision, &p.NumericClass, &p.Threads)
	outputFlag(c, &p.output)
}

// complete reads and checks the flags.
func (p *pairsFlags) complete() (err error) {
	if err := oneOf("output", p.output, outputText, outputJSON); err != nil {
		return err
	}
	if p.Rows, err = rowsOf(p.settings); err != nil {
		return err
	}
	if p.Metrics, err = findMetrics(p.metrics); err != nil {
		return usageError{fmt.Errorf("--metric: %w", err)}
	}
	for _, m := range p.Metrics {
		if m.Count == nil && m.For == nil {
			_, err := compare.Fit(m, nil)
			return usageError{err}
		}
	}
	switch {
	case p.Answers < 1 || p.MaxNewTokens < 1:
		return usageError{errors.New("--answers and --max-new-tokens must be at least 1")}
	case p.SequenceLength != 0 && p.SequenceLength < 8:
		return usageError{fmt.Errorf("--sequence-length is %d; it must be at least 8", p.SequenceLength)}
	}
	p.Precision = dtype(jobspec.Precision(p.precision))
	return checkCompute(jobspec.Precision(p.precision), p.Threads)
}

// answer has the models answer. Notes and progress go to standard error.
func (p *pairsFlags) answer(ctx context.Context, std streams, eng engine) ([]inference.AnswerPair, error) {
	progress := std.progress("asking the models")
	defer progress.Close()
	return eng.AnswerPairs(ctx, p.pairsConfig, progress.Emit)
}

// differenceText is the difference between two scores, with its interval.
func differenceText(s compare.Scores) string {
	if s.Within == nil {
		return fmt.Sprintf("%+.1f", s.Difference)
	}
	return fmt.Sprintf("%+.1f (%+.1f to %+.1f)", s.Difference, s.Within.Low, s.Within.High)
}

// verdictText says which of two models is better.
func verdictText(s compare.Scores, models [2]string) string {
	text := map[compare.Verdict]string{compare.Better: models[1] + " is better", compare.Worse: models[0] + " is better", compare.Unclear: "cannot tell"}[s.Verdict]
	return fmt.Sprintf("%s, p = %.2g", text, s.Chance)
}
