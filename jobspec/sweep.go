package jobspec

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// The ways in which a sweep chooses its trials.
const (
	SearchGrid   = "grid"
	SearchRandom = "random"
	SearchBayes  = "bayes"
)

// Limits and defaults of a sweep.
const (
	TrialsMax      = 500
	sweepKeysMax   = 16
	halvingMax     = 16
	rungsMax       = 6
	sweepNameMax   = nameMax - len("-t500")
	trialsDefault  = 16
	rungsDefault   = 3
	bayesAtATime   = 4
	rangeDigitsMax = 15
)

// Sweep is a search over keys of a job. Each trial is an ordinary job: Template with one value for each key.
type Sweep struct {
	Search   string `json:"search" doc:"grid, random or bayes (TPE); default: grid if all keys are lists and trials is not set, otherwise bayes"`
	Trials   int    `json:"trials" doc:"number of trials, at most 500; default: 16, or all combinations of a grid"`
	Halving  int    `json:"halving,omitempty" doc:"successive halving: after each rung the best one in so many trials go on, such as 3; default: every trial runs to its end"`
	Rungs    int    `json:"rungs" doc:"how often trials are compared with halving, the end included; default: up to 3"`
	Parallel int    `json:"parallel,omitempty" doc:"most trials at a time; default: as many as there is room for; with bayes 4, and it affects which trials are proposed"`
	Seed     uint64 `json:"seed,omitempty" doc:"seed of the search"`

	Name     string     `json:"name"`     // of the job
	Keys     []SweepKey `json:"keys"`     // in the order of the file
	Template string     `json:"template"` // the job file without its sweep
}

// SweepKey is a key of the job file with the values that it may take: a list, or a range of numbers.
type SweepKey struct {
	Path   string   `json:"path"`
	Values []string `json:"values,omitempty"` // of a list, as YAML; null leaves the key out
	// Sent are the values as a cluster finds them, if they are paths; see [Job.MoveSweep].
	Sent []string `json:"sent,omitempty"`

	Min   float64 `json:"min,omitempty"`
	Max   float64 `json:"max,omitempty"`
	Log   bool    `json:"log,omitempty"`   // the range is uniform in the logarithm
	Whole bool    `json:"whole,omitempty"` // the range has whole numbers only
}

// Count is the number of values that the key may take; 0: any number.
func (k SweepKey) Count() int {
	switch {
	case len(k.Values) > 0:
		return len(k.Values)
	case k.Whole:
		return int(k.Max-k.Min) + 1
	}
	return 0
}

// bounds are the ends of a range on its scale. Each whole number has a stretch around it.
func (k SweepKey) bounds() (lo, hi float64) {
	if lo, hi = k.Min, k.Max; k.Whole {
		lo, hi = lo-0.5, hi+0.5
	}
	if k.Log {
		return math.Log(lo), math.Log(hi)
	}
	return lo, hi
}

// At is the value at a position from 0 to 1 of the list or range. A number has no more digits than its position needs.
func (k SweepKey) At(position float64) string {
	if n := len(k.Values); n > 0 {
		return k.Values[min(int(position*float64(n)), n-1)]
	}
	lo, hi := k.bounds()
	x := lo + float64(position*(hi-lo))
	if k.Log {
		x = math.Exp(x)
	}
	if x = min(max(x, k.Min), k.Max); k.Whole {
		return strconv.Itoa(int(math.Round(x)))
	}
	for digits := 2; digits < rangeDigitsMax; digits++ {
		near, _ := strconv.ParseFloat(strconv.FormatFloat(x, 'g', digits, 64), 64)
		if near >= k.Min && near <= k.Max && math.Abs(k.position(near)-position) <= 0.002 {
			return short(near)
		}
	}
	return short(x)
}

// Position is the inverse of At.
func (k SweepKey) Position(value string) float64 {
	if n := len(k.Values); n > 0 {
		return (float64(slices.Index(k.Values, value)) + 0.5) / float64(n)
	}
	x, _ := strconv.ParseFloat(value, 64)
	return k.position(x)
}

