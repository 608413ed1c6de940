// Package report writes how a job went as one HTML file to send to a colleague: the verdict, the curves, the model's
// answers, data, settings, what it cost, and what the weights were made of. The file asks no network for anything, and
// what users and models wrote is text in it.
package report

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/curve"
	"github.com/skein-ml/skein/internal/delta"
)

// Report is what is told of a job.
type Report struct {
	Job     client.Job
	History client.History
	Tokens  int64   // that it has trained on; 0: not known
	Seconds float64 // that it has trained; 0: not known
	Data    string  // hash of the prepared data
	Chain   []Link  // its checkpoints, ascending
	Build   string  // version of this program
	Made    time.Time

	Delta *delta.Report // how far its weights have moved; nil: not known
}

// Link is a checkpoint in what made the weights.
type Link struct {
	Step    int64
	Weights string // hash
}

// Write writes the file.
func (r *Report) Write(w io.Writer) error {
	var out bytes.Buffer
	if err := r.view().page().Render(&out); err != nil {
		return err
	}
	_, err := w.Write(out.Bytes())
	return err
}

// fact is a name with a value.
type fact struct{ Name, Value string }

// answered is a question with its answers, one for each step.
type answered struct {
	Prompt, Want string
	Answers      []said
}

type said struct {
	Text  string
	Right bool
}

// view is what the page shows.
type view struct {
	Name, ID, Phase string
	Verdict         client.Verdict
	Reason          string // why the job failed
	Figures         []fact
	Charts          []chart
	AnswerHeads     []string
	Answers         []answered
	Wanted          bool
	Cost, Data      []fact
	Settings        []fact
	Lineage         []fact
	Chain           []Link
	Build, Made     string
	Delta           *deltaView
}

func (r *Report) view() view {
	j := r.Job
	v := view{
		Name: j.Name, ID: j.ID, Phase: j.Phase, Verdict: j.Verdict(r.History), Charts: charts(r.History), Chain: newest(r.Chain), Build: r.Build,
		Made: r.Made.Format("2 January 2006, 15:04 MST"), Delta: newDeltaView(r.Delta),
	}
	if j.Phase == "failed" {
		v.Reason = j.Reason
	}
	v.Figures = append(v.Figures, fact{"Steps", console.Count(j.Step) + " of " + console.Count(j.Steps)})
	for _, f := range []fact{{"Held-out loss", curve.HeldOut}, {"Training loss", curve.Loss}, {"Exact match", curve.ExactMatch}} {
		if s := r.History.Find(f.Value); s != nil && len(s.Means) > 0 {
			v.Figures = append(v.Figures, fact{f.Name, went(s, j.Step)})
		}
	}
	v.answers(r.History.Answers)
	v.cost(r)
	spec := leaves(j.Spec)
	for _, s := range spec {
		if strings.HasPrefix(s.Name, "model.") || strings.HasPrefix(s.Name, "data.") {
			v.Data = append(v.Data, s)
		} else {
			v.Settings = append(v.Settings, s)
		}
	}
	for _, f := range []fact{{"Bits", j.NumericClass}, {"Resolved job, sha256", j.SpecHash}, {"Prepared data, sha256", r.Data}} {
		if f.Value != "" {
			v.Lineage = append(v.Lineage, f)
		}
	}
	return v
}

// went says how a measurement went until a step.
func went(s *client.Series, step int64) string {
	first := number(s.Means[0])
	switch {
	case len(s.Means) > 1:
		return first + " → " + number(s.Means[len(s.Means)-1])
	case s.Steps[0] > 0:
		return first
	case step > 0:
		return first + " before, not measured since"
	}
	return first + " before training"
}

// cost says what the job took.
func (v *view) cost(r *Report) {
	if r.Seconds > 0 {
		v.Cost = append(v.Cost, fact{"Trained for", console.Duration(r.Seconds)})
	}
	if r.Tokens > 0 {
		v.Cost = append(v.Cost, fact{"Tokens", console.Count(r.Tokens)})
	}
	if g := r.Job.Goodput; g != nil {
		for _, p := range []struct {
			name    string
			seconds float64
		}{
			{"Training", g.Productive}, {"Checkpoints", g.Checkpoint}, {"Measuring", g.Evaluation}, {"Waiting for data", g.DataWait}, {"Recovery", g.Recovery},
			{"Done again", g.Rework}, {"Paused or queued", g.Paused}, {"Preparing", g.Preparing},
		} {
			if p.seconds >= .5 {
				v.Cost = append(v.Cost, fact{p.name, console.Duration(p.seconds)})
			}
		}
	}
}

// answers puts the answers of each step beside each other.
func (v *view) answers(list []client.Answer) {
	var steps []int64
	for _, a := range list {
		if !slices.Contains(steps, a.Step) {
			steps = append(steps, a.Step)
		}
		v.Wanted = v.Wanted || a.Want != ""
	}
	slices.Sort(steps)
	for _, s := range steps {
		head := "After step " + console.Count(s)
		if s == 0 {
			head = "Before training"
		}
		v.AnswerHeads = append(v.AnswerHeads, head)
	}
	for _, a := range list {
		at := slices.IndexFunc(v.Answers, func(b answered) bool { return b.Prompt == a.Prompt })
		if at < 0 {
			at = len(v.Answers)
			v.Answers = append(v.Answers, answered{Prompt: a.Prompt, Answers: make([]said, len(steps))})
		}
		v.Answers[at].Want = cmp.Or(v.Answers[at].Want, a.Want)
		v.Answers[at].Answers[slices.Index(steps, a.Step)] = said{a.Answer, a.Want != "" && a.Answer == a.Want}
	}
}

// chainMax is how many checkpoints are listed.
const chainMax = 20

func newest(chain []Link) []Link { return chain[max(0, len(chain)-chainMax):] }

// number writes a measurement with four digits.
func number(v float32) string { return strconv.FormatFloat(float64(v), 'g', 4, 32) }

// leaves writes the values of a JSON object as lines with their paths, in order.
func leaves(spec json.RawMessage) []fact {
	dec := json.NewDecoder(bytes.NewReader(spec))
	dec.UseNumber()
	var tree any
	if dec.Decode(&tree) != nil {
		return nil
	}
	var list []fact
	var walk func(path string, v any)
	walk = func(path string, v any) {
		switch v := v.(type) {
		case map[string]any:
			for name, inner := range v {
				walk(strings.TrimPrefix(path+"."+name, "."), inner)
			}
		case []any:
			var parts []string
			for _, item := range v {
				parts = append(parts, fmt.Sprint(item))
			}
			list = append(list, fact{path, strings.Join(parts, ", ")})
		default:
			list = append(list, fact{path, fmt.Sprint(v)})
		}
	}
	walk("", tree)
	slices.SortFunc(list, func(a, b fact) int { return cmp.Compare(a.Name, b.Name) })
	return list
}
