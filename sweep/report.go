package sweep

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/jobspec"
)

// Report is a sweep as people and programs read it, at any point of its course.
type Report struct {
	ID       string    `json:"id"`
	Name     string    `json:"name"`
	Phase    string    `json:"phase"`            // running, done, failed or canceled
	Reason   string    `json:"reason,omitempty"` // why it has no result
	Search   string    `json:"search"`
	Planned  int       `json:"planned"` // number of trials
	Rungs    int       `json:"rungs"`
	Keys     []Effect  `json:"keys"`   // in the order of the job file
	Trials   []Row     `json:"trials"` // those that came furthest first, then by loss
	Verdict  string    `json:"verdict,omitempty"`
	Notes    []string  `json:"notes,omitempty"`
	Failures []Failure `json:"failures,omitempty"`
	Winner   *Winner   `json:"winner,omitempty"`
}

// Row is a trial in a report.
type Row struct {
	Trial   int               `json:"trial"`
	Name    string            `json:"name"`
	Job     string            `json:"job"`   // its id in a cluster, else its name
	State   string            `json:"state"` // running, waiting, stopped, failed, finished or winner
	Why     string            `json:"why,omitempty"`
	Values  map[string]string `json:"values"` // by key, as YAML
	Step    int64             `json:"step"`
	Steps   int64             `json:"steps"`
	Tokens  int64             `json:"tokens"`
	Weights string            `json:"weights,omitempty"`
	Losses  []float64         `json:"losses,omitempty"` // on held-out data, at each rung that it has reached
	Within  *compare.Interval `json:"within,omitempty"` // of the last of them
	// Behind is the loss less that of the first row, for trials that have come as far and measure the same loss.
	Behind *compare.Difference `json:"behind,omitempty"`
}

// Winner is the best trial.
type Winner struct {
	Trial   int    `json:"trial"`
	Name    string `json:"name"`
	Weights string `json:"weights"`
	Export  string `json:"export,omitempty"`
	JobFile string `json:"jobFile"` // its text
}

// Summary is a sweep in a list.
type Summary struct {
	ID      string `json:"id"`
	Name    string `json:"name"`
	Phase   string `json:"phase"`
	Started int    `json:"started"` // trials
	Planned int    `json:"planned"`
}

// NewSummary describes a sweep of so many trials.
func NewSummary(id, name string, planned int, s State) Summary {
	return Summary{ID: id, Name: name, Phase: s.Phase(), Started: len(s.Trials), Planned: planned}
}

// Phases of a sweep.
const (
	Running  = "running"
	Done     = "done"
	Failed   = "failed"
	Canceled = "canceled"
)

// Phase is where a sweep is. One that was canceled has a failure that begins with that word.
func (s State) Phase() string {
	switch {
	case strings.HasPrefix(s.Failure, Canceled):
		return Canceled
	case s.Failure != "":
		return Failed
	case s.Export != "":
		return Done
	}
	return Running
}

// heldOutLoss scores parts of the held-out data.
var heldOutLoss = metric.Metric{Name: "loss", Open: true, Score: func(sums []float64) float64 { return sums[0] / sums[1] }}

// partsLeast is the number of parts below which no difference reaches the 5 % level of a paired test.
const partsLeast = 6

// NewReport sorts and compares the trials of a sweep.
func NewReport(id string, spec *jobspec.Sweep, s State) Report {
	r := Report{
		ID: id, Name: spec.Name, Phase: s.Phase(), Reason: s.Failure, Search: spec.Search, Planned: spec.Trials, Rungs: spec.Rungs,
		Keys: effects(spec, s), Trials: []Row{}, Failures: Failures(spec, s),
	}
	if warning := scaleWarning(spec); warning != "" {
		r.Notes = append(r.Notes, warning)
	}
	for i := range s.Trials {
		r.Trials = append(r.Trials, newRow(spec, s, i+1))
	}
	reached := func(row Row) int {
		if row.State == Failed {
			return -1
		}
		return len(row.Losses)
	}
	slices.SortStableFunc(r.Trials, func(a, b Row) int {
		if by := reached(b) - reached(a); by != 0 || reached(a) <= 0 {
			return by
		}
		return cmp.Compare(a.Losses[len(a.Losses)-1], b.Losses[len(b.Losses)-1])
	})
	if len(r.Trials) > 0 && reached(r.Trials[0]) > 0 {
		peers := slices.IndexFunc(r.Trials, func(row Row) bool { return reached(row) < reached(r.Trials[0]) })
		if peers < 0 {
			peers = len(r.Trials)
		}
		r.compare(spec, s, r.Trials[:peers])
	}
	if s.Winner != 0 {
		r.crown(spec, s)
	}
	return r
}