func (k SweepKey) position(x float64) float64 {
	lo, hi := k.bounds()
	if k.Log {
		x = math.Log(x)
	}
	return (x - lo) / (hi - lo)
}

// Combinations is the number of different trials that there are; +Inf with a range of real numbers.
func (s *Sweep) Combinations() float64 {
	n := 1.0
	for _, k := range s.Keys {
		if k.Count() == 0 {
			return math.Inf(1)
		}
		n *= float64(k.Count())
	}
	return n
}

// TrialName is the short name of a trial, such as t07. Trials count from 1.
func (s *Sweep) TrialName(number int) string {
	return fmt.Sprintf("t%0*d", len(strconv.Itoa(s.Trials)), number)
}

// Until is the share of its steps that a trial has taken at a rung. Rungs count from 0, and the last one is at the end.
func (s *Sweep) Until(rung int) float64 {
	return 1 / math.Pow(float64(max(s.Halving, 1)), float64(s.Rungs-1-rung))
}

// Kept is the most trials that reach a rung. Two are kept to the end, so that the winner is compared with another.
func (s *Sweep) Kept(rung int) int {
	n := s.Trials
	for range rung {
		n = max(2, (n+s.Halving-1)/s.Halving)
	}
	return n
}

// Cost is about how many whole trials the steps of the sweep add up to.
func (s *Sweep) Cost() (trials float64) {
	var before float64
	for rung := range s.Rungs {
		trials += float64(min(s.Kept(rung), s.Trials)) * (s.Until(rung) - before)
		before = s.Until(rung)
	}
	return trials
}

func (s *Sweep) ensureDefaults() {
	ranged := slices.ContainsFunc(s.Keys, func(k SweepKey) bool { return len(k.Values) == 0 })
	if !ranged && s.Trials == 0 {
		setDefault(&s.Search, SearchGrid)
	}
	setDefault(&s.Search, SearchBayes)
	all := int(min(s.Combinations(), math.MaxInt32))
	if s.Search == SearchGrid {
		setDefault(&s.Trials, all)
	} else if setDefault(&s.Trials, trialsDefault); s.Trials <= TrialsMax {
		s.Trials = min(s.Trials, all)
	}
	if s.Search == SearchBayes {
		setDefault(&s.Parallel, bayesAtATime)
	}
	if s.Rungs == 0 {
		for s.Rungs = 1; s.Halving > 1 && s.Rungs < rungsDefault && s.Kept(s.Rungs-1) > 2; {
			s.Rungs++
		}
	}
}

// Validate reports all mistakes in the search itself. The error is an *Invalid.
func (s *Sweep) Validate() error {
	var c checker
	c.oneOf("sweep.search", s.Search, []string{SearchGrid, SearchRandom, SearchBayes}, later{
		"tpe": "is called bayes here", "bayesian": "is called bayes here",
		"halving": "is no search of its own; add sweep.halving: 3 to one", "asha": "is not there; sweep.halving: 3 is its synchronous form",
	})
	c.that(len(s.Name) <= sweepNameMax, "name", "has %d characters, and the number of each trial is added; %d are the most", len(s.Name), sweepNameMax)
	c.that(len(s.Keys) > 0, "sweep.keys", "is missing; name a key with its values, such as train.optimizer.learningRate: [1e-4, 3e-4]")
	c.that(len(s.Keys) <= sweepKeysMax, "sweep.keys", "are %d; at most %d", len(s.Keys), sweepKeysMax)
	ranged := false
	for _, k := range s.Keys {
		c.sweepKey(k)
		if len(k.Values) == 0 && s.Search == SearchGrid {
			ranged = true
			c.that(false, "sweep.keys."+k.Path, "is a range, and a grid needs a list; add the number of values, such as points: 5, or use sweep.search: bayes")
		}
	}
	switch all := s.Combinations(); {
	case len(c.problems) > 0 || ranged:
	case s.Search == SearchGrid && all > TrialsMax:
		c.that(false, "sweep.keys", "make a grid of %.0f trials, and a sweep has at most %d; sample it with --set sweep.search=bayes --set sweep.trials=30", all, TrialsMax)
	case s.Search == SearchGrid:
		c.that(float64(s.Trials) == all, "sweep.trials", "is %d, and the grid has %.0f; leave it out, or use sweep.search: random", s.Trials, all)
	default:
		c.that(s.Trials >= 2 && s.Trials <= TrialsMax, "sweep.trials", "is %d; a sweep has 2 to %d, and a few dozen are usually enough", s.Trials, TrialsMax)
	}
	c.that(s.Halving == 0 || s.Halving >= 2 && s.Halving <= halvingMax, "sweep.halving", "is %d; it must be between 2 and %d, and 3 is usual", s.Halving, halvingMax)
	c.between("sweep.rungs", s.Rungs, 1, rungsMax)
	c.that(s.Rungs <= 1 || s.Halving != 0, "sweep.rungs", "is for sweep.halving, which is not given")
	c.between("sweep.parallel", s.Parallel, 0, TrialsMax)
	return c.err()
}

