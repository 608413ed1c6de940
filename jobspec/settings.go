package jobspec

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// setting returns the value that the user chose for a key; "" if there is none.
func (s Seen) setting(key string) (value string) {
	for _, text := range s.Settings {
		if path, v, _ := strings.Cut(text, "="); path == key {
			value = v
		}
	}
	return value
}

// given returns the whole number that the user chose for a key, or else chosen.
func (s Seen) given(key string, chosen int) int {
	if n, err := strconv.Atoi(s.setting(key)); err == nil && n > 0 {
		return n
	}
	return chosen
}

// Asked returns a job with the user's settings and little else. It says how to read the data, and fails if a setting
// is invalid. The settings may include the model, the data and the name.
func (s *Seen) Asked() (*Job, error) {
	train := map[string]any{"optimizer": map[string]any{"learningRate": 1e-5}}
	if s.setting("train.epochs") == "" {
		train["steps"] = 1 << 20
	}
	text, err := json.Marshal(map[string]any{ // JSON is valid YAML
		"name": cmp.Or(s.Name, NameAfter(s.Data[0])), "model": map[string]any{"base": s.Model}, "train": train,
		"data": map[string]any{"train": s.Data, "validation": "5%"},
	})
	if err != nil {
		return nil, err
	}
	job, err := Read("command line", strings.NewReader(string(text)), s.Settings...)
	if err == nil {
		s.Name, s.Model, s.Data = job.Name, job.Model.Base, job.Data.Train
	}
	return job, err
}

// partFactors is the key that gives parts of the model, which the user trains beside an adapter, a tenth of the adapter's
// rate; "" if there are none, or if the user has set the key.
func (s Seen) partFactors() string {
	if !slices.ContainsFunc(s.Settings, func(set string) bool { return strings.Contains(set, "alsoTrain") }) {
		return ""
	}
	job, err := s.Asked()
	if err != nil || job.Train.Optimizer.RateFactors != nil || len(job.Adapter.AlsoTrain) == 0 {
		return ""
	}
	return ", rateFactors: [" + strings.Join(PartFactors(job.Adapter.AlsoTrain), ", ") + "]"
}

var plainPart = regexp.MustCompile(`^\w[\w. -]*$`)

// PartFactors are factors, as train.optimizer.rateFactors has them, with which parts of the model learn well beside an
// adapter. Each is quoted if YAML needs it.
func PartFactors(parts []string) (factors []string) {
	for _, part := range parts {
		factor := part + "=0.1"
		if !plainPart.MatchString(part) {
			factor = Quoted(factor)
		}
		factors = append(factors, factor)
	}
	return factors
}

// withSettings adds settings, which [Read] has accepted, to the text of a job file. Comments are kept, except those
// on replaced values.
func withSettings(text string, settings []string) string {
	if len(settings) == 0 {
		return text
	}
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte(text), &doc); err != nil {
		panic(err) // the text comes from this package
	}
	for _, s := range settings {
		path, value, _ := strings.Cut(s, "=")
		var v yaml.Node
		if text := templateValue(path, value); text != nil {
			putSetting(doc.Content[0], strings.Split(path, "."), text)
		} else if err := yaml.Unmarshal([]byte(value), &v); err == nil && len(v.Content) == 1 {
			putSetting(doc.Content[0], strings.Split(path, "."), v.Content[0])
		}
	}
	var b strings.Builder
	enc := yaml.NewEncoder(&b)
	enc.SetIndent(2)
	if err := enc.Encode(&doc); err != nil {
		panic(err) // the nodes were parsed from valid text
	}
	return b.String()
}

// putSetting sets the value at a path of keys in the mapping m. A section is merged into an existing one.
func putSetting(m *yaml.Node, path []string, value *yaml.Node) {
	if len(path) == 0 {
		for i := 0; i+1 < len(value.Content); i += 2 {
			putSetting(m, []string{value.Content[i].Value}, value.Content[i+1])
		}
		return
	}
	m.LineComment = ""
	at := 0
	for at < len(m.Content) && m.Content[at].Value != path[0] {
		at += 2
	}
	if at == len(m.Content) {
		name := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: path[0]}
		m.Content = append(m.Content, name, &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map", Style: yaml.FlowStyle})
	}
	switch below := m.Content[at+1]; {
	case len(path) > 1 && below.Kind == yaml.MappingNode:
		putSetting(below, path[1:], value)
	case len(path) == 1 && below.Kind == yaml.MappingNode && value.Kind == yaml.MappingNode:
		putSetting(below, nil, value)
	case len(path) == 1:
		m.Content[at+1] = value
	}
}

// inputKeys are the keys whose values may name files to be read, and the sections that hold them.
var inputKeys = []string{"model", "model.base", "data", "data.train", "data.validation", "data.replay", "data.replay.from", "train", "train.loss", "train.loss.reference", "data.chatTemplate"}

// MapInputs returns a setting, such as "data.validation=held.jsonl", with to(path) in place of each value that may be the path of
// a model or of data. Other settings stay as they are.
func MapInputs(setting string, to func(path string) string) string {
	key, value, _ := strings.Cut(setting, "=")
	var doc yaml.Node
	if yaml.Unmarshal([]byte(value), &doc) != nil || !mapInputs(key, &doc, to) {
		return setting
	}
	text, err := yaml.Marshal(&doc)
	if err != nil {
		return setting
	}
	return key + "=" + strings.TrimSpace(string(text))
}

// mapInputs changes the paths in the value of a key, and tells whether one has changed.
func mapInputs(key string, n *yaml.Node, to func(string) string) (changed bool) {
	if !slices.Contains(inputKeys, key) {
		return false
	}
	if n.Kind == yaml.ScalarNode {
		path := to(n.Value)
		if changed = path != n.Value; changed {
			n.SetString(path)
		}
	}
	for i, below := range n.Content {
		if n.Kind != yaml.MappingNode {
			changed = mapInputs(key, below, to) || changed
		} else if i%2 == 1 {
			changed = mapInputs(key+"."+n.Content[i-1].Value, below, to) || changed
		}
	}
	return changed
}
