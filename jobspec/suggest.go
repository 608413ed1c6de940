package jobspec

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/skein-ml/skein/internal/hub"
	"github.com/skein-ml/skein/optim"
)

// Seen is the information about a model and its data from which [Suggest] makes a job file.
type Seen struct {
	Model          string   // path for the job file
	Data           []string // paths for the job file
	Name           string   // name of the job; "": it is named after the data
	Parameters     int64
	Positions      int   // length of the longest sequence that the model takes
	Examples       int64 // number of rows
	Tokens         int64 // number of tokens in all rows
	Sequences      int64 // number of sequences with SequenceTokens tokens that the examples fill; 0: unknown
	SequenceTokens int
	Long           int    // length of a long example in tokens: one in a hundred is longer
	Lengths        []int  // of some examples in tokens, in their order
	HeldRows       int64  // number of rows of validation data, held out or in a file of its own
	Kind           string // of examples: chats, prompts and completions, texts
	Questions      bool   // whether the examples have answers that can be compared with the model's
	Tight          int    // 0 at first; 1, 2, … if the last suggestion needed too much memory
	Loss           Loss   // that Settings ask for, with its defaults; the lengths of examples are then those of whole pairs
	// Settings are the user's own settings, such as "train.steps=8"; [Read] has accepted them.
	Settings []string
}

// TightMax is the largest value of Seen.Tight that has an effect.
const TightMax = 2

// Suggestion has the values for a job file, with a reason for each.
type Suggestion struct {
	Seen
	SequenceLength int
	GlobalBatch    int
	WorldSize      int
	Epochs         int // 0: the job has a number of steps
	Steps          int
	EpochSteps     int // approximate number of steps in an epoch
	LearningRate   string
	Held           int // percentage of the rows that is held out; 0: none

	sequences int64 // in an epoch
}

// Suggest chooses settings for a first run, on which most guides agree, and with which it ends in reasonable time.
func Suggest(s Seen) Suggestion {
	r := Suggestion{Seen: s, WorldSize: 4, GlobalBatch: 8}
	if s.Tight > 0 || s.Parameters > 500e6 {
		r.WorldSize = 1 // each rank needs memory for its own gradients
	}
	if s.Loss.Samples() {
		r.batchOfAnswers()
	} else {
		r.batchOfExamples()
	}
	own := s.setting("data.validation")
	if share, isShare := strings.CutSuffix(own, "%"); isShare {
		percent, _ := strconv.ParseFloat(share, 64) // Read has accepted it
		r.Held = int(math.Ceil(percent))
	} else if own == "" && s.Examples >= 50 {
		// This is enough to see differences between runs, and takes no longer than a few steps.
		const tokens, rows = 20_000, 10
		r.Held = int(min(10, max(1, 100*tokens/max(1, s.Tokens), 100*rows/s.Examples)))
	}
	r.EpochSteps = r.stepsOf(1)
	const first = 1000 // most steps in a first run
	switch {
	case r.EpochSteps > first:
		r.Steps = first
	default:
		r.Epochs = min(3, max(1, first/r.EpochSteps))
	}
	if steps := s.given("train.steps", 0); steps > 0 {
		r.Steps, r.Epochs = steps, 0
	} else if epochs, err := strconv.ParseFloat(s.setting("train.epochs"), 64); err == nil {
		r.Steps, r.Epochs = r.stepsOf(epochs), 0
	}
	r.LearningRate = UsualRate(s.Parameters, Method(s.setting("method")))
	if m := Method(s.setting("method")); m == MethodIA3 || m.Precedes() || s.Loss.Enabled() { // their rates do not depend on the model's size
		usual := Job{Method: m, Train: Train{Loss: s.Loss}}
		usual.EnsureDefaults()
		r.LearningRate = short(usual.Train.Optimizer.LearningRate)
	}
	if rule := optim.Find(s.setting("train.optimizer.name")); rule != nil {
		rate, _ := strconv.ParseFloat(r.LearningRate, 64)
		rate, _ = strconv.ParseFloat(strconv.FormatFloat(rate*rule.Rates.Full.Default/optim.AdamW.Rates.Full.Default, 'g', 3, 64), 64)
		r.LearningRate = short(rate)
	}
	if rate := s.setting("train.optimizer.learningRate"); rate != "" {
		r.LearningRate = rate
	}
	if r.Name == "" {
		r.Name = NameAfter(s.Data[0])
	}
	return r
}