func (c *checker) sweepKey(k SweepKey) {
	at := "sweep.keys." + k.Path
	if why := unsweepable(k.Path); why != "" {
		c.that(false, at, "%s", why)
		return
	}
	if len(k.Values) > 0 {
		c.that(len(k.Values) > 1, at, "has one value, so it changes nothing; give several, or set the key outside of the sweep")
		c.that(len(k.Values) <= TrialsMax, at, "has %d values; a sweep has at most %d trials", len(k.Values), TrialsMax)
		c.that(len(k.Sent) == 0 || len(k.Sent) == len(k.Values), at, "has %d paths for %d values", len(k.Sent), len(k.Values))
		return
	}
	c.that(k.Min < k.Max && k.Max-k.Min < math.MaxInt32, at, "is from %g to %g; min must be below max, and both finite", k.Min, k.Max)
	c.that(!k.Log || k.Min > 0, at, "has a log scale from %g; min must be more than 0", k.Min)
}

// sweptSections may be swept as a whole, for keys that belong together.
var sweptSections = []string{"adapter", "train.optimizer", "train.schedule", "train.stopEarly"}

// unsweepable says why a key cannot be swept; "" if it can.
func unsweepable(path string) string {
	section, _ := split(path)
	top, _, _ := strings.Cut(path, ".")
	at := slices.IndexFunc(Keys(), func(k Key) bool { return k.Path == path })
	switch {
	case at < 0 && nearest(path) != "":
		return "unknown key; did you mean " + nearest(path) + "?"
	case at < 0:
		return "unknown key; docs/JOBFILE.md lists them"
	case Keys()[at].Section && !slices.Contains(sweptSections, path):
		return "is a section; sweep its keys"
	case path == "data.validation":
		return "is what trials are compared on, so all need the same; set it outside of the sweep"
	case path == "cluster.worldSize" || path == "cluster.wire":
		return ""
	case section == "" && path != "method" && path != "adapter", slices.Contains([]string{"eval", "cluster", "checkpoint", "output", "resources"}, top),
		path == "train.microBatch", path == "train.activationCheckpointing":
		return "does not change the trained weights, so all trials would be equal; set it outside of the sweep"
	}
	return ""
}

// settings are the values of a trial in the form of the flag --set.
func (s *Sweep) settings(values []string) (list []string) {
	for i, k := range s.Keys {
		value := values[i]
		if at := slices.Index(k.Values, value); at >= 0 && len(k.Sent) > 0 {
			value = k.Sent[at]
		}
		list = append(list, k.Path+"="+value)
	}
	return list
}

// job reads the template with settings. Errors name keys but no lines, since nobody sees that text.
func (s *Sweep) job(settings []string) (*Job, error) {
	text, err := edited(s.Template, settings)
	if err != nil {
		return nil, err
	}
	job, err := parse("", []byte(text), nil)
	if invalid, ok := errors.AsType[*Invalid](err); ok {
		for i := range invalid.Problems {
			invalid.Problems[i].Source = ""
		}
	}
	return job, err
}

// Base is the job of the template with one value for each key, under the sweep's own name.
func (s *Sweep) Base(values []string) (*Job, error) { return s.job(s.settings(values)) }

