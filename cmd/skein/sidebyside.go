package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/data"
	dataversion "github.com/skein-ml/skein/data/version"
	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/eval/mistake"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/inference"
	"github.com/skein-ml/skein/worker/publish"
)

func newSideBySide(std streams, eng engine) *cobra.Command {
	var flags pairsFlags
	c := &cobra.Command{
		Use:   "compare A B [DATA…]",
		Short: "Show data, settings and results of two versions side by side",
		Long: `Show what differs between two trained models: their data and who added what to it, their
settings, and the results of their jobs. With DATA both answer the same questions,
without those that either was trained on; the scores get a paired test, and the
mistakes are counted by kind.

A and B are models, jobs as in skein export, or versions of a data set. To compare a
model with its base, few-shot and on general skills, see skein eval compare.`,
		Example: `  skein compare ./SmolLM2-135M-Instruct ./pronounce heldout.jsonl --answers 20
  skein compare words/v1 words/v2`,
		Args: args("A", "B…"),
		RunE: func(c *cobra.Command, args []string) error {
			if err := flags.complete(); err != nil {
				return err
			}
			flags.Data = args[2:]
			return runSideBySide(c.Context(), std, eng, &flags, [2]string{args[0], args[1]})
		},
	}
	flags.add(c, 64)
	return c
}

// subject is one of the two things that are compared.
type subject struct {
	model  string            // "": it is data
	origin *inference.Origin // nil: no job is known
	spec   *data.Spec        // its data; nil: it is not known
}

// findSubject finds what a word names: a version of a data set, a model, or a job.
func findSubject(ctx context.Context, std streams, word string) (s subject, err error) {
	if r, err := dataversion.Read(vfs.OS, word); err == nil {
		return subject{spec: new(r.Spec(word))}, r.Verify(vfs.OS, word)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return s, err
	}
	s.model = word
	switch info, absent := vfs.OS.Stat(word); {
	case absent == nil && !info.IsDir() && isDataName(word):
		return s, usageError{fmt.Errorf("%s is a file of data; name two models, jobs or versions of a data set first", word)}
	case isModelFolder(word):
		s.origin, err = inference.FindOrigin(vfs.OS, word)
	case absent == nil && !info.IsDir(), ofHub(word):
	default:
		store, err := findStore(ctx, std, clusterFlags{}, word)
		if err != nil {
			return s, err
		}
		if s.origin, err = inference.OriginIn(vfs.OS, store); errors.Is(err, fs.ErrNotExist) {
			return s, usageError{fmt.Errorf("%s is no model, no job with checkpoints here, and no version of a data set; check the name", word)}
		} else if err != nil {
			return s, err
		}
		s.model = s.origin.Job.Path(s.origin.Job.Output.Export)
	}
	if s.origin != nil {
		s.spec = new(admit.DataSpec(s.origin.Job, ""))
	}
	return s, err
}

// sideBySide is the result of skein compare.
type sideBySide struct {
	Names      [2]string               `json:"names"`
	Train      *dataversion.Difference `json:"train,omitempty"`
	Validation *dataversion.Difference `json:"validation,omitempty"`
	Versions   []dataversion.Record    `json:"versions,omitempty"` // that lie between the two
	Settings   []settingPair           `json:"settings,omitempty"` // those that differ
	Same       int                     `json:"sameSettings"`
	Results    [2]*jobResult           `json:"results"`
	Scores     []metricPair            `json:"scores,omitempty"`
	Mistakes   []mistakePair           `json:"mistakes,omitempty"`
	Notes      []string                `json:"notes,omitempty"`
}

type settingPair struct {
	Key    string    `json:"key"`
	Values [2]string `json:"values"`
}

// jobResult is what a job has measured at the step that it exported.
type jobResult struct {
	Step    int64    `json:"step"`
	Tokens  int64    `json:"tokens"`
	Seconds float64  `json:"seconds"`
	Loss    *float64 `json:"heldOutLoss,omitempty"`
	Exact   int64    `json:"exactMatch,omitempty"`
	Asked   int64    `json:"asked,omitempty"`
}

type metricPair struct {
	Metric string `json:"metric"`
	compare.Scores
}

type mistakePair struct {
	Kind    string `json:"kind"`
	Answers [2]int `json:"answers"`
}

func (r *sideBySide) note(format string, args ...any) {
	r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
}

