package inference

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/data/source"
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/eval"
	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/eval/mistake"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/sheet"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/measure"
	"github.com/skein-ml/skein/worker/pretrained"
)

// EvalConfig says how a model is measured outside a job.
type EvalConfig struct {
	Model          string    // a Hugging Face folder, a GGUF file or an adapter
	Base           string    // the base of an adapter; "": the one that the adapter names
	Data           []string  // files, globs, or folders; of a folder the held-out split is measured
	Rows           data.Spec // how rows are read: columns, roles, templates, encoding and the unit of plain text; no more of it counts
	SequenceLength int       // 0: evalTokens, or what the model takes
	Precision      device.DType
	ExactMatch     int // examples to answer greedily and compare
	Metrics        []metric.Metric
	Answers        int // examples to answer greedily and score by Metrics
	Show           int // how many of those answers are shown
	MaxNewTokens   int
	Limit          int      // target tokens after which measuring stops; 0: all
	By             string   // a column whose values, or "file", are parts of the data that are scored by themselves, too; "": none
	Save           string   // a CSV file for the answers with their scores; "": none
	Tasks          []string // files of lm-eval's tasks, which then say what is asked; Answers 0 asks all

	Mistakes func(Mistakes)                  // is told the wrong answers; nil: nobody reviews them
	Answered func(q Question, answer string) // is told every answer, in the order of the data; nil: nobody is
}

// evalRows is how many sequences one forward takes outside a job: enough to keep
// all threads busy, and few enough for any machine.
const evalRows = 2

// evalTokens is the length of a sequence if EvalConfig names none.
const evalTokens = 512

// calledData is what commands call the argument with the data.
const calledData = "DATA"

// evaluation is a measurement under way.
type evaluation struct {
	EvalConfig
	env        admit.Env
	m          *opened
	spec       data.Spec
	evaluation measure.Evaluation
	answers    []mistake.Answer // those of evaluation, with how they ended
	known      bool             // the model was trained on a file of the data
}

// Eval measures a model on held-out data.
func Eval(ctx context.Context, env admit.Env, c EvalConfig) error {
	var err error
	if c.Model, c.Base, err = admit.FetchModel(ctx, env, c.Model, c.Base); err != nil {
		return err
	}
	if c.Data, err = admit.FetchData(ctx, env, c.Data, source.Validation); err != nil {
		return err
	}
	if len(c.Tasks) > 0 {
		return tasks(ctx, env, c)
	}
	m, err := open(ctx, env, c.Model, c.Base, c.SequenceLength, evalRows, c.Precision)
	if err != nil {
		return err
	}
	defer func() { _ = m.close() }() // a model that was only read from
	files, err := data.HeldOut(env.FS, c.Data)
	if err != nil {
		return err
	}
	known := trainedOn(env.FS, c.Model, m.base.Model, files)
	if known != "" {
		env.Note("the model was trained on %s, so its scores there show what it has memorized; evaluate it on rows that it has not seen", known)
	}
	x := &evaluation{EvalConfig: c, env: env, m: m, known: known != ""}
	if x.spec, err = specFor(env, c.Rows, files, m.base); err != nil {
		return err
	}
	x.spec.SequenceLength, x.spec.Packing, x.spec.CacheDir, x.spec.Threads = m.SeqLen, true, env.CacheDir, env.Device.Info().Threads
	res, err := x.loss(ctx)
	if err != nil {
		return err
	}
	ev := console.Evaluated{Loss: res.Loss, Targets: res.Targets}
	scores, err := x.score(ctx, &ev)
	if err != nil && ctx.Err() == nil {
		return err
	}
	env.Tell(ev) // and of an interrupted evaluation what is there
	for _, s := range scores {
		env.Tell(s)
	}
	return err
}

