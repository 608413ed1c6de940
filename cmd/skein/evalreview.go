package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/data/review"
	dataversion "github.com/skein-ml/skein/data/version"
	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/worker/inference"
)

// correctionFlags are the flags of skein eval that open its wrong answers for review.
type correctionFlags struct {
	terminal bool
	page     string // host:port; "": none
	to       string
}

func (f *correctionFlags) add(c *cobra.Command) {
	c.Flags().BoolVar(&f.terminal, "review", false, "then go through the wrong answers as in skein data review, and write corrections for the next training")
	c.Flags().StringVar(&f.page, "page", "", "the same in a browser, grouped by kind; served at this host:port of this machine, a free port if it ends in :0")
	c.Flags().Lookup("page").NoOptDefVal = "127.0.0.1:0"
	c.Flags().StringVar(&f.to, "to", "", "file for the corrections; default: named after the model, as MODEL-corrections.jsonl")
}

func (f *correctionFlags) wanted() bool { return f.terminal || f.page != "" }

// fitting is the metric that suits the references, whichever they are.
var fitting = metric.Metric{Name: "that fits the answers", For: func(references []string) (metric.Metric, error) { return metric.Fitting(references), nil }}

// complete checks the flags, and has the model answer if a review is wanted and no other flag says so.
func (f *correctionFlags) complete(cfg *evalConfig) error {
	switch {
	case !f.wanted() && f.to != "":
		return usageError{errors.New("--to names the file for corrections; add --review or --page, or keep all answers with --save")}
	case !f.wanted():
		return nil
	case len(cfg.Tasks) > 0:
		return usageError{errors.New("the rows of a task are no training data: leave out --review and --page, or --task")}
	case f.page != "":
		if err := checkPageFlag(f.page, cfg.Data); err != nil {
			return err
		}
	}
	if f.to == "" {
		whole, err := filepath.Abs(cfg.Model) // "." has no name of its own
		if err != nil {
			return err
		}
		f.to = strings.TrimSuffix(filepath.Base(whole), ".gguf") + "-corrections.jsonl"
	}
	writes := cfg.ExactMatch > 0
	for _, m := range cfg.Metrics {
		writes = writes || m.Count != nil || m.For != nil
	}
	if !writes {
		cfg.Metrics = append(cfg.Metrics, fitting)
	}
	return review.CheckResult(vfs.OS, f.to)
}

// corrections is the result of a review of wrong answers.
type corrections struct {
	review.Written
	Next string `json:"next"` // the command that adds them to the data
}

// Name implements console.Event.
func (corrections) Name() string { return "corrected" }

// Line implements console.Event.
func (c corrections) Line() string {
	if c.Rows == 0 {
		return "no row was kept or edited, so " + c.File + " is empty"
	}
	return fmt.Sprintf("%s in %s, %d of them edited · a model that is trained on them cannot be evaluated on them; this moves them from validation to training: %s",
		console.Plural(c.Rows, "row"), c.File, c.Edited, c.Next)
}

// correct lets the user go through wrong answers, and writes the rows that are kept or edited.
func (f *correctionFlags) correct(ctx context.Context, std streams, wrong inference.Mistakes, output string) (err error) {
	if len(wrong.List) == 0 {
		fmt.Fprintln(std.err, "no answer is wrong, so there is nothing to correct")
		return nil
	}
	c := review.Config{FS: vfs.OS, Spec: wrong.Spec, To: f.to, Corrections: true, Remarks: map[int]review.Remark{}}
	for i, m := range wrong.List {
		c.Remarks[m.Row] = review.Remark{
			Rank: i + 1, Says: []string{m.Kind, "the model answered: " + m.Answer},
			Mistake: review.Mistake{Kind: m.Kind, Question: m.Question, Answer: m.Answer, Want: m.Want},
		}
	}
	s, err := review.Begin(ctx, c)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if f.page == "" {
		fmt.Fprintln(std.err, "rows that you keep or edit become training data, with the answer that they show; dropped rows do not")
	}
	w, written, err := goThrough(ctx, std, s, f.page, "mistakes.html")
	if err != nil || !written {
		return err
	}
	set := "DATASET"
	if dir := filepath.Dir(wrong.Spec.Train[0]); isVersion(dir) {
		set = console.ShellWord(filepath.Join(dir, ".."))
	}
	printer := std.printer(output)
	defer printer.Close()
	printer.Emit(corrections{w, fmt.Sprintf("skein data add %s %s", set, console.ShellWord(w.File))})
	return nil
}

// isVersion tells whether a folder is a version of a data set.
func isVersion(dir string) bool {
	_, err := dataversion.Read(vfs.OS, dir)
	return err == nil
}