func newRow(spec *jobspec.Sweep, s State, number int) Row {
	t := s.Trials[number-1]
	row := Row{Trial: number, Name: spec.TrialName(number), Why: cmp.Or(t.Failure, t.Stopped), Values: map[string]string{}}
	row.Job = cmp.Or(t.Job, spec.Name+"-"+row.Name)
	for i, k := range spec.Keys {
		row.Values[k.Path] = t.Values[i]
	}
	switch {
	case number == s.Winner:
		row.State = "winner"
	case t.Failure != "":
		row.State = Failed
	case len(t.Scores) == spec.Rungs:
		row.State = "finished"
	case t.Stopped != "" || s.Over():
		row.State = "stopped"
	case t.Due():
		row.State = Running
	default:
		row.State = "waiting"
	}
	for _, score := range t.Scores {
		row.Losses = append(row.Losses, score.Loss)
		row.Step, row.Steps, row.Tokens, row.Weights = score.Step, score.Steps, score.Tokens, score.Weights
	}
	if len(t.Scores) > 0 && len(t.last().Parts) > 1 {
		row.Within = new(compare.Around(heldOutLoss, counts(t.last())))
	}
	return row
}

func counts(s Score) (rows [][]float64) {
	for _, p := range s.Parts {
		rows = append(rows, []float64{p.Loss, float64(p.Targets)})
	}
	return rows
}

// compare holds rows that have come equally far against the first of them.
func (r *Report) compare(spec *jobspec.Sweep, s State, rows []Row) {
	best := s.Trials[rows[0].Trial-1].last()
	alike, unpaired, rescaled := []int{rows[0].Trial}, false, false
	for i := 1; i < len(rows); i++ {
		if !sameScale(spec, rows[i], rows[0]) {
			rescaled = true
			continue
		}
		d, paired := behind(s.Trials[rows[i].Trial-1].last(), best, rows[i].Within, rows[0].Within)
		rows[i].Behind, unpaired = &d, unpaired || !paired
		if d.Verdict == compare.Unclear {
			alike = append(alike, rows[i].Trial)
		}
	}
	switch {
	case len(rows) == 1:
		r.Verdict = rows[0].Name + " is the only trial that has come so far"
	case rescaled:
		r.Verdict = rows[0].Name + " has the lowest held-out loss, but other trials measure another loss, so it need not be the best"
	case len(alike) == 1:
		r.Verdict = fmt.Sprintf("%s is better than the next best, %s, by %.4f in held-out loss", rows[0].Name, rows[1].Name, rows[1].Behind.By)
	default:
		r.Verdict = fmt.Sprintf("these %d cannot be told apart on the held-out data: %s", len(alike), names(spec, alike))
	}
	if s.Winner == 0 && !s.Over() {
		r.Verdict = "so far, " + r.Verdict
	}
	if len(best.Parts) < partsLeast {
		r.Notes = append(r.Notes, fmt.Sprintf("data.validation has %s, too few to tell any trials apart; hold out a hundred or more", console.Plural(len(best.Parts), "example")))
	}
	if unpaired {
		r.Notes = append(r.Notes, "some trials tokenize, pack or mask the held-out data differently: they are compared by their intervals alone, and losses over other tokens are not comparable")
	}
}

