package jobspec

import (
	"errors"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// sweepKey is the section of the job file that makes it a sweep. It is read apart from the others: they are the
// template of its trials.
const sweepKey = "sweep"

// sweepFields are the settings of the search.
func sweepFields() []field {
	return slices.DeleteFunc(fieldsOf(reflect.TypeFor[Sweep]()), func(f field) bool { return f.doc == "" })
}

// sweepSection decodes the section, or adds to it what a setting says.
func (d *decoder) sweepSection(key, n *yaml.Node) {
	if d.sweep == nil {
		d.sweep, d.sources[sweepKey] = &Sweep{}, d.at(key)
	}
	if !d.plain(n, sweepKey) {
		return
	}
	if n.Kind != yaml.MappingNode {
		d.fail(n, sweepKey, "must be a section such as {keys: {adapter.rank: [8, 16]}}, not %s", describe(n))
		return
	}
	fields, seen := sweepFields(), map[string]bool{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		name, value := n.Content[i], n.Content[i+1]
		path := join(sweepKey, clip(name.Value))
		d.sources[path] = d.at(name)
		switch f := slices.IndexFunc(fields, func(f field) bool { return f.key == name.Value }); {
		case seen[name.Value]:
			d.fail(name, path, "is given twice; remove one")
		case f >= 0:
			d.value(value, path, reflect.ValueOf(d.sweep).Elem().Field(fields[f].index))
		case name.Value == "keys" && value.Kind == yaml.MappingNode:
			d.sweepKeys(value, "")
		case name.Value == "keys":
			d.fail(value, path, "must be a section such as {adapter.rank: [8, 16]}, not %s", describe(value))
		default:
			d.fail(name, path, "unknown key; known here: %s, and keys, below which the keys to sweep go", strings.Join(keysIn(fields), ", "))
		}
		seen[name.Value] = true
	}
}

// sweepKeys decodes the keys to sweep. Their paths may be written with points, as sections, or both.
func (d *decoder) sweepKeys(n *yaml.Node, prefix string) {
	for i := 0; i+1 < len(n.Content); i += 2 {
		name, value := n.Content[i], n.Content[i+1]
		k := SweepKey{Path: join(prefix, clip(name.Value))}
		at := "sweep.keys." + k.Path
		if !d.plain(name, at) || !d.plain(value, at) {
			continue
		}
		known := slices.IndexFunc(Keys(), func(key Key) bool { return key.Path == k.Path })
		ranged := valueOf(value, "min") != nil || valueOf(value, "max") != nil
		if value.Kind == yaml.MappingNode && (known >= 0 && Keys()[known].Section || known < 0 && !ranged) {
			d.sweepKeys(value, k.Path)
			continue
		}
		d.sources[at] = d.at(name)
		switch why := unsweepable(k.Path); {
		case why != "":
			d.fail(name, at, "%s", why)
		case value.Kind == yaml.SequenceNode && len(value.Content) > 0:
			for _, item := range value.Content {
				k.Values = append(k.Values, d.flow(item, at))
			}
		case value.Kind == yaml.MappingNode:
			d.sweepRange(value, at, Keys()[known].Type, &k)
		default:
			d.fail(value, at, "must be a list of values, or a range such as {min: 1e-5, max: 1e-3}")
		}
		if d.sweep.drop(k.Path) && d.lines {
			d.fail(name, at, "is given twice; remove one")
		}
		d.sweep.Keys = append(d.sweep.Keys, k)
	}
}

// drop takes a key out of the sweep, and tells whether it was in it.
func (s *Sweep) drop(path string) bool {
	before := len(s.Keys)
	s.Keys = slices.DeleteFunc(s.Keys, func(k SweepKey) bool { return k.Path == path })
	return len(s.Keys) < before
}

// flow writes a value on one line.
func (d *decoder) flow(n *yaml.Node, path string) string {
	var flatten func(n *yaml.Node) bool
	flatten = func(n *yaml.Node) bool {
		if !d.plain(n, path) {
			return false
		}
		n.HeadComment, n.LineComment, n.FootComment = "", "", ""
		switch {
		case n.Tag == "!!null":
			n.Value = "null"
		case n.Kind != yaml.ScalarNode:
			n.Style = yaml.FlowStyle
		case strings.Contains(n.Value, "\n"):
			n.Style = yaml.DoubleQuotedStyle
		default:
			n.Style = 0 // it is quoted again if it has to be
		}
		return !slices.ContainsFunc(n.Content, func(n *yaml.Node) bool { return !flatten(n) })
	}
	if !flatten(n) {
		return ""
	}
	text, err := yaml.Marshal(n)
	if err != nil {
		d.fail(n, path, "has a value that cannot be written again: %v", err)
	}
	return strings.TrimSpace(string(text))
}

// sweepRange decodes {min, max, scale, points} for a key of some type. With points it makes a list.
func (d *decoder) sweepRange(n *yaml.Node, at, typ string, k *SweepKey) {
	var scale string
	var points int
	before := len(d.problems)
	targets := map[string]any{"min": &k.Min, "max": &k.Max, "scale": &scale, "points": &points}
	for i := 0; i+1 < len(n.Content); i += 2 {
		name := n.Content[i]
		if target, ok := targets[name.Value]; ok {
			d.value(n.Content[i+1], join(at, name.Value), reflect.ValueOf(target).Elem())
		} else {
			d.fail(name, join(at, clip(name.Value)), "unknown key; a range has min, max, scale and points")
		}
	}
	k.Whole, k.Log = typ == "whole number", scale == "log" || scale == "" && k.Min > 0 && k.Max >= 9.999*k.Min
	switch {
	case len(d.problems) > before:
	case typ != "number" && !k.Whole:
		d.fail(n, at, "is no number, so it has no range; give a list of values")
	case valueOf(n, "min") == nil || valueOf(n, "max") == nil:
		d.fail(n, at, "needs both min and max")
	case scale != "" && scale != "log" && scale != "linear":
		d.fail(n, at+".scale", "is %s; it is log or linear", shown(clip(scale)))
	case k.Whole && (k.Min != float64(int32(k.Min)) || k.Max != float64(int32(k.Max))):
		d.fail(n, at, "takes whole numbers, and is from %g to %g", k.Min, k.Max)
	case valueOf(n, "points") != nil && (points < 2 || points > TrialsMax):
		d.fail(n, at+".points", "is %d; it must be between 2 and %d", points, TrialsMax)
	case points > 0:
		var c checker
		if c.sweepKey(*k); len(c.problems) > 0 {
			d.fail(n, at, "%s", c.problems[0].Message)
			return
		}
		*k = SweepKey{Path: k.Path, Values: k.points(points)}
	}
}

// points are so many values from one end of a range to the other, or fewer if some are equal.
func (k SweepKey) points(n int) (values []string) {
	first, last := k.position(k.Min), k.position(k.Max)
	for i := range n {
		values = append(values, k.At(first+(last-first)*float64(i)/float64(n-1)))
	}
	return slices.Compact(values)
}

// swept completes the sweep of a job file. The job that it returns is one of its trials, under the sweep's name.
func (d *decoder) swept(name string, src []byte, written *Job, settings []string) (*Job, error) {
	s := d.sweep
	if len(written.Adapters) > 0 {
		return nil, d.locate(name, &Invalid{[]Problem{{Path: sweepKey, Message: "and adapters both make several jobs of this one; give one of them"}}})
	}
	settings = slices.DeleteFunc(slices.Clone(settings), func(setting string) bool {
		path, _, _ := strings.Cut(strings.TrimSpace(setting), "=")
		top, _, _ := strings.Cut(path, ".")
		return strings.TrimSpace(top) == sweepKey
	})
	for i, setting := range settings { // a template is given as it is typed, and edited reads YAML
		if path, value, _ := strings.Cut(setting, "="); templateValue(strings.TrimSpace(path), value) != nil {
			settings[i] = path + "=" + Quoted(value)
		}
	}
	var job *Job
	var err error
	s.Name = written.Name
	s.ensureDefaults()
	if s.Template, err = edited(string(src), settings); err == nil {
		err = s.Validate()
	}
	if err == nil {
		job, err = s.Example()
	}
	if _, invalid := errors.AsType[*Invalid](err); invalid {
		return nil, d.locate(name, err)
	}
	job.Sweep = s
	return job, nil
}
