package main

import (
	"cmp"
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/eval/judge"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker/inference"
)

// answerConfig is skein data answer.
type answerConfig struct {
	inference.AnswerRowsConfig
	server, precision, class, output string
	threads                          int
	settings                         []string
}

func newAnswer(std streams) *cobra.Command {
	var cfg answerConfig
	c := &cobra.Command{
		Use:   "answer MODEL DATA…",
		Short: "Have a larger model answer prompts, to train a smaller one on",
		Long: `Have a model answer the prompts of some data, and write both as training rows. Answers
that the data has are replaced. The same command continues an interrupted file.

With --server, MODEL is a name at an OpenAI-compatible server. Its API key, if it needs
one, is read from ` + judgeKeyVariable + `.`,
		Example: `  skein data answer ./SmolLM2-135M-Instruct heldout.jsonl --to answered.jsonl --max-new-tokens 16`,
		Args:    args("MODEL", "DATA…"),
		RunE: func(c *cobra.Command, args []string) error {
			cfg.Model, cfg.Data = args[0], args[1:]
			return runAnswer(c.Context(), std, cfg)
		},
	}
	f := c.Flags()
	f.StringVar(&cfg.Out, "to", "answered.jsonl", "the `file` to write")
	f.StringVar(&cfg.server, "server", "", "URL of an OpenAI-compatible server that has the model; left out: it runs here")
	f.IntVar(&cfg.MaxNewTokens, "max-new-tokens", 512, "longest answer; one that is cut off is left out")
	rowsFlag(c, &cfg.settings)
	computeFlags(c, &cfg.precision, &cfg.class, &cfg.threads)
	outputFlag(c, &cfg.output)
	return c
}

func runAnswer(ctx context.Context, std streams, cfg answerConfig) (err error) {
	if err := cmp.Or(oneOf("output", cfg.output, outputText, outputJSON), checkCompute(jobspec.Precision(cfg.precision), cfg.threads)); err != nil {
		return err
	}
	if cfg.MaxNewTokens < 1 {
		return usageError{fmt.Errorf("--max-new-tokens is %d; it must be at least 1", cfg.MaxNewTokens)}
	}
	if cfg.Rows, err = rowsOf(cfg.settings); err != nil {
		return err
	}
	if cfg.Precision = dtype(jobspec.Precision(cfg.precision)); cfg.server != "" {
		cfg.Server = &judge.Client{URL: cfg.server, Model: cfg.Model, Key: os.Getenv(judgeKeyVariable)}
		if err := cfg.Server.Check(); err != nil {
			return usageError{fmt.Errorf("--server: %w", err)}
		}
	}
	progress := std.progress("answering the prompts")
	defer progress.Close()
	env, dev, err := localEngine{}.env(cfg.class, cfg.threads, "", progress.Emit)
	if err != nil {
		return err
	}
	defer dev.Close()
	n, err := inference.AnswerRows(ctx, env, cfg.AnswerRowsConfig)
	if err != nil {
		return err
	}
	progress.Close()
	text := fmt.Sprintf("%-11s %s to %s", "wrote", console.Plural(n.Written, "row"), cfg.Out)
	if n.Skipped > 0 {
		text += fmt.Sprintf(", behind the %d that were answered before", n.Skipped)
	}
	if n.Cut > 0 {
		text += fmt.Sprintf("\n%-11s left out: %s without an end within %d tokens, or empty; --max-new-tokens allows more", "note", console.Plural(n.Cut, "answer"), cfg.MaxNewTokens)
	}
	return std.report(cfg.output, n, text+"\n")
}