// specFor is the spec by which files are read for a model: as the user says, and otherwise with the templates of its training.
func specFor(env admit.Env, rows data.Spec, files []string, m *pretrained.Model) (data.Spec, error) {
	trained, err := m.Mapping()
	spec := data.Spec{
		Train: files, Called: calledData, Columns: rows.Columns, Roles: rows.Roles, Template: rows.Template, Encoding: rows.Encoding, SampleBy: rows.SampleBy,
	}.Inherit(trained)
	var parts []string
	for _, part := range slices.Sorted(maps.Keys(spec.Template)) {
		if rows.Template[part] == "" {
			parts = append(parts, part)
		}
	}
	if len(parts) > 0 {
		env.Note("rows are read with data.template of the training of %s: %s", m.Path(), strings.Join(parts, ", "))
	}
	return spec, err
}

// loss measures the held-out loss.
func (x *evaluation) loss(ctx context.Context) (eval.Result, error) {
	prepared, err := data.Prepare(ctx, x.env.FS, x.spec, x.m.Language.Encoder)
	if err != nil {
		return eval.Result{}, err
	}
	row, err := data.FirstExample(ctx, x.env.FS, x.spec)
	if err != nil {
		return eval.Result{}, err
	}
	if text := x.m.Language.Unusual(row); text != "" {
		x.env.Note("%s", text)
	}
	set, err := data.Open(x.env.FS, prepared.Train)
	if err != nil {
		return eval.Result{}, err
	}
	defer set.Close()
	held := x.m.HeldOut(x.env.Device, set)
	held.Limit = x.Limit
	_, end := x.env.Working("measuring the held-out loss")
	defer end()
	return x.evaluation.HeldOut(ctx, measure.Alone{}, held)
}

// score has the model answer questions of the data, and adds to ev how many answers are right to the letter.
func (x *evaluation) score(ctx context.Context, ev *console.Evaluated) ([]console.Event, error) {
	asked := max(x.ExactMatch, x.Answers)
	if asked == 0 {
		return nil, nil
	}
	items, err := x.items(ctx, asked)
	if err != nil {
		return nil, err
	}
	x.noteLeak(ctx, items)
	var written, weighed []metric.Metric
	for _, m := range x.Metrics {
		if m.Count == nil && m.For == nil {
			weighed = append(weighed, m)
		} else {
			written = append(written, m)
		}
	}
	var events []console.Event
	if len(written) > 0 || x.ExactMatch > 0 {
		if events, err = x.answer(ctx, written, items, ev); err != nil {
			return events, err
		}
	}
	more, err := x.weigh(ctx, weighed, items)
	return append(events, more...), err
}

// ask has the model answer questions, and gives the evaluation the answers. It returns the numbers of the questions that are
// answered, which are not all if it is interrupted.
func (x *evaluation) ask(ctx context.Context, qs []Question) (answered []int, err error) {
	done, end := x.env.Working("answering " + console.Plural(len(qs), "question"))
	defer end()
	texts, answers := make([]string, len(qs)), make([]mistake.Answer, len(qs))
	err = x.m.answerEach(ctx, qs, x.MaxNewTokens, func(i int, a mistake.Answer) {
		texts[i], answers[i], answered = a.Text, a, append(answered, i)
		done(int64(len(answered)), int64(len(qs)))
	})
	slices.Sort(answered)
	x.evaluation.Answers, x.answers = those(texts, answered), those(answers, answered)
	return answered, err
}

// those are the elements of a list at some places.
func those[T any](list []T, at []int) (some []T) {
	for _, i := range at {
		some = append(some, list[i])
	}
	return some
}

