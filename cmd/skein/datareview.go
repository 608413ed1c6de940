package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/data/review"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/web"
)

// reviewConfig is skein data review.
type reviewConfig struct {
	To     string // "": beside the data
	Sample int
	Seed   uint64
	Page   string // host:port; "": the terminal
}

func newReview(std streams, eng engine) *cobra.Command {
	from := dataFlags{eng: eng}
	var cfg reviewConfig
	var output string
	c := &cobra.Command{
		Use:   "review {-f job.yaml | FILE…}",
		Short: "Keep, drop or edit training rows one by one",
		Long: `Keep, drop or edit rows one by one, starting with those that skein data check flags:
in the terminal, or with --page in a browser. When you finish or stop, the rows are
written to a new file; the original is not changed. Your decisions are saved beside
it, and the same command resumes. Editing uses $VISUAL or $EDITOR.`,
		Example: `  skein data review train.jsonl
  skein data review train.jsonl --sample 200 --to sampled.jsonl`,
		Args: dataArgs(&from.job),
		RunE: func(c *cobra.Command, args []string) error {
			if err := oneOf("output", output, outputText, outputJSON); err != nil {
				return err
			}
			if cfg.Sample < 0 {
				return usageError{fmt.Errorf("--sample is %d; 0 shows all rows", cfg.Sample)}
			}
			if cfg.Page != "" {
				if err := checkPageFlag(cfg.Page, args); err != nil {
					return err
				}
			}
			if cfg.To == "" {
				to, err := reviewedName(args)
				if err != nil {
					return err
				}
				cfg.To = to
			}
			return runReview(c.Context(), std, &from, args, cfg, output)
		},
	}
	from.add(c)
	f := c.Flags()
	f.StringVar(&cfg.To, "to", "", "output file; default: named after the data, as train-reviewed.jsonl")
	f.IntVar(&cfg.Sample, "sample", 0, "show only this many random rows; 0 shows all, flagged ones first")
	f.Uint64Var(&cfg.Seed, "seed", 0, "seed of --sample")
	f.StringVar(&cfg.Page, "page", "", "show the rows in the browser; the page is served at this host:port of this machine, a free port if it ends in :0")
	f.Lookup("page").NoOptDefVal = "127.0.0.1:0"
	outputFlag(c, &output)
	return c
}

// checkPageFlag checks the address of --page, and that none stands among the arguments: the flag takes its value after = only.
func checkPageFlag(address string, args []string) error {
	for _, a := range args {
		if there, err := vfs.Exists(vfs.OS, a); err == nil && !there && checkPageAddress("page", a) == nil {
			return usageError{fmt.Errorf("an address belongs to its flag: --page=%s", a)}
		}
	}
	return checkPageAddress("page", address)
}

// reviewedName is the usual name of a result: beside the data, if that is one file.
func reviewedName(files []string) (string, error) {
	if len(files) == 1 {
		if info, err := os.Stat(files[0]); err == nil && info.Mode().IsRegular() {
			folder, name := filepath.Split(files[0])
			name, _, _ = strings.Cut(strings.TrimPrefix(name, "."), ".")
			return folder + name + "-reviewed.jsonl", nil
		} else if errors.Is(err, os.ErrNotExist) && !strings.ContainsAny(files[0], "*?[:") {
			return "", usageError{fmt.Errorf("%s: no such file; check the path", files[0])}
		}
	}
	return "", usageError{errors.New("--to is missing: name a file for the result, outside of the data")}
}

func runReview(ctx context.Context, std streams, from *dataFlags, files []string, cfg reviewConfig, output string) (err error) {
	c := review.Config{FS: vfs.OS, To: cfg.To, Sample: cfg.Sample, Seed: cfg.Seed}
	if cfg.Sample > 0 {
		if c.Spec, _, err = from.read(ctx, std, files); err != nil {
			return err
		}
	} else {
		found, err := from.examine(ctx, std, files)
		if err != nil {
			return err
		}
		c.Spec, c.Remarks = found.spec, found.remarks()
	}
	end := std.during("reading the data")
	s, err := review.Begin(ctx, c)
	if end(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	w, written, err := goThrough(ctx, std, s, cfg.Page, "review.html")
	if err != nil || !written {
		return err
	}
	n := s.Counts()
	return std.report(output, w, reviewedText(w, n.Next < n.Queue || cfg.Sample == 0 && n.Queue < n.Data))
}

// goThrough shows the rows in the terminal, or at an address on the page of the file first. Then it writes the result, if
// anything was decided.
func goThrough(ctx context.Context, std streams, s *review.Session, address, first string) (w review.Written, written bool, err error) {
	if address != "" {
		err = reviewOnPage(ctx, std, s, address, first)
	} else {
		err = newReviewer(std, s).run(ctx)
	}
	if err != nil && !errors.Is(err, context.Canceled) {
		return w, false, err
	}
	if n := s.Counts(); n.Kept+n.Dropped+n.Edited == 0 {
		fmt.Fprintln(std.err, "nothing was decided, so nothing is written")
		return w, false, nil
	}
	defer std.during("writing the rows")()
	w, err = s.Write(context.WithoutCancel(ctx)) // whoever stops wants the result, too
	return w, err == nil, err
}

// remarks are the findings about single rows, by the numbers of the rows.
func (c *checked) remarks() map[int]review.Remark {
	all := map[int]review.Remark{}
	says, order := c.set.Remarks(c.Report)
	for rank, i := range order {
		all[int(c.order[i])] = review.Remark{Rank: rank + 1, Says: says[i]}
	}
	return all
}

// reviewedText says what was written. more tells that there are rows to go on with.
func reviewedText(w review.Written, more bool) string {
	text := fmt.Sprintf("%s in %s; %d dropped, %d edited\n", console.Plural(w.Rows, "row"), w.File, w.Dropped, w.Edited)
	if w.Open > 0 {
		text += console.Plural(w.Open, "row") + " without a decision went into it unchanged"
		if more {
			text += "; the same command goes on with them"
		}
		text += "\n"
	}
	if w.Standard {
		text += standardText
	}
	if w.Lost > 0 {
		text += fmt.Sprintf("%s could not be read and are not in it; skein data check names them\n", console.Plural(w.Lost, "row"))
	}
	if w.Gone > 0 {
		text += fmt.Sprintf("%s are about rows that the data has no more\n", console.Plural(w.Gone, "decision"))
	}
	return text
}

// reviewOnPage serves the page of a review until the person has finished, or ctx ends.
func reviewOnPage(ctx context.Context, std streams, s *review.Session, address, first string) error {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return fmt.Errorf("--page: %w; choose another port", err)
	}
	ctx, end := context.WithCancel(ctx)
	defer end()
	key := rand.Text()
	fmt.Fprintf(std.err, "http://%s/?key=%s\nopen this address in a browser on this machine; Ctrl-C stops, and the same command goes on later\n", l.Addr(), key)
	return serveUntil(ctx, l, web.Locked(key, web.Page(first, s.Handler(end))))
}
