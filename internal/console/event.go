// Package console writes what happens in a run, for people and for programs: each event is one line. On a terminal,
// the line of the last step is overwritten by the next. In a pipe, every event has a line of its own. With -o json,
// every line is a JSON object.
package console

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skein-ml/skein/internal/delta"
)

// Event is something that happened in a run. The fields of an implementation are its JSON; Line is its text, without
// the event's name before it.
type Event interface {
	Name() string
	Line() string
}

// Note is a sentence for the user: a warning, or a choice that was made.
type Note struct {
	Text string `json:"text"`
}

// Name implements Event.
func (Note) Name() string { return "note" }

// Line implements Event.
func (e Note) Line() string { return e.Text }

// Prepared says what the job will train, once model and data are open.
type Prepared struct {
	Parameters   int64   `json:"parameters"`
	Trained      int64   `json:"trained,omitempty"` // number of parameters that are trained, of the model or of an adapter; 0: all of the model
	Architecture string  `json:"architecture"`
	ModelBytes   int64   `json:"modelBytes"`
	Examples     int64   `json:"examples"`
	Sequences    int64   `json:"sequences"`
	Padding      float64 `json:"padding"`           // share of padding among the tokens
	Prompts      bool    `json:"prompts,omitempty"` // the sequences are prompts, whose answers the model samples
	NumericClass string  `json:"numericClass"`
	DataHash     string  `json:"dataHash"`
}

// Name implements Event.
func (Prepared) Name() string { return "preparing" }

// Line implements Event.
func (e Prepared) Line() string {
	trained := ""
	if e.Trained > 0 {
		trained = fmt.Sprintf(", %.2fM trained", float64(e.Trained)/1e6)
	}
	data := fmt.Sprintf("%s examples → %s sequences, %.1f %% padding", Count(e.Examples), Count(e.Sequences), 100*e.Padding)
	if e.Prompts {
		data = Count(e.Sequences) + " prompts"
	}
	return fmt.Sprintf("model %.1fM parameters%s, %s, %s · data %s · bits: %s", float64(e.Parameters)/1e6, trained, e.Architecture, Bytes(e.ModelBytes), data, e.NumericClass)
}

// Started says that training begins, or continues from a checkpoint.
type Started struct {
	Steps     int64  `json:"steps"`
	From      int64  `json:"from"` // step of the checkpoint; 0: training begins with the model
	WorldSize int    `json:"worldSize"`
	Workers   int    `json:"workers"`
	Threads   int    `json:"threads"`
	SpecHash  string `json:"specHash"`
}

// Name implements Event.
func (Started) Name() string { return "running" }

// Line implements Event.
func (e Started) Line() string {
	from := "from the start"
	if e.From > 0 {
		from = "from the checkpoint of step " + Count(e.From)
	}
	return fmt.Sprintf("%s steps %s · %s on %s · %s · spec %s",
		Count(e.Steps), from, Plural(e.WorldSize, "rank"), Plural(e.Workers, "worker"), Plural(e.Threads, "thread"), Short(e.SpecHash))
}

// Step is one optimizer step that was taken or skipped.
type Step struct {
	Step            int64   `json:"step"`
	Steps           int64   `json:"steps"`
	Loss            float64 `json:"loss"` // mean over the step's target tokens, in nats
	LearningRate    float64 `json:"learningRate"`
	GradientNorm    float64 `json:"gradientNorm"`
	Targets         int64   `json:"targets"`
	Tokens          int64   `json:"tokens"` // tokens that were read, with or without a target
	TokensPerSecond float64 `json:"tokensPerSecond"`
	Seconds         float64 `json:"seconds"` // duration of the step
	ETASeconds      float64 `json:"etaSeconds"`
	Skipped         string  `json:"skipped,omitempty"` // why the weights were not changed
	Figures         Figures `json:"figures,omitempty"` // of a job with train.loss
}

// Name implements Event.
func (Step) Name() string { return "step" }

// Line implements Event.
func (e Step) Line() string {
	return fmt.Sprintf("%d/%d  %s", e.Step, e.Steps, e.numbers(""))
}

