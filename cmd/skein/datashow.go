package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/tokenizer"
	"github.com/skein-ml/skein/worker/admit"
)

// shownRow is one row in the report of skein data show.
type shownRow struct {
	File    string      `json:"file"`
	Line    int         `json:"line"`
	Tokens  int         `json:"tokens"`
	InLoss  int         `json:"learnt"`
	Text    []shownText `json:"text,omitempty"` // as the model sees it
	TooLong bool        `json:"tooLong,omitempty"`
	Side    string      `json:"side,omitempty"` // of preference data: chosen, rejected, good or bad
	Lost    []string    `json:"lost,omitempty"` // content of the row that the model does not see
	Error   string      `json:"error,omitempty"`
}

// shownText is a stretch of tokens that are all in the loss, or all masked.
type shownText struct {
	Text   string `json:"text"`
	InLoss bool   `json:"learnt"`
}

// shownData is the result of skein data show.
type shownData struct {
	Files []data.Recognised `json:"files"`
	Rows  []shownRow        `json:"rows"`
}

func newShow(std streams) *cobra.Command {
	var job jobFlags
	var output string
	var rows int
	var validation bool
	c := &cobra.Command{
		Use:   "show {-f job.yaml | MODEL FILE…}",
		Short: "Print the first rows of data as the model sees them",
		Long: `Show how data files are read (format, columns, roles), and print their first rows as
the model sees them: in its chat template, with the tokens that are trained on marked.
Use it to catch a wrong column before training. --set takes the data keys of the job
file.`,
		Example: `  skein data show -f job.yaml
  skein data show ./SmolLM2-135M-Instruct train.csv --set data.columns.question=Frage --set data.columns.answer=Antwort`,
		Args: func(c *cobra.Command, args []string) error {
			if (job.file == "") == (len(args) >= 2) && (job.file == "" || len(args) == 0) {
				return nil
			}
			return usageError{errors.New("what data? give -f job.yaml, or a model and data files")}
		},
		RunE: func(c *cobra.Command, args []string) error {
			if err := oneOf("output", output, outputText, outputJSON); err != nil {
				return err
			}
			if rows < 1 {
				return usageError{fmt.Errorf("--rows is %d; it must be at least 1", rows)}
			}
			read, err := job.readOr(std, args)
			if err != nil {
				return err
			}
			if validation && len(read.Data.Validation.Paths) == 0 {
				return usageError{errors.New("--validation: the job names no files for data.validation")}
			}
			return runShow(c.Context(), std, read, validation, rows, output)
		},
	}
	job.add(c)
	c.Flags().IntVarP(&rows, "rows", "n", 3, "rows to print of each format")
	c.Flags().BoolVar(&validation, "validation", false, "show data.validation instead of data.train")
	outputFlag(c, &output)
	return c
}

// readOr reads the job file, or makes a job of a model and data files.
func (f *jobFlags) readOr(std streams, args []string) (*jobspec.Job, error) {
	if f.file != "" {
		return f.read(std)
	}
	text, err := json.Marshal(map[string]any{ // JSON is YAML
		"name": "show", "model": map[string]any{"base": args[0]}, "data": map[string]any{"train": args[1:]},
		"train": map[string]any{"steps": 1, "optimizer": map[string]any{"learningRate": 1}},
	})
	if err != nil {
		return nil, err
	}
	return jobspec.Read("command line", strings.NewReader(string(text)), f.settings...)
}