// batchOfExamples chooses the sequences, the batch and the ranks of a job that trains on its rows.
func (r *Suggestion) batchOfExamples() {
	// Several examples share a sequence, so it may well be longer than they are. If the data fill only a few
	// sequences, they are made shorter.
	r.SequenceLength = min(max(power(r.Long), 512), 4096, r.Positions)
	for r.SequenceLength/2 >= max(r.Long, 32) && r.Tokens/int64(r.SequenceLength) < int64(10*r.GlobalBatch) {
		r.SequenceLength /= 2
	}
	r.SequenceLength = r.given("data.sequenceLength", r.filled(r.SequenceLength))
	r.sequences = max(1, r.Tokens*97/100/int64(r.SequenceLength))
	if r.Sequences > 0 && r.SequenceTokens == r.SequenceLength {
		r.sequences = r.Sequences
	}
	for r.GlobalBatch > 1 && r.sequences < int64(4*r.GlobalBatch) {
		r.GlobalBatch /= 2
	}
	r.GlobalBatch = r.given("train.globalBatch", r.GlobalBatch)
	r.WorldSize = r.given("cluster.worldSize", min(r.WorldSize, r.GlobalBatch))
}

// batchOfAnswers chooses them for a job that samples its answers: a sequence has room for one, and a rank has whole groups.
func (r *Suggestion) batchOfAnswers() {
	const prompts = 4 // of a step, at least
	group := max(1, r.Loss.Group)
	r.SequenceLength = r.given("data.sequenceLength", min(power(r.Long+r.Loss.MaxNewTokens), r.Positions))
	r.sequences = max(1, cmp.Or(r.Sequences, r.Examples)) * int64(group)
	ranks := r.given("cluster.worldSize", r.WorldSize)
	r.GlobalBatch = r.given("train.globalBatch", (max(prompts, r.GlobalBatch/group)+ranks-1)/ranks*ranks*group)
	for r.WorldSize > 1 && r.GlobalBatch%(r.WorldSize*group) != 0 {
		r.WorldSize /= 2
	}
	r.WorldSize = r.given("cluster.worldSize", r.WorldSize)
}

// Apart tells whether the validation data is a file of its own.
func (s Seen) Apart() bool {
	own := s.setting("data.validation")
	return own != "" && !strings.HasSuffix(own, "%")
}

// filled returns a length near the given one at which sequences are better filled: where no two examples fit into one,
// nearly half of it would be padding.
func (s Seen) filled(length int) int {
	const much, step = 0.2, 64
	best, least := length, s.padding(length)
	if least < much {
		return length
	}
	for n := (s.Long + step - 1) / step * step; n <= min(length*3/2, s.Positions); n += step {
		if p := s.padding(n); n >= step && p < least-0.02 { // a longer one has to be worth it
			best, least = n, p
		}
	}
	return best
}

// padding is the share of padding in sequences of a length that examples fill one after the other.
func (s Seen) padding(length int) float64 {
	used, sequences, room := 0, 0, 0
	for _, n := range s.Lengths {
		if n = min(n, length); n > room {
			sequences, room = sequences+1, length
		}
		used, room = used+n, room-n
	}
	if sequences < 10 { // the last one counts too much
		return 0
	}
	return 1 - float64(used)/float64(sequences*length)
}

// lora tells whether the user has chosen to train an adapter.
func (s Seen) lora() bool { return s.setting("method") == string(MethodLoRA) }

// UsualRate returns a learning rate that suits models with the given number of parameters. Adapters need about ten
// times the rate for all weights.
func UsualRate(parameters int64, m Method) string {
	for _, x := range []struct {
		below         int64
		full, adapter string
	}{{200e6, "3e-4", "2e-3"}, {500e6, "1e-4", "1e-3"}, {1500e6, "5e-5", "5e-4"}, {4000e6, "2e-5", "2e-4"}, {math.MaxInt64, "1e-5", "1e-4"}} {
		if parameters < x.below && m == MethodLoRA {
			return x.adapter
		} else if parameters < x.below {
			return x.full
		}
	}
	return "1e-5"
}

// power returns the smallest power of two that is not below n.
func power(n int) int {
	p := 1
	for p < n {
		p *= 2
	}
	return p
}

var sideWords = regexp.MustCompile(`-(train|training|data|dataset|sft|messages)$`)

// NameAfter makes a job's name from a file's name: cmudict from cmudict_train.jsonl.
func NameAfter(path string) string {
	stem, _, _ := strings.Cut(filepath.Base(strings.TrimPrefix(path, hub.Prefix)), ".")
	name := strings.Trim(strings.Join(strings.FieldsFunc(strings.ToLower(stem), func(r rune) bool {
		return r > unicode.MaxASCII || !unicode.IsLetter(r) && !unicode.IsDigit(r)
	}), "-"), "-")
	for short := ""; short != name; {
		short, name = name, sideWords.ReplaceAllString(name, "")
	}
	if len(name) > 40 {
		name = strings.Trim(name[:40], "-")
	}
	if name == "" {
		return "tuned"
	}
	return name
}

// stepsOf is the number of steps that some epochs take, as [Job.Resolve] counts them: a batch may hold the end of one epoch and
// the beginning of the next.
func (r Suggestion) stepsOf(epochs float64) int {
	samples := max(1, math.Round(epochs*float64(r.sequences)))
	return int(min(math.MaxInt32, math.Ceil(samples/float64(r.GlobalBatch))))
}