func (e Step) numbers(validation string) string {
	if e.Skipped != "" {
		return "skipped: " + e.Skipped
	}
	value := fmt.Sprintf("loss %.3f%s", e.Loss, validation) + e.Figures.join("  ")
	if e.Figures.rewarded() {
		value = strings.TrimSpace(e.Figures.join("  "))
	}
	return fmt.Sprintf("%s  lr %s  |g| %.2f  %s tok/s  ETA %s",
		value, rate(e.LearningRate), e.GradientNorm, Count(int64(e.TokensPerSecond)), Duration(e.ETASeconds))
}

// Evaluated is the loss on the held-out data.
type Evaluated struct {
	Step       int64   `json:"step"`
	Loss       float64 `json:"loss"`
	Targets    int64   `json:"targets"`
	ExactMatch *int    `json:"exactMatch,omitempty"` // how many of the Asked answers were right; nil: no questions were asked
	Asked      int     `json:"asked,omitempty"`

	TrainingLoss *float64 `json:"trainingLoss,omitempty"` // mean of the steps since the last measurement; nil: there were none
	Best         int64    `json:"best,omitempty"`         // the step that was best so far; 0: no step was measured yet
	Overfitting  string   `json:"overfitting,omitempty"`  // since when, and how it shows; empty: the job does not overfit

	Figures Figures `json:"figures,omitempty"` // of a job with train.loss, whose Targets are its pairs, answers or tokens

	Alone bool `json:"-"` // the loss belongs to a model, not to a step of a job
}

// Name implements Event.
func (Evaluated) Name() string { return "evaluated" }

// Line implements Event.
func (e Evaluated) Line() string {
	line := fmt.Sprintf("%sheld-out loss %.4f over %s targets", ofStep(e.Step, e.Alone), e.Loss, Count(e.Targets))
	if e.Figures.rewarded() {
		line = fmt.Sprintf("%s%s held-out answers", ofStep(e.Step, e.Alone), Count(e.Targets))
	} else if e.Figures != nil {
		line = fmt.Sprintf("%sheld-out loss %.4f", ofStep(e.Step, e.Alone), e.Loss)
	}
	line += e.Figures.join(" · ")
	if e.TrainingLoss != nil && !e.Figures.rewarded() {
		line += fmt.Sprintf(" · training loss %.4f", *e.TrainingLoss)
	}
	if e.ExactMatch != nil {
		line += fmt.Sprintf(" · exact match %d of %d", *e.ExactMatch, e.Asked)
	}
	if e.Overfitting != "" {
		line += " · " + e.Overfitting
	}
	return line
}

// Scored is what the answers of a model are worth by one metric, from 0 to 100.
type Scored struct {
	Metric  string  `json:"metric"`
	Means   string  `json:"means"`
	Score   float64 `json:"score"`
	Low     float64 `json:"low"` // the true score lies from Low to High with a probability of 95 %
	High    float64 `json:"high"`
	Answers int     `json:"answers"`
	Part    string  `json:"part,omitempty"`   // the task or the part of the data, where there are several
	Filter  string  `json:"filter,omitempty"` // of a task: what took the answers out of what was written
	Open    bool    `json:"-"`                // the score is not one of 100, and a smaller one is better
}

// Name implements Event.
func (Scored) Name() string { return "scored" }

// Line implements Event.
func (s Scored) Line() string {
	name, digits := oneLine(s.Metric), 1
	if s.Filter != "" {
		name += " (" + oneLine(s.Filter) + ")"
	}
	if s.Part != "" {
		name = oneLine(s.Part) + ": " + name
	}
	if s.Open {
		digits = 4
	}
	return fmt.Sprintf("%s %.*f, with 95 %% certainty from %.*f to %.*f · %s", name, digits, s.Score, digits, s.Low, digits, s.High, Plural(s.Answers, "answer"))
}

// Broken is a rule that answers break, such as one of a schema.
type Broken struct {
	Metric  string `json:"metric"`
	Rule    string `json:"rule"`
	Answers int    `json:"answers"` // that break it
	Of      int    `json:"of"`
}

// Name implements Event.
func (Broken) Name() string { return "broken" }

// Line implements Event.
func (b Broken) Line() string {
	return fmt.Sprintf("%s in %d of %s: %s", oneLine(b.Metric), b.Answers, Plural(b.Of, "answer"), oneLine(b.Rule))
}

// Confused is a line of the table that says which classes a model takes for which.
type Confused struct {
	Class string         `json:"class"`
	Right int            `json:"right"`
	Of    int            `json:"of"`    // questions whose answer is the class
	Taken map[string]int `json:"taken"` // for other classes
	None  int            `json:"none"`  // answers that name no class
}

