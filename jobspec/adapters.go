package jobspec

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skein-ml/skein/internal/spelling"
)

// Entry is one of several adapters that a job trains over one base. What it leaves out is as in the rest of the job.
type Entry struct {
	Name         string     `json:"name" doc:"lower-case letters, digits and dashes; names its folder in output.export, and its checkpoints (JOB-NAME)"`
	Data         Paths      `json:"data,omitempty" doc:"as data.train"`
	Validation   Validation `json:"validation,omitzero" doc:"as data.validation"`
	Rank         int        `json:"rank,omitempty" doc:"as adapter.rank"`
	Alpha        float64    `json:"alpha,omitempty" doc:"as adapter.alpha"`
	Targets      Names      `json:"targets,omitempty" doc:"as adapter.targets"`
	LearningRate float64    `json:"learningRate,omitempty" doc:"as train.optimizer.learningRate"`
	Steps        int        `json:"steps,omitempty" doc:"as train.steps"`
	Epochs       float64    `json:"epochs,omitempty" doc:"as train.epochs"`
}

// Entries are the adapters of a job that trains several.
type Entries []Entry

// entriesMax is the most adapters of a job.
const entriesMax = 256

var entriesType = reflect.TypeFor[Entries]()

// Each returns a complete job for each adapter of a job that trains several: the job with which the adapter would be
// trained alone. Any other job is its only one. EnsureDefaults must be called first.
func (j *Job) Each() []*Job {
	if len(j.Adapters) == 0 {
		return []*Job{j}
	}
	list := make([]*Job, len(j.each))
	for i, m := range j.each {
		list[i] = m.In(j.dir)
	}
	return list
}

// alone is the job of one adapter, made before defaults are set, so that the adapter's settings count for them.
func (j *Job) alone(e Entry) *Job {
	m := *j
	m.Adapters, m.each, m.Method = nil, nil, cmp.Or(j.Method, MethodLoRA)
	m.Name = j.Name + "-" + e.Name
	if len(e.Data) > 0 {
		m.Data.Train = e.Data
	}
	if !e.Validation.IsZero() {
		m.Data.Validation = e.Validation
	}
	m.Adapter.Rank, m.Adapter.Alpha = cmp.Or(e.Rank, m.Adapter.Rank), cmp.Or(e.Alpha, m.Adapter.Alpha)
	if len(e.Targets) > 0 {
		m.Adapter.Targets = e.Targets
	}
	m.Train.Optimizer.LearningRate = cmp.Or(e.LearningRate, m.Train.Optimizer.LearningRate)
	if e.Steps != 0 || e.Epochs != 0 {
		m.Train.Steps, m.Train.Epochs = e.Steps, e.Epochs
	}
	m.Output.Export = strings.TrimSuffix(cmp.Or(j.Output.Export, "./"+j.Name), "/") + "/" + e.Name
	if j.Checkpoint.Store != "" {
		m.Checkpoint.Store = strings.TrimSuffix(j.Checkpoint.Store, "/") + "/" + e.Name
	}
	return &m
}

// keysOfEntry are the keys of an entry, by the keys of the job that they replace.
var keysOfEntry = map[string]string{
	"data.train": "data", "data.validation": "validation", "adapter.rank": "rank", "adapter.alpha": "alpha", "adapter.targets": "targets",
	"train.optimizer.learningRate": "learningRate", "train.steps": "steps", "train.epochs": "epochs",
}

// given tells whether an entry has a value for one of its keys.
func (e Entry) given(key string) bool {
	v := reflect.ValueOf(e)
	for _, f := range fieldsOf(v.Type()) {
		if f.key == key {
			return !v.Field(f.index).IsZero()
		}
	}
	return false
}