// answer has the model write answers, and scores them. If it is interrupted, the answers so far are scored.
func (x *evaluation) answer(ctx context.Context, metrics []metric.Metric, items []item, ev *console.Evaluated) ([]console.Event, error) {
	var qs []Question
	var of []item
	for _, it := range items {
		if it.IDs != nil {
			qs, of = append(qs, it.Question), append(of, it)
		}
	}
	metrics, err := suited(metrics, qs)
	if err != nil {
		return nil, err
	}
	answered, stopped := x.ask(ctx, qs)
	if n := len(answered); stopped != nil && (ctx.Err() == nil || n == 0) {
		return nil, stopped
	} else if stopped != nil {
		x.env.Note("interrupted: %d of %s are answered, and the scores are of these", n, console.Plural(len(qs), "question"))
		qs, of = those(qs, answered), those(of, answered)
	}
	exact := Compared(0, qs, x.evaluation.Answers, x.Show, x.env.Tell)
	if x.ExactMatch > 0 {
		ev.ExactMatch, ev.Asked = &exact, len(qs)
	}
	var wanted [][]string
	table := [][]string{{"question", "answer", data.ReferenceColumn, "part"}}
	for i, q := range qs {
		wanted = append(wanted, []string{q.Want})
		if x.Answered != nil {
			x.Answered(q, x.evaluation.Answers[i])
		}
		table = append(table, []string{q.Text, x.evaluation.Answers[i], q.Want, of[i].part})
	}
	var events []console.Event
	for _, m := range metrics {
		rows := m.Counts(x.evaluation.Answers[:len(qs)], wanted)
		table[0] = append(table[0], m.Name)
		for i, row := range rows {
			table[i+1] = append(table[i+1], fmt.Sprintf("%.1f", m.Score(row)))
		}
		events = append(events, byPart(m, of, rows)...)
		if m.Why != nil {
			events = append(events, broken(m, x.evaluation.Answers[:len(qs)])...)
		}
		if m.Classes != nil {
			events = append(events, confused(m, x.evaluation.Answers, qs)...)
		}
	}
	events = append(events, x.mistakes(metrics, of)...)
	if stopped != nil { // a file of all answers that is there stays
		return events, stopped
	}
	return events, x.save(withSystem(table, of))
}

// withSystem adds a last column with the system message of each row, if any has one: training on the table needs it.
func withSystem(table [][]string, of []item) [][]string {
	system := func(it item) string {
		if msgs := it.row.Messages; len(msgs) > 0 && msgs[0].Role == "system" {
			return msgs[0].Content
		}
		return ""
	}
	if !slices.ContainsFunc(of, func(it item) bool { return system(it) != "" }) {
		return table
	}
	table[0] = append(table[0], "system")
	for i, it := range of {
		table[i+1] = append(table[i+1], system(it))
	}
	return table
}

// save writes answers with their scores, if the user wants them.
func (x *evaluation) save(table [][]string) error {
	if x.Save == "" {
		return nil
	}
	var b bytes.Buffer
	if err := sheet.Write(&b, table); err != nil {
		return err
	}
	return vfs.ReplaceFile(x.env.FS, x.Save, b.Bytes())
}

// suited makes metrics for the answers to these questions, and refuses those that can not score them.
func suited(metrics []metric.Metric, qs []Question) ([]metric.Metric, error) {
	if len(metrics) > 0 && len(qs) == 0 {
		return nil, errors.New("the data has no questions with an answer, so there is nothing to score; plain text has a held-out loss, and metrics such as bits_per_byte")
	}
	var wanted []string
	for _, q := range qs {
		wanted = append(wanted, q.Want)
	}
	return fitted(metrics, wanted)
}

// fitted makes metrics for answers like these, and refuses those that can not score them.
func fitted(metrics []metric.Metric, wanted []string) (list []metric.Metric, err error) {
	for _, m := range metrics {
		if m.For != nil {
			if m, err = m.For(wanted); err != nil {
				return nil, fmt.Errorf("metric %s: %w", m.Name, err)
			}
		}
		list = append(list, m)
	}
	return list, unfit(list, wanted)
}

// unfit refuses metrics that can not score answers like these.
func unfit(metrics []metric.Metric, wanted []string) error {
	for _, m := range metrics {
		if m.Unfit == nil {
			continue
		}
		if why := m.Unfit(wanted); why != "" {
			return fmt.Errorf("metric %s: %s", m.Name, why)
		}
	}
	return nil
}