// Name implements Event.
func (Confused) Name() string { return "class" }

// Line implements Event.
func (c Confused) Line() string {
	line := fmt.Sprintf("%s: right %d of %d", oneLine(c.Class), c.Right, c.Of) + each(c.Taken, func(other string, n int) string {
		return fmt.Sprintf(" · taken for %s %d", oneLine(other), n)
	})
	if c.None > 0 {
		line += fmt.Sprintf(" · no class %d", c.None)
	}
	return line
}

// Contestant is a model in a comparison.
type Contestant struct {
	Model   string   `json:"model"`
	Scores  []Part   `json:"scores"`         // from 0 to 100
	Loss    *float64 `json:"loss,omitempty"` // on the data that the questions are from
	Tokens  float64  `json:"tokensPerAnswer"`
	Seconds float64  `json:"secondsPerAnswer"`
	Read    float64  `json:"tokensPerQuestion"`
	Cost    *float64 `json:"costPerRequest,omitempty"` // by the price that the user has named
	Answers int      `json:"answers"`
}

// Part is a score by one metric, or in one field.
type Part struct {
	Of    string  `json:"of"`
	Score float64 `json:"score"`
}

// Name implements Event.
func (Contestant) Name() string { return "contestant" }

// Line implements Event.
func (c Contestant) Line() string {
	var scores []string
	for _, p := range c.Scores {
		scores = append(scores, fmt.Sprintf("%s %.1f", oneLine(p.Of), p.Score))
	}
	line := ContestantLabel(c.Model) + ": " + strings.Join(scores, " · ")
	if c.Loss != nil {
		line += fmt.Sprintf(" · held-out loss %.4f", *c.Loss)
	}
	line += fmt.Sprintf(" · %.0f tokens in %.2g s an answer", c.Tokens, c.Seconds)
	if c.Cost != nil {
		line += fmt.Sprintf(", which costs %.2g with its %.0f tokens of question", *c.Cost, c.Read)
	}
	return line
}

// Judged is what a model says of the answers of two others.
type Judged struct {
	Judge   string         `json:"judge"`
	Model   string         `json:"model"`
	With    string         `json:"with"`
	Won     int            `json:"won"` // pairs in which Model is better
	Lost    int            `json:"lost"`
	Tied    int            `json:"tied"`
	Flipped int            `json:"flipped"`         // of those tied, pairs whose verdict changed with the order
	First   *float64       `json:"first,omitempty"` // share of verdicts for the answer that was shown first; 0.5 is without bias
	Missing map[string]int `json:"missing,omitempty"`
}

// Name implements Event.
func (Judged) Name() string { return "judged" }

// Line implements Event.
func (j Judged) Line() string {
	line := fmt.Sprintf("%s prefers %s %d times and %s %d times, %d are alike", oneLine(j.Judge), oneLine(j.Model), j.Won, ContestantLabel(j.With), j.Lost, j.Tied)
	if j.Flipped > 0 {
		line += fmt.Sprintf(" (%d only because the verdict changed with the order)", j.Flipped)
	}
	if j.First != nil {
		line += fmt.Sprintf(" · %.0f %% of verdicts are for the answer shown first", 100**j.First)
	}
	return line + each(j.Missing, func(why string, n int) string { return fmt.Sprintf(" · missing %d: %s", n, oneLine(why)) })
}

// each joins what text says of every count, in the order of names.
func each(counts map[string]int, text func(name string, n int) string) string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		b.WriteString(text(name, counts[name]))
	}
	return b.String()
}

// FewShotBase is the name, in JSON, of the base when its prompt has examples or a system message.
const FewShotBase = "base with help"

// ContestantLabel is the name of a compared model in text.
func ContestantLabel(name string) string {
	if name == FewShotBase {
		return "few-shot base"
	}
	return oneLine(name)
}

// Compared is what a comparison of two models shows.
type Compared struct {
	Model   string  `json:"model"`
	With    string  `json:"with"`
	On      string  `json:"on"` // a metric or a field
	By      float64 `json:"by"` // points of 100
	Low     float64 `json:"low"`
	High    float64 `json:"high"`
	Chance  float64 `json:"chance"`          // probability of such a difference between equally good models
	Verdict string  `json:"verdict"`         // better, worse or cannot tell
	Known   bool    `json:"known,omitempty"` // Model was trained on the rows that were asked

	Questions int `json:"questions,omitempty"` // on which the verdict rests
}