func runSideBySide(ctx context.Context, std streams, eng engine, flags *pairsFlags, names [2]string) (err error) {
	r, subjects := &sideBySide{Names: names}, [2]subject{}
	for i, name := range names {
		if subjects[i], err = findSubject(ctx, std, name); err != nil {
			return err
		}
		if flags.Models[i] = subjects[i].model; flags.Models[i] == "" && len(flags.Data) > 0 {
			return usageError{fmt.Errorf("%s is data, and answers no questions; name the model that was trained on it, or leave out %s", name, flags.Data[0])}
		}
		if subjects[i].spec == nil {
			r.note("no job is known for %s: its lineage is looked for in checkpoints, beside the model and in this folder", name)
		}
		r.Results[i] = jobResultOf(subjects[i].origin)
	}
	if len(flags.Data) == 0 && (subjects[0].spec == nil || subjects[1].spec == nil) {
		return usageError{fmt.Errorf("%s; name held-out data after the two, to compare their answers", r.Notes[0])}
	}
	if subjects[0].spec != nil && subjects[1].spec != nil {
		end := std.during("comparing the data")
		r.compareData(ctx, subjects)
		end()
	}
	if a, b := subjects[0].origin, subjects[1].origin; a != nil && b != nil {
		r.compareSettings(a, b)
	}
	if len(flags.Data) > 0 {
		pairs, err := flags.answer(ctx, std, eng)
		if err != nil {
			return err
		}
		if err := r.compareAnswers(flags.Metrics, pairs); err != nil {
			return err
		}
	} else if subjects[0].model != "" && subjects[1].model != "" {
		r.note("with held-out data after the two names, both answer the same questions, and the difference is tested")
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return std.report(flags.output, r, r.text())
}

func jobResultOf(o *inference.Origin) *jobResult {
	if o == nil {
		return nil
	}
	taken := publish.CountsOf(o.Lineage.Results)
	r := &jobResult{Step: o.ExportedStep(), Tokens: taken.Tokens, Seconds: taken.Seconds}
	for _, m := range publish.MeasuredOf(o.Lineage.Results) {
		if m.Step == r.Step && !math.IsNaN(m.Loss) && !math.IsInf(m.Loss, 0) {
			r.Loss, r.Exact, r.Asked = &m.Loss, m.Exact, m.Asked
		}
	}
	return r
}

// compareData counts the rows that differ, and finds the versions between the two.
func (r *sideBySide) compareData(ctx context.Context, s [2]subject) {
	specs := [2]data.Spec{*s[0].spec, *s[1].spec}
	train, err := dataversion.Diff(ctx, vfs.OS, specs, false)
	held, failed := dataversion.Diff(ctx, vfs.OS, specs, true)
	if err != nil || failed != nil {
		r.note("the rows cannot be compared: %v", cmp.Or(err, failed))
		return
	}
	r.Train, r.Validation = &train, &held
	var numbers [2]int
	var sets [2]string
	for i, spec := range specs {
		dir := spec.Train[0]
		if !isVersion(dir) {
			dir = filepath.Dir(dir)
		}
		if record, err := dataversion.Read(vfs.OS, dir); err == nil {
			numbers[i], sets[i] = dataversion.Number(record.Name), filepath.Join(dir, "..")
			sets[i], _ = filepath.Abs(sets[i]) // without a working folder nothing was read
		}
	}
	if sets[0] == "" || sets[1] == "" {
		r.note("rows are counted in the files as they are today; with skein data add, each job's data stays as it was")
	} else if log, err := dataversion.Log(vfs.OS, sets[0]); err == nil && sets[0] == sets[1] {
		r.Versions = slices.DeleteFunc(log, func(v dataversion.Record) bool {
			return dataversion.Number(v.Name) <= min(numbers[0], numbers[1]) || dataversion.Number(v.Name) > max(numbers[0], numbers[1])
		})
	}
	if held.Added+held.Removed+held.Changed > 0 && r.Results[0] != nil && r.Results[1] != nil {
		r.note("the jobs measured different validation rows, so their held-out loss and exact match cannot be compared")
	}
}

// ownKeys are settings that differ between any two jobs, or follow from others that are shown.
var ownKeys = []string{"name", "output.export", "checkpoint.store", "dataHash", "modelHash"}

func (r *sideBySide) compareSettings(a, b *inference.Origin) {
	values := map[string][2]string{}
	for i, o := range []*inference.Origin{a, b} {
		for _, t := range o.Spec.Settings() {
			pair := values[t.Path]
			pair[i] = t.Value
			values[t.Path] = pair
		}
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		switch pair := values[key]; {
		case slices.Contains(ownKeys, key):
		case pair[0] == pair[1]:
			r.Same++
		default:
			r.Settings = append(r.Settings, settingPair{key, pair})
		}
	}
	if base := values["model.base"]; base[0] == base[1] && a.Spec.ModelHash != b.Spec.ModelHash {
		r.note("both jobs name %s as their base, and its weights were not the same", base[0])
	}
	if files := values["data.train"]; files[0] == files[1] && a.Spec.DataHash != b.Spec.DataHash && !slices.ContainsFunc(r.Settings, func(s settingPair) bool {
		return strings.HasPrefix(s.Key, "data.") || strings.HasPrefix(s.Key, "model.")
	}) {
		r.note("both jobs name %s as their data, and its rows were not the same", files[0])
	}
}

// compareAnswers scores the answers of both models, and counts their mistakes.
func (r *sideBySide) compareAnswers(metrics []metric.Metric, pairs []inference.AnswerPair) (err error) {
	var answers [2][]mistake.Answer
	var texts, wanted [2][]string
	for _, p := range pairs {
		for i, a := range p.Answers {
			answers[i], texts[i], wanted[i] = append(answers[i], a), append(texts[i], a.Text), append(wanted[i], a.Want)
		}
	}
	if len(metrics) == 0 {
		metrics = []metric.Metric{fitting}
	}
	for i := range metrics {
		if metrics[i], err = compare.Fit(metrics[i], slices.Concat(wanted[0], wanted[1])); err != nil {
			return err
		}
		scores, err := compare.ByMetric(metrics[i], texts, wanted)
		if err != nil {
			return err
		}
		r.Scores = append(r.Scores, metricPair{metrics[i].Name, scores})
	}
	for _, g := range mistake.Groups(slices.Concat(mistake.Kinds(metrics, answers[0]), mistake.Kinds(metrics, answers[1]))) {
		first, _ := slices.BinarySearch(g.Answers, len(pairs))
		r.Mistakes = append(r.Mistakes, mistakePair{g.Kind, [2]int{first, len(g.Answers) - first}})
	}
	return nil
}

// mistakesShown is how many kinds of mistakes the table has.
const mistakesShown = 12

func (r *sideBySide) text() string {
	rows := [][4]string{{"", r.Names[0], r.Names[1]}}
	section := func(name string) { rows = append(rows, [4]string{name}) }
	row := func(name string, a, b any, remark string) {
		rows = append(rows, [4]string{"  " + name, console.Clip(cmp.Or(fmt.Sprint(a), "-"), 48), console.Clip(cmp.Or(fmt.Sprint(b), "-"), 48), remark})
	}
	if r.Train != nil {
		section("data")
		row("training rows", r.Train.Rows[0], r.Train.Rows[1], changesText(*r.Train))
		row("validation rows", r.Validation.Rows[0], r.Validation.Rows[1], changesText(*r.Validation))
	}
	if r.Same > 0 {
		section("settings")
		for _, s := range r.Settings {
			row(s.Key, s.Values[0], s.Values[1], "")
		}
		row(fmt.Sprintf("%d others", r.Same), "the same", "the same", "")
	}
	if a, b := r.Results[0].cells(), r.Results[1].cells(); r.Results != [2]*jobResult{} {
		section("results of the jobs")
		for i, name := range resultNames {
			if a[i]+b[i] != "" {
				row(name, a[i], b[i], "")
			}
		}
	}
	for i, s := range r.Scores {
		if i == 0 {
			section("answers to " + console.Plural(s.Questions, "question"))
		}
		row(s.Metric, fmt.Sprintf("%.1f", s.Of[0]), fmt.Sprintf("%.1f", s.Of[1]), differenceText(s.Scores)+": "+verdictText(s.Scores, r.Names))
	}
	for _, m := range r.Mistakes[:min(len(r.Mistakes), mistakesShown)] {
		row("wrong: "+m.Kind, m.Answers[0], m.Answers[1], "")
	}
	text := aligned(rows)
	if len(r.Versions) > 0 {
		text += "\n" + versionsText(r.Versions)
	}
	if len(r.Notes) > 0 {
		text += "\nnote: " + visible(strings.Join(r.Notes, "\nnote: ")) + "\n"
	}
	return text
}

// aligned writes rows in columns. Unlike a console.Table it keeps indentation and empty cells.
func aligned(rows [][4]string) string {
	var widths [4]int
	for i := range rows {
		for j, cell := range rows[i] {
			rows[i][j] = strings.NewReplacer("\n", `\n`, "\t", " ").Replace(visible(cell))
			widths[j] = max(widths[j], utf8.RuneCountInString(rows[i][j]))
		}
	}
	var b strings.Builder
	for _, row := range rows {
		b.WriteString(strings.TrimRight(fmt.Sprintf("%-*s   %-*s   %-*s   %s", widths[0], row[0], widths[1], row[1], widths[2], row[2], row[3]), " ") + "\n")
	}
	return b.String()
}

var resultNames = [...]string{"step", "tokens", "time", "held-out loss", "exact match"}

// cells are the values of resultNames; "" for those that are not known.
func (r *jobResult) cells() (cells [len(resultNames)]string) {
	if r == nil {
		return cells
	}
	cells[0], cells[1], cells[2] = console.Count(r.Step), console.Count(r.Tokens), console.Duration(r.Seconds)
	if r.Loss != nil {
		cells[3] = fmt.Sprintf("%.4f", *r.Loss)
	}
	if r.Asked > 0 {
		cells[4] = fmt.Sprintf("%d of %d", r.Exact, r.Asked)
	}
	return cells
}

func changesText(d dataversion.Difference) string {
	if d.Added+d.Removed+d.Changed == 0 {
		return "the same rows"
	}
	return fmt.Sprintf("%d added, %d removed, %d with another answer", d.Added, d.Removed, d.Changed)
}