// Trial is the job of a trial. Its export is that of the sweep, which only the winner writes.
func (s *Sweep) Trial(number int, values []string) (*Job, error) {
	job, err := s.job(append([]string{"checkpoint.keep=1"}, s.settings(values)...))
	if err != nil {
		return nil, err
	}
	if job.Output.MLflow != "" && job.Output.MLflow != Environment {
		setDefault(&job.Output.Experiment, s.Name)
	}
	job.Name += "-" + s.TrialName(number)
	return job, nil
}

// JobFile is the text of a job file that trains the weights of a trial. It has a name and folders of its own, so it
// runs beside the results of the sweep.
func (s *Sweep) JobFile(values []string) (string, error) {
	job, err := s.Base(values)
	if err != nil {
		return "", err
	}
	name := s.Name + "-best"
	own := []string{"name=" + name}
	if job.Output.Export != "./"+s.Name {
		own = append(own, "output.export="+Quoted(strings.TrimSuffix(job.Output.Export, "/")+"-best"))
	}
	if !job.ownStore {
		own = append(own, "checkpoint.store="+Quoted(strings.TrimSuffix(job.Checkpoint.Store, "/")+"/"+name))
	}
	return edited(s.Template, append(s.settings(values), own...))
}

// With returns the sweep with settings for all its trials.
func (s *Sweep) With(settings ...string) (*Sweep, error) {
	changed := *s
	var err error
	changed.Template, err = edited(s.Template, settings)
	return &changed, err
}

// probesMax is with how many combinations of the other keys a value is tried.
const probesMax = 12

// probe returns a valid job in which a key has a value. Some combinations may be invalid,
// such as an adapter's rank with method full; the error is that of the first if all that are tried are invalid.
func (s *Sweep) probe(key int, value string) (job *Job, first error) {
	for try := range probesMax {
		values := make([]string, len(s.Keys))
		for i, k := range s.Keys {
			_, position := math.Modf(float64(try) * math.Sqrt(float64(i)+0.382))
			values[i] = k.At(position)
		}
		values[key] = value
		job, err := s.Base(values)
		if err == nil {
			return job, nil
		}
		if try == 0 {
			first = err
		}
	}
	return nil, first
}

// Example is a valid job of the sweep. It fails if a value of a list, or an end of a range, makes no valid job or the
// same job as another value. The error is an *Invalid.
func (s *Sweep) Example() (example *Job, err error) {
	var c checker
	for i, k := range s.Keys {
		list := k.Values
		if len(list) == 0 {
			list = []string{k.At(0), k.At(1)}
		}
		seen := map[string]string{} // values, by their jobs
		for _, value := range list {
			job, err := s.probe(i, value)
			if err != nil {
				return nil, s.blame(k, value, err)
			}
			if example == nil {
				example = job
			}
			effect := string(mustJSON(job))
			twin, again := seen[effect]
			c.that(!again, "sweep.keys."+k.Path, "%s and %s make the same job; remove one", clip(twin), clip(value))
			seen[effect] = value
		}
	}
	c.that(!example.Data.Validation.IsZero(), "sweep", "compares trials on held-out data, but data.validation is missing; add it, such as --set data.validation=5%%")
	return example, c.err()
}

// blame moves the problems of a job to the swept keys that they are about.
func (s *Sweep) blame(k SweepKey, value string, err error) error {
	invalid, ok := errors.AsType[*Invalid](err)
	if !ok {
		return err
	}
	for i, p := range invalid.Problems {
		for _, other := range s.Keys {
			if p.Path == other.Path {
				invalid.Problems[i].Path = "sweep.keys." + p.Path
			}
		}
		if p.Path == "adapter" && strings.HasPrefix(k.Path, "adapter.") {
			invalid.Problems[i].Message += fmt.Sprintf(" (with %s: %s of the sweep)", k.Path, clip(value))
		}
	}
	return invalid
}