// Name implements Event.
func (Compared) Name() string { return "compared" }

// Line implements Event.
func (c Compared) Line() string {
	if c.Questions > 0 {
		return c.verdict() + " · " + Plural(c.Questions, "question")
	}
	return c.verdict()
}

func (c Compared) verdict() string {
	model, with, on := oneLine(c.Model), ContestantLabel(c.With), oneLine(c.On)
	if c.Verdict != "better" && c.Verdict != "worse" {
		return fmt.Sprintf("cannot tell whether %s is better than %s by %s: %+.1f points, p = %.2g", model, with, on, c.By, c.Chance)
	}
	if c.Known {
		on += " at rows that it was trained on, which says little of others"
	}
	return fmt.Sprintf("%s is %s than %s by %s: %+.1f points, with 95 %% certainty from %+.1f to %+.1f", model, c.Verdict, with, on, c.By, c.Low, c.High)
}

// Answered is the answer of the model to a prompt.
type Answered struct {
	Step   int64  `json:"step"`
	Prompt string `json:"prompt"`
	Answer string `json:"answer"`
	Want   string `json:"want,omitempty"`
	Alone  bool   `json:"-"` // as in Evaluated
}

// Name implements Event.
func (Answered) Name() string { return "answer" }

// Line implements Event.
func (e Answered) Line() string {
	line := fmt.Sprintf("%s%s → %s", ofStep(e.Step, e.Alone), oneLine(e.Prompt), oneLine(e.Answer))
	if e.Want != "" {
		line += fmt.Sprintf("   (is: %s)", oneLine(e.Want))
	}
	return line
}

func ofStep(step int64, alone bool) string {
	if alone {
		return ""
	}
	return fmt.Sprintf("step %d · ", step)
}

// Published says that a checkpoint is complete, so that training can continue from it.
type Published struct {
	Step           int64   `json:"step"`
	Bytes          int64   `json:"bytes"`
	Seconds        float64 `json:"seconds"`        // time from its beginning until training could continue from it; the disk takes most of it
	BlockedSeconds float64 `json:"blockedSeconds"` // time for which training had to wait
	WeightsHash    string  `json:"weightsHash"`
	Path           string  `json:"path"`
}

// Name implements Event.
func (Published) Name() string { return "published" }

// Line implements Event.
func (e Published) Line() string {
	beside := ""
	if e.Step > 0 && e.BlockedSeconds < e.Seconds { // step 0 is written before training begins
		beside = fmt.Sprintf(" beside training, which waited %.2f s", e.BlockedSeconds)
	}
	return fmt.Sprintf("step %d · %s in %.1f s%s · weights %s", e.Step, Bytes(e.Bytes), e.Seconds, beside, Short(e.WeightsHash))
}

// Done is the end of a successful run.
type Done struct {
	Steps        int64    `json:"steps"`
	Targets      int64    `json:"targets"`
	Tokens       int64    `json:"tokens"`
	Seconds      float64  `json:"seconds"`
	LossBefore   *float64 `json:"lossBefore,omitempty"` // loss on held-out data; nil: none was measured
	LossAfter    *float64 `json:"lossAfter,omitempty"`
	Rewarded     bool     `json:"rewarded,omitempty"` // the losses are negative rewards
	Best         int64    `json:"best,omitempty"`     // the step that was best on held-out data; 0: none was measured
	WeightsHash  string   `json:"weightsHash"`
	Exported     string   `json:"exported,omitempty"`
	ExportedStep int64    `json:"exportedStep,omitempty"` // of a job that exports its best step
	Stopped      string   `json:"stopped,omitempty"`      // at which step the job ended early, and why; empty: it took all its steps
	Doubt        string   `json:"doubt,omitempty"`        // why the model may be worse than its held-out loss tells; empty: nothing speaks for that
	Lineage      string   `json:"lineage,omitempty"`
	Store        string   `json:"store,omitempty"`      // folder of the job's checkpoints, if the run was on this machine
	StoreBytes   int64    `json:"storeBytes,omitempty"` // size of the checkpoints
	Removable    string   `json:"-"`                    // folder that may be deleted to free this space
	Next         string   `json:"-"`                    // a command to run next

	Delta *delta.Report `json:"delta,omitempty"` // how far the exported weights are from the base's; nil: not measured
}