// behind compares a score with the best. The test is paired if both have the same parts.
func behind(s, best Score, within, bestWithin *compare.Interval) (d compare.Difference, paired bool) {
	d = compare.Difference{By: s.Loss - best.Loss, Chance: 1, Verdict: compare.Unclear}
	d.Within = compare.Interval{Low: d.By, High: d.By}
	paired = slices.EqualFunc(s.Parts, best.Parts, func(a, b Part) bool { return a.Targets == b.Targets })
	switch {
	case within == nil || bestWithin == nil:
	case paired:
		if d = compare.Paired(heldOutLoss, counts(s), counts(best)); d.Verdict != compare.Unclear {
			d.Verdict = compare.Worse // a higher loss
		}
	default:
		if d.Within = (compare.Interval{Low: within.Low - bestWithin.High, High: within.High - bestWithin.Low}); d.Within.Low > 0 {
			d.Chance, d.Verdict = 0.05, compare.Worse // at most
		}
	}
	return d, paired
}

// crown adds the winner.
func (r *Report) crown(spec *jobspec.Sweep, s State) {
	t := s.Trials[s.Winner-1]
	r.Winner = &Winner{Trial: s.Winner, Name: spec.TrialName(s.Winner), Weights: t.last().Weights, Export: s.Export}
	text, err := spec.JobFile(t.Values)
	if err != nil { // a newer release has written the sweep
		r.Notes = append(r.Notes, fmt.Sprintf("the winner's job file cannot be made by this version: %v", err))
		return
	}
	r.Winner.JobFile = fmt.Sprintf("# %s of the sweep %s: held-out loss %.4f, weights %s\n%s", r.Winner.Name, spec.Name, t.last().Loss, t.last().Weights, text)
	for i, k := range spec.Keys {
		at, edge := k.Position(t.Values[i]), 0.05
		if n := k.Count(); n > 0 {
			edge = max(edge, 1/float64(n))
		}
		if ordered(k) && k.Count() != 2 && r.Keys[i].Share >= 0.2 && min(at, 1-at) < edge && t.Values[i] != "0" {
			r.Notes = append(r.Notes, fmt.Sprintf("the winner's %s, %s, is at the edge of what was tried; a better one may lie beyond", k.Path, t.Values[i]))
		}
	}
}

// Text is the report for a terminal.
func (r Report) Text() string {
	header := []string{"TRIAL"}
	for _, k := range r.Keys {
		header = append(header, k.Label)
	}
	header = append(header, "STEP", "HELD-OUT LOSS (95 %)", "BEHIND THE BEST", "STATE")
	var rows [][]string
	for _, t := range r.Trials {
		cells := []string{t.Name}
		for _, k := range r.Keys {
			cells = append(cells, console.Clip(t.Values[k.Key], 40))
		}
		var step, loss, behind string
		if len(t.Losses) > 0 {
			step, loss = fmt.Sprintf("%d/%d", t.Step, t.Steps), fmt.Sprintf("%.4f", t.Losses[len(t.Losses)-1])
		}
		if t.Within != nil {
			loss += fmt.Sprintf(" (%.3f to %.3f)", t.Within.Low, t.Within.High)
		}
		if d := t.Behind; d != nil {
			behind = fmt.Sprintf("%+.4f (%+.3f to %+.3f) %s", d.By, d.Within.Low, d.Within.High, d.Verdict)
		}
		rows = append(rows, append(cells, step, loss, behind, t.State))
	}
	var b strings.Builder
	b.WriteString(console.Table(header, rows) + "\n")
	line := func(name, text string) { fmt.Fprintf(&b, "%-11s %s\n", name, text) }
	if r.Verdict != "" {
		line("verdict", r.Verdict)
	}
	keys := slices.Clone(r.Keys)
	slices.SortStableFunc(keys, func(a, b Effect) int { return cmp.Compare(b.Share, a.Share) })
	for _, k := range keys {
		if k.Text != "" {
			line("key", k.Key+" "+k.Text)
		}
	}
	for _, f := range r.Failures {
		line("failed", fmt.Sprintf("%s: %s", names(&jobspec.Sweep{Trials: r.Planned}, f.Trials), f.Reason))
	}
	for _, note := range r.Notes {
		line("note", note)
	}
	return b.String()
}