func runShow(ctx context.Context, std streams, job *jobspec.Job, validation bool, rows int, output string) error {
	job, err := fetched(ctx, std, job)
	if err != nil {
		return err
	}
	base, _, err := admit.OpenModel(vfs.OS, job)
	if err != nil {
		return err
	}
	defer base.Close()
	language, err := base.Language()
	if err != nil {
		return err
	}
	files, shown, err := data.Show(ctx, vfs.OS, admit.DataSpec(job, ""), validation, rows, language.Encoder)
	if err != nil {
		return err
	}
	r := shownData{Files: files}
	failed := 0
	for _, row := range shown {
		s := shownRow{File: row.File, Line: row.Line, Tokens: len(row.IDs), TooLong: row.TooLong, Side: row.Side, Lost: row.Lost}
		if row.Err != nil {
			s.Error = row.Err.Error()
			failed++
		} else {
			s.Text, s.InLoss = stretches(language.Tokenizer, row.IDs, row.InLoss)
		}
		r.Rows = append(r.Rows, s)
	}
	if err := std.report(output, r, r.text(std.colours())); err != nil {
		return err
	}
	if failed > 0 && failed == len(shown) {
		return errors.New("no row can be read; the message above says why")
	}
	return nil
}

// stretches turns tokens back into text, cut where learning begins and ends.
func stretches(tok *tokenizer.Tokenizer, ids []int32, mask []bool) (list []shownText, count int) {
	stream := tok.NewStream(false)
	for i, id := range ids {
		if i == 0 || mask[i] != mask[i-1] {
			list = append(list, shownText{InLoss: mask[i]})
		}
		if mask[i] {
			count++
		}
		list[len(list)-1].Text += stream.Push(id)
	}
	if rest := stream.Flush(); rest != "" {
		list[len(list)-1].Text += rest
	}
	return list, count
}

// colours reports whether output goes to a person's terminal that shows them.
func (s streams) colours() bool {
	file, ok := s.out.(*os.File)
	return ok && !s.plain && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" && term.IsTerminal(int(file.Fd()))
}

// text marks the tokens that are trained on: green on a terminal, ⟦ ⟧ elsewhere.
func (d shownData) text(colours bool) string {
	open, shut := "⟦", "⟧"
	if colours {
		open, shut = "\x1b[32;1m", "\x1b[0m"
	}
	var b strings.Builder
	for _, f := range d.Files {
		fmt.Fprintf(&b, "%s: %s", f.File, f.Source)
		if f.Format != "" {
			fmt.Fprintf(&b, " · %s", f.Format)
		}
		if len(f.Columns) > 0 {
			fmt.Fprintf(&b, " · columns %s", strings.Join(f.Columns, ", "))
		}
		if len(f.Roles) > 0 {
			fmt.Fprintf(&b, " · roles %s", strings.Join(f.Roles, ", "))
		}
		b.WriteByte('\n')
	}
	said := map[string]bool{}
	for _, r := range d.Rows {
		if r.Error != "" {
			if reason := reasonOf(r.Error); said[reason] {
				fmt.Fprintf(&b, "── %s:%d: the same\n", r.File, r.Line)
				continue
			} else {
				said[reason] = true
			}
			fmt.Fprintf(&b, "\n── %s\n", r.Error)
			continue
		}
		fmt.Fprintf(&b, "\n── %s:%d · %d tokens, %d in the loss", r.File, r.Line, r.Tokens, r.InLoss)
		if r.Side != "" {
			b.WriteString(" · " + r.Side)
		}
		if r.TooLong {
			b.WriteString(" · longer than data.sequenceLength")
		}
		b.WriteByte('\n')
		for _, l := range r.Lost {
			fmt.Fprintf(&b, "   note: such %s\n", l)
		}
		for _, t := range r.Text {
			if t.InLoss {
				b.WriteString(open + visible(t.Text) + shut)
			} else {
				b.WriteString(visible(t.Text))
			}
		}
		if n := len(r.Text); n == 0 || !strings.HasSuffix(r.Text[n-1].Text, "\n") {
			b.WriteByte('\n')
		}
	}
	return b.String()
}

// visible shows control characters by their numbers, so that data cannot steer a terminal.
func visible(text string) string {
	var b strings.Builder
	for _, r := range text {
		if r != '\n' && r != '\t' && unicode.IsControl(r) {
			fmt.Fprintf(&b, `\u%04x`, r)
			continue
		}
		b.WriteRune(r)
	}
	return b.String()
}