// Name implements Event.
func (Done) Name() string { return "done" }

// Line implements Event.
func (e Done) Line() string {
	parts := []string{fmt.Sprintf("%s steps, %s tokens in %s", Count(e.Steps), Count(e.Tokens), Duration(e.Seconds))}
	if e.Stopped != "" {
		parts = append(parts, e.Stopped)
	}
	if e.LossBefore != nil && e.LossAfter != nil && e.Rewarded {
		parts = append(parts, fmt.Sprintf("held-out reward %.3f → %.3f", 0-*e.LossBefore, 0-*e.LossAfter))
	} else if e.LossBefore != nil && e.LossAfter != nil {
		parts = append(parts, fmt.Sprintf("val %.3f → %.3f", *e.LossBefore, *e.LossAfter))
	}
	parts = append(parts, "weights "+Short(e.WeightsHash))
	if e.Exported != "" {
		exported := "exported " + e.Exported
		if !strings.ContainsAny(e.Exported, `/\`) { // a name alone does not look like a folder
			exported = "exported ./" + e.Exported
		}
		if e.ExportedStep > 0 && e.Best > 0 && e.Best != e.ExportedStep {
			exported += fmt.Sprintf(", the weights of step %d; step %d was the best on held-out data, but its checkpoint is gone", e.ExportedStep, e.Best)
		} else if e.ExportedStep > 0 {
			exported += fmt.Sprintf(", the weights of step %d, the best on held-out data", e.ExportedStep)
		}
		parts = append(parts, exported)
	}
	if e.Doubt != "" {
		parts = append(parts, e.Doubt)
	}
	return strings.Join(parts, " · ")
}

// advice has the lines that follow for the user.
func (e Done) advice() (lines []string) {
	if e.StoreBytes > 0 {
		lines = append(lines, fmt.Sprintf("checkpoints take %s; once the result is kept, %s may be deleted", Bytes(e.StoreBytes), e.Removable))
	}
	if e.Next != "" {
		lines = append(lines, "next: "+e.Next)
	}
	return lines
}

// Bytes writes a size in decimal units, which are usual for disks and models.
func Bytes(n int64) string {
	for _, u := range []struct {
		size float64
		name string
	}{{1e12, "TB"}, {1e9, "GB"}, {1e6, "MB"}, {1e3, "kB"}} {
		if x := float64(n) / u.size; x >= 1 {
			return fmt.Sprintf("%.3g %s", x, u.name)
		}
	}
	return fmt.Sprintf("%d B", n)
}

// Count writes n with commas between thousands.
func Count(n int64) string {
	digits := fmt.Sprint(n)
	sign := ""
	if n < 0 {
		sign, digits = "-", digits[1:]
	}
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return sign + digits
}

// Duration writes seconds in the usual units: 16s, 4m10s, 2h05m.
func Duration(seconds float64) string {
	d := time.Duration(seconds * float64(time.Second)).Round(time.Second)
	if d < time.Hour {
		return d.String()
	}
	return fmt.Sprintf("%dh%02dm", int(d.Hours()), int(d.Minutes())%60)
}

// Short is the beginning of a hash, which is enough to see whether two hashes differ.
func Short(hash string) string {
	if len(hash) <= 12 {
		return hash
	}
	return hash[:12] + "…"
}

// ShellWord writes s so that a shell reads it as one word.
func ShellWord(s string) string {
	if s != "" && !strings.ContainsAny(s, " \t\n'\"`$&|;<>()*?[]{}!#~\\") {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// Plural is a number of things, such as 1 worker or 2 workers.
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// rate writes a learning rate as in recipes: 3.0e-4, not 3.0e-04.
func rate(x float64) string {
	return strings.NewReplacer("e-0", "e-", "e+0", "e").Replace(fmt.Sprintf("%.1e", x))
}

// oneLine removes line breaks and control characters from text of a model or a user, so that an event stays on one
// line and cannot control the terminal.
func oneLine(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\n' || r == '\t' || r == '\r':
			return ' '
		case r < ' ' || r >= 0x7f && r < 0xa0:
			return '�'
		}
		return r
	}, strings.TrimSpace(s))
}