// entries checks the adapters of a job that trains several, each as a job of its own. A mistake in what they share is
// reported once.
func (c *checker) entries(j *Job) {
	c.that(len(j.Adapters) <= entriesMax, "adapters", "are %d; at most %d are trained at once", len(j.Adapters), entriesMax)
	c.that(j.Method.Adapts(), "method", "is %s, and adapters of a list are trained with lora or ia3", j.Method)
	c.that(len(j.Adapter.AlsoTrain) == 0, "adapter.alsoTrain", "changes the model, which all adapters of a list share; train such an adapter in a job of its own")
	c.that(len(j.Adapter.TrainTokens) == 0, "adapter.trainTokens", "changes the model, which all adapters of a list share; train such an adapter in a job of its own")
	c.that(j.Data.ChatTemplate == "", "data.chatTemplate", "changes the model, which all adapters of a list share; train such an adapter in a job of its own")
	c.that(!j.Train.Loss.Enabled(), "train.loss", "is for one adapter at a time; train each in a job of its own")
	named := map[string]bool{}
	for i, e := range j.Adapters {
		at := entryPath(e.Name, i)
		fits := nameShape.MatchString(e.Name)
		c.that(fits, at+".name", "is %s; it must be lower-case letters, digits and dashes, beginning and ending with a letter or digit", shown(e.Name))
		c.that(!named[e.Name], "adapters", "two are called %s; each needs a name of its own, because its folder has it", e.Name)
		c.that(len(j.Name)+1+len(e.Name) <= nameMax, at+".name", "has with the name of the job more than 62 characters; shorten one of them")
		named[e.Name] = true
	}
	if len(c.problems) > 0 {
		return
	}
	for i, m := range j.each {
		var invalid *Invalid
		if !errors.As(m.Validate(), &invalid) {
			continue
		}
		for _, p := range invalid.Problems {
			if key := keysOfEntry[p.Path]; key != "" && j.Adapters[i].given(key) {
				p.Path = entryPath(j.Adapters[i].Name, i) + "." + key
			}
			if !slices.Contains(c.problems, p) {
				c.problems = append(c.problems, p)
			}
		}
	}
}

// entryPath is the path of an entry for messages.
func entryPath(name string, i int) string {
	if name == "" {
		return fmt.Sprintf("adapters.%d", i+1)
	}
	return "adapters." + clip(name)
}

// entries decodes a list of adapters, or a mapping of their names. An adapter that is there already gets the settings that
// are given, as with --set adapters.NAME.rank=8.
func (d *decoder) entries(n *yaml.Node, path string, list *Entries) {
	if !d.plain(n, path) {
		return
	}
	switch n.Kind {
	case yaml.SequenceNode:
		*list = nil
		for i, item := range n.Content {
			var e Entry
			name := ""
			if n := valueOf(item, "name"); n != nil {
				name = n.Value
			}
			d.entry(item, entryPath(name, i), &e)
			*list = append(*list, e)
		}
	case yaml.MappingNode:
		for i := 0; i+1 < len(n.Content); i += 2 {
			name := n.Content[i]
			if !d.plain(name, path) {
				continue
			}
			at := slices.IndexFunc(*list, func(e Entry) bool { return e.Name == name.Value })
			if near := misspeltEntry(name.Value, *list); at < 0 && !d.lines && near != "" {
				d.fail(name, entryPath(name.Value, 0), "no adapter of the job has this name; did you mean adapters.%s?", near)
				continue
			}
			if at < 0 || d.lines { // in a file, a name that comes twice is reported by Validate
				at = len(*list)
				*list = append(*list, Entry{Name: name.Value})
			}
			d.entry(n.Content[i+1], entryPath(name.Value, at), &(*list)[at])
		}
	default:
		d.fail(n, path, "must be a list of adapters, or their names with settings below each, not %s", describe(n))
		return
	}
	if len(*list) == 0 {
		d.fail(n, path, "names no adapter; give some or remove the key")
	}
}

// misspeltEntry is the adapter of a list whose name another one resembles; "" if there is none. Names that differ in their
// numbers, such as rank-8 and rank-16, are meant to.
func misspeltEntry(name string, list Entries) string {
	letters := func(s string) string { return strings.Trim(s, "0123456789") }
	for _, e := range list {
		if len(name) > 3 && letters(name) != letters(e.Name) && spelling.Distance(name, e.Name) == 1 {
			return e.Name
		}
	}
	return ""
}

// valueOf is the value of a key of a mapping; nil if there is none.
func valueOf(n *yaml.Node, key string) *yaml.Node {
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		if n.Content[i].Value == key {
			return n.Content[i+1]
		}
	}
	return nil
}

func (d *decoder) entry(n *yaml.Node, path string, e *Entry) {
	if n.Kind == yaml.ScalarNode && n.Tag == "!!null" { // a name alone: all settings are those of the job
		return
	}
	d.sources[path] = d.at(n)
	d.section(n, path, reflect.ValueOf(e).Elem())
	if rank := valueOf(n, "rank"); rank != nil && e.Rank == 0 { // else it would be that of the job
		d.fail(rank, path+".rank", "is 0, and an adapter of that trains nothing; 16 is usual")
	}
}

// unknownOfEntry is the message for a key that entries do not have.
func unknownOfEntry(key string, known []string) string {
	if slices.Contains([]string{"model", "base", "basemodel", "modelnameorpath", "quantize"}, squash(key)) {
		return "all adapters of a job are beside one model, which model.base names; train one of another model in a job of its own"
	}
	for _, k := range known {
		if spelling.Distance(squash(key), squash(k)) <= 1+len(k)/6 {
			return "unknown key; did you mean " + k + "?"
		}
	}
	return "unknown key; an adapter has " + strings.Join(known, ", ") + ", and all else is as in the rest of the job"
}