// MoveSweep returns the job's sweep for other machines. move is given jobs of it, and returns each with the paths by
// which those machines find its files.
func (j *Job) MoveSweep(move func(*Job) (*Job, error)) (*Sweep, error) {
	changes := func(key int, value string) (map[string]string, error) {
		job, err := j.Sweep.probe(key, value)
		if err != nil {
			return nil, err
		}
		before := leavesOf(job)
		if job, err = move(job.In(j.dir)); err != nil {
			return nil, err
		}
		after := leavesOf(job)
		for path, value := range before {
			if after[path] == value {
				delete(after, path)
			}
		}
		return after, nil
	}
	common, err := changes(0, j.Sweep.Keys[0].At(0))
	if err != nil {
		return nil, err
	}
	keys := slices.Clone(j.Sweep.Keys)
	for i, k := range keys {
		delete(common, k.Path)
		for _, value := range k.Values {
			if !slices.Contains(inputKeys, k.Path) {
				break
			}
			changed, err := changes(i, value)
			if err != nil {
				return nil, err
			}
			if sent, ok := changed[k.Path]; ok {
				value = sent
			}
			keys[i].Sent = append(keys[i].Sent, value)
		}
	}
	var settings []string
	for path, value := range common {
		settings = append(settings, path+"="+value)
	}
	slices.Sort(settings)
	moved, err := j.Sweep.With(settings...)
	moved.Keys = keys
	return moved, err
}

// leavesOf maps the keys of a job to their values, as JSON.
func leavesOf(job *Job) map[string]string {
	var tree map[string]any
	mustUnmarshal(mustJSON(job), &tree)
	values := map[string]string{}
	flatten("", tree, func(path string, v any) { values[path] = string(mustJSON(v)) })
	return values
}

// replaces maps keys to those that say the same in another way: setting one takes the other out.
var replaces = map[string]string{
	"train.steps": "train.epochs", "train.epochs": "train.steps",
	"train.schedule.warmupSteps": "train.schedule.warmupRatio", "train.schedule.warmupRatio": "train.schedule.warmupSteps",
	"train.schedule.decaySteps": "train.schedule.decayRatio", "train.schedule.decayRatio": "train.schedule.decaySteps",
}

// edited is the text of a job file with settings and without its sweep. A value of null removes a key. Comments stay.
func edited(text string, settings []string) (string, error) {
	var doc yaml.Node
	if err := decodeNode(yaml.NewDecoder(strings.NewReader(text)), &doc); err != nil || doc.Content[0].Kind != yaml.MappingNode {
		return "", &Invalid{[]Problem{{Path: "sweep", Message: "has no job file"}}}
	}
	root := doc.Content[0]
	removeKey(root, sweepKey)
	for _, s := range settings {
		path, value, _ := strings.Cut(s, "=")
		path = strings.TrimSpace(path)
		var v yaml.Node
		if err := decodeNode(yaml.NewDecoder(strings.NewReader(value)), &v); err != nil {
			return "", &Invalid{[]Problem{{Path: path, Message: "has no value that is YAML"}}}
		}
		if v.Content[0].Tag == "!!null" {
			removeKey(root, path)
			continue
		}
		removeKey(root, replaces[path])
		putSetting(root, strings.Split(path, "."), v.Content[0])
	}
	var b bytes.Buffer
	enc := yaml.NewEncoder(&b)
	enc.SetIndent(2)
	if err := enc.Encode(&doc); err != nil {
		return "", &Invalid{[]Problem{{Path: "sweep", Message: "its job file cannot be written: " + err.Error()}}}
	}
	return b.String(), nil
}

// removeKey takes a path out of a mapping, and returns its key and value; nil if it is not there.
func removeKey(m *yaml.Node, path string) (key, value *yaml.Node) {
	first, rest, nested := strings.Cut(path, ".")
	for i := 0; m.Kind == yaml.MappingNode && i+1 < len(m.Content); i += 2 {
		if key, value = m.Content[i], m.Content[i+1]; key.Value != first || first == "" {
			continue
		}
		if nested {
			return removeKey(value, rest)
		}
		m.Content = slices.Delete(m.Content, i, i+2)
		return key, value
	}
	return nil, nil
}