// TotalSteps is the number of steps in the job; an estimate unless the sequences have been counted.
func (r Suggestion) TotalSteps() int {
	if r.Steps > 0 {
		return r.Steps
	}
	if r.sequences == 0 { // not made by Suggest
		return r.Epochs * r.EpochSteps
	}
	return r.stepsOf(float64(r.Epochs))
}

// fewSteps is the number of steps below which a job is measured so seldom that it has nearly ended before the
// patience of train.stopEarly has.
const fewSteps = 100

// Text returns the job file.
func (r Suggestion) Text() string {
	var b strings.Builder
	line := func(text, why string, args ...any) {
		if why != "" {
			text = fmt.Sprintf("%-46s # %s", text, fmt.Sprintf(why, args...))
		}
		b.WriteString(text + "\n")
	}
	steps := r.TotalSteps()
	every := max(1, steps/4)
	line("# Made by skein init. Every key is explained in docs/JOBFILE.md.", "")
	line("kind: FineTune", "")
	line("name: "+Quoted(r.Name), "also names the result, ./%s, and the folder of the checkpoints", r.Name)
	line("model: {base: "+Quoted(r.Model)+"}", "")
	line("data:", "")
	paths := make([]string, len(r.Data))
	for i, p := range r.Data {
		paths[i] = Quoted(p)
	}
	train := paths[0]
	if len(paths) > 1 {
		train = "[" + strings.Join(paths, ", ") + "]"
	}
	line("  train: "+train, "")
	if r.Held > 0 {
		line(fmt.Sprintf("  validation: %d%%", r.Held), "held out for evaluation; or name a file")
	} else if r.setting("data.validation") == "" {
		line(fmt.Sprintf("  # no validation: of %d %s none can be spared; add validation: FILE to evaluate on other data", r.Examples, r.Kind), "")
	}
	line(fmt.Sprintf("  sequenceLength: %d", r.SequenceLength), "99 %% of the %s have at most %d tokens", r.Kind, r.Long)
	line("train:", "")
	if epochs := r.setting("train.epochs"); epochs != "" {
		line("  epochs: "+epochs, "")
	} else if r.Steps > 0 {
		line(fmt.Sprintf("  steps: %d", r.Steps), "one epoch would be about %d", r.EpochSteps)
	} else {
		line(fmt.Sprintf("  epochs: %d", r.Epochs), "about %d steps", steps)
	}
	line(fmt.Sprintf("  globalBatch: %d", r.GlobalBatch), "sequences a step")
	if r.Tight > 1 {
		line("  activationCheckpointing: full", "less memory, more time")
	}
	line("  optimizer: {learningRate: "+r.LearningRate+r.partFactors()+"}", "usual for %s; halve it if the loss jumps", r.rateSuits())
	// A short run needs only a short warm-up, and a first test of a few steps then still has steps after it.
	warm := min(3, steps/4)
	if steps >= 500 {
		warm = steps / 50
	}
	if warm > 0 {
		line(fmt.Sprintf("  schedule: {kind: cosine, warmupSteps: %d, floor: 0.1}", warm), "")
	}
	measured := r.Held > 0 || r.Apart()
	if measured && steps < fewSteps {
		line("  stopEarly: {metric: loss}", "exports the step that is best on held-out data; %d steps are too few to end much earlier", steps)
	} else if measured {
		line("  stopEarly: {metric: loss}", "ends when the held-out loss no longer falls, and exports the best step")
	}
	if measured && r.Questions && !r.Loss.Samples() {
		line("eval: {exactMatch: 4}", "held-out questions that are answered before and after")
	}
	line(fmt.Sprintf("cluster: {worldSize: %d}", r.WorldSize), "the most workers that can share the job; affects the result")
	line(fmt.Sprintf("checkpoint: {every: %d steps}", every), "an interrupted run resumes from the newest")
	return withSettings(b.String(), r.Settings)
}

// rateSuits says for what the learning rate is the usual one.
func (r Suggestion) rateSuits() string {
	switch m := r.setting("method"); {
	case r.Loss.Enabled():
		return "train.loss " + r.Loss.Kind
	case r.lora():
		return "an adapter of a model of this size"
	case m != "" && m != string(MethodFull):
		return "method " + m
	}
	return "all weights of a model of this size"
}

var plainPath = regexp.MustCompile(`^[A-Za-z./][A-Za-z0-9._/+@:-]*$`)

// Quoted adds quotes if YAML would not read a text as a text, for example 2024, true or 1e5.
func Quoted(text string) string {
	var read any
	if plainPath.MatchString(text) && yaml.Unmarshal([]byte(text), &read) == nil && read == any(text) {
		return text
	}
	b, err := json.Marshal(text) // a JSON string is also a YAML string
	if err != nil {
		panic(err) // strings can always be encoded
	}
	return string(b)
}
