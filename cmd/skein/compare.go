package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/eval/judge"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker/inference"
)

// compareConfig is skein eval compare.
type compareConfig struct {
	inference.CompareConfig
	Cache        string // prepared data sets
	NumericClass string
	Threads      int
	JudgeURL     string
	JudgeModel   string
	RemoteURL    string
	RemoteModel  string
	Prices       string // of a million tokens, in and out
}

// The keys of the judge's server, and of the remote model's.
const (
	judgeKeyVariable  = "SKEIN_JUDGE_KEY"
	remoteKeyVariable = "SKEIN_REMOTE_KEY"
)

func newCompare(std streams, eng engine) *cobra.Command {
	var cfg compareConfig
	var metrics, settings []string
	var output, precision string
	c := &cobra.Command{
		Use:   "compare BASE TUNED DATA…",
		Short: "Compare a tuned model with its base",
		Long: `Compare the tuned model with its base, zero-shot and few-shot, on held-out data and on
general skills: arithmetic, copying, formats, simple knowledge. The verdict is better,
worse or not significant, and lists what the model forgot. The test is paired, so a
hundred questions show more than two separate scores would.

With --judge, a model behind an OpenAI-compatible API judges each pair of answers, in
both orders. Its API key, if it needs one, is read from ` + judgeKeyVariable + `.
With --remote, such a model answers the questions too; its key is ` + remoteKeyVariable + `.`,
		Example: `  skein eval compare ./SmolLM2-135M-Instruct ./pronounce heldout.jsonl --answers 20 --skills 2
  skein eval compare ./SmolLM2-135M-Instruct ./pronounce heldout.jsonl --answers 4 --skills 1 --curve -o json`,
		Args: args("BASE", "TUNED", "DATA…"),
		RunE: func(c *cobra.Command, args []string) error {
			cfg.Base, cfg.Tuned, cfg.Data = args[0], args[1], args[2:]
			var err error
			if cfg.Rows, err = rowsOf(settings); err != nil {
				return err
			}
			if cfg.Metrics, err = findMetrics(metrics); err != nil {
				return usageError{fmt.Errorf("--metric: %w", err)}
			}
			return runCompare(c.Context(), std, eng, cfg, jobspec.Precision(precision), output)
		},
	}
	f := c.Flags()
	rowsFlag(c, &settings)
	f.StringArrayVar(&cfg.Others, "with", nil, "another model to compare, as v1=./MODEL; may be repeated")
	f.StringVar(&cfg.JudgeURL, "judge", "", "URL of an OpenAI-compatible server whose model judges the answers, as http://127.0.0.1:8000")
	f.StringVar(&cfg.JudgeModel, "judge-model", "", "the judge's name at that server")
	f.StringVar(&cfg.RemoteURL, "remote", "", "URL of an OpenAI-compatible server with another model to compare; its answers are kept in the cache")
	f.StringVar(&cfg.RemoteModel, "remote-model", "", "that model's name at the server")
	f.StringVar(&cfg.Prices, "price", "", "price per million input and output tokens, as 0.15,0.60, to report the cost of a request")
	f.StringArrayVar(&metrics, "metric", nil, "metrics of the answers, as in skein eval; left out: one that fits them")
	f.IntVar(&cfg.Answers, "answers", answersScored, "questions of the data")
	f.IntVar(&cfg.Skills, "skills", inference.SkillsUsual, "questions about each of eight general skills; 0 asks none")
	f.IntVar(&cfg.Examples, "examples", 3, "few-shot examples for the base; these rows are not scored")
	f.StringVar(&cfg.System, "system", "", "system message for the few-shot base")
	f.BoolVar(&cfg.Curve, "curve", false, "also evaluate interpolations with 75, 50 and 25 % of the update")
	f.IntVar(&cfg.SequenceLength, "sequence-length", 0, "tokens of a question with examples and answer; 0 is 1024, or what the model takes")
	f.IntVar(&cfg.MaxNewTokens, "max-new-tokens", 64, "longest answer")
	f.IntVar(&cfg.Limit, "limit", 20000, "measure the loss over this many target tokens; 0 takes all")
	computeFlags(c, &precision, &cfg.NumericClass, &cfg.Threads)
	outputFlag(c, &output)
	cacheFlag(c, &cfg.Cache)
	return c
}

func (c compareConfig) validate(precision jobspec.Precision) error {
	switch {
	case c.Answers < 1:
		return usageError{fmt.Errorf("--answers is %d; it must be at least 1", c.Answers)}
	case c.Skills < 0 || c.Examples < 0 || c.Limit < 0:
		return usageError{fmt.Errorf("--skills, --examples and --limit must not be negative")}
	case c.SequenceLength != 0 && c.SequenceLength < 8:
		return usageError{fmt.Errorf("--sequence-length is %d; it must be at least 8", c.SequenceLength)}
	case c.MaxNewTokens < 1:
		return usageError{fmt.Errorf("--max-new-tokens is %d; it must be at least 1", c.MaxNewTokens)}
	}
	return checkCompute(precision, c.Threads)
}

// complete makes the judge and the price of their flags.
func (c *compareConfig) complete(key string) (err error) {
	c.Named = func(model string) (name, path string, err error) {
		if name, path, err = named(model); path == model {
			name = model // it has no name but its path
		}
		return name, path, err
	}
	if c.Prices != "" {
		in, out, _ := strings.Cut(c.Prices, ",")
		read, err := strconv.ParseFloat(strings.TrimSpace(in), 64)
		written, err2 := strconv.ParseFloat(strings.TrimSpace(out), 64)
		if err != nil || err2 != nil || !(read >= 0 && written >= 0 && read+written < 1e9) {
			return fmt.Errorf("--price is %q; write what a million tokens cost that are read and written, as 0.15,0.60", c.Prices)
		}
		c.Price = &inference.Price{In: read, Out: written}
	}
	if (c.RemoteURL == "") != (c.RemoteModel == "") {
		return errors.New("--remote-model names a model at the server that --remote names; give both")
	} else if c.RemoteURL != "" {
		c.Remote = &judge.Client{URL: c.RemoteURL, Model: c.RemoteModel, Key: os.Getenv(remoteKeyVariable), Role: "the remote model"}
		if err := c.Remote.Check(); err != nil {
			return fmt.Errorf("--remote: %w", err)
		}
	}
	c.Judge, err = judgeOf(c.JudgeURL, c.JudgeModel, key)
	return err
}

// judgeOf is the judge of the flags --judge and --judge-model; nil if there is none.
func judgeOf(url, model, key string) (*judge.Judge, error) {
	if url == "" {
		if model != "" {
			return nil, errors.New("--judge-model names a model at the server that --judge names; give both")
		}
		return nil, nil
	}
	j := &judge.Judge{Client: judge.Client{URL: url, Model: model, Key: key}}
	if err := j.Check(); err != nil {
		return nil, fmt.Errorf("--judge: %w", err)
	}
	return j, nil
}

func runCompare(ctx context.Context, std streams, eng engine, cfg compareConfig, precision jobspec.Precision, output string) error {
	if err := oneOf("output", output, outputText, outputJSON); err != nil {
		return err
	}
	if err := cfg.validate(precision); err != nil {
		return err
	}
	if err := cfg.complete(os.Getenv(judgeKeyVariable)); err != nil {
		return usageError{err}
	}
	cfg.Precision = dtype(precision)
	printer := std.events(output, "comparing the models")
	defer printer.Close()
	return eng.Compare(ctx, cfg, printer.Emit)
}
