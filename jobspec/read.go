package jobspec

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skein-ml/skein/internal/spelling"
	"github.com/skein-ml/skein/internal/yamlfault"
)

// fileBytesMax is the largest job file that is read. A normal one has two kilobytes.
const fileBytesMax = 1 << 20

// ReadFile reads a job file. It applies settings of the form "train.steps=8", as the flag --set has them, and then
// completes and validates the job. Errors name file, line and key. The error is an *Invalid unless the file cannot
// be read.
func ReadFile(name string, settings ...string) (*Job, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, fmt.Errorf("job file: %w", err)
	}
	defer f.Close()
	j, err := Read(name, f, settings...)
	if err != nil {
		return nil, err
	}
	j.dir = filepath.Dir(name)
	return j, nil
}

// Read is ReadFile for an open file, which errors call name. Paths in the job are not changed.
func Read(name string, r io.Reader, settings ...string) (*Job, error) {
	src, err := io.ReadAll(io.LimitReader(r, fileBytesMax+1))
	if err != nil {
		return nil, fmt.Errorf("job file %s: %w", name, err)
	}
	if len(src) > fileBytesMax {
		return nil, &Invalid{[]Problem{{Source: name, Message: "is larger than 1 MiB; that is not a job file"}}}
	}
	return parse(name, src, settings)
}

func parse(name string, src []byte, settings []string) (*Job, error) {
	d := decoder{sources: map[string]string{}}
	job := &Job{}
	d.document(name, src, job)
	for _, s := range settings {
		d.setting(s, job)
	}
	if source, given := d.sources["adapter.rank"]; given && job.Adapter.Rank == 0 { // else it would be the default
		d.problems = append(d.problems, Problem{Path: "adapter.rank", Source: source, Message: "is 0, and an adapter of that trains nothing; 16 is usual"})
	}
	if source, given := d.sources["train.stopEarly"]; given && !job.Train.StopEarly.Enabled() && len(d.problems) == 0 {
		d.problems = append(d.problems, Problem{Path: "train.stopEarly", Source: source, Message: "says nothing; write {metric: loss}, the rest has defaults"})
	}
	if len(d.problems) > 0 {
		return nil, &Invalid{d.problems}
	}
	if d.sweep != nil {
		return d.swept(name, src, job, settings)
	}
	job.EnsureDefaults()
	if err := job.Validate(); err != nil {
		return nil, d.locate(name, err)
	}
	return job, nil
}

// decoder turns YAML nodes into a Job. It reads the nodes itself, because the strict mode of the yaml package
// reports neither the path of an unknown key nor the nearest known one.
type decoder struct {
	source   string            // file, or "--set …"
	lines    bool              // whether errors should have line numbers of the source
	sources  map[string]string // maps a path to the "file:line" where it was set
	problems []Problem
	sweep    *Sweep // nil: the job has none
}

func (d *decoder) fail(n *yaml.Node, path, format string, args ...any) {
	d.problems = append(d.problems, Problem{Path: path, Message: fmt.Sprintf(format, args...), Source: d.at(n)})
}

func (d *decoder) at(n *yaml.Node) string {
	if !d.lines || n == nil || n.Line == 0 {
		return d.source
	}
	return d.source + ":" + strconv.Itoa(n.Line)
}

// document decodes a job file, which must have exactly one YAML document.
func (d *decoder) document(name string, src []byte, job *Job) {
	d.source, d.lines = name, true
	dec := yaml.NewDecoder(bytes.NewReader(src))
	var doc, second yaml.Node
	switch err := decodeNode(dec, &doc); {
	case errors.Is(err, io.EOF):
		d.fail(nil, "", "is empty; `skein train --help` shows a job file")
		return
	case err != nil:
		line, message := yamlfault.Explain(src, err)
		d.fail(&yaml.Node{Line: line}, "", "is not YAML: %s", message)
		return
	}
	if kind := manifest(doc.Content[0]); kind != "" {
		d.fail(nil, "", "is a %s for Kubernetes, not a job file; give it to `kubectl apply -f`", clip(kind))
		return
	}
	if err := decodeNode(dec, &second); !errors.Is(err, io.EOF) {
		d.fail(&second, "", "holds more than one YAML document; a job file has one")
		return
	}
	d.root(doc.Content[0], job)
}

// root decodes the top level of a job file, or of a setting.
func (d *decoder) root(n *yaml.Node, job *Job) {
	if key, value := removeKey(n, sweepKey); key != nil {
		d.sweepSection(key, value)
	}
	d.section(n, "", reflect.ValueOf(job).Elem())
}

// manifest returns the kind of a Kubernetes object; "": n is no Kubernetes object.
func manifest(n *yaml.Node) string {
	texts := map[string]string{}
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		texts[n.Content[i].Value] = n.Content[i+1].Value
	}
	if texts["apiVersion"] == "" {
		return ""
	}
	return texts["kind"]
}

// decodeNode parses one document into nodes. It does not expand aliases: section refuses them, so a file of nested
// aliases costs no more than its own bytes.
func decodeNode(dec *yaml.Decoder, n *yaml.Node) (err error) {
	defer func() {
		if r := recover(); r != nil { // a bug in the parser must not show the user a stack trace
			err = fmt.Errorf("the parser gave up: %v", r)
		}
	}()
	return dec.Decode(n)
}

// setting decodes "a.b.c=value", which replaces a value of the file.
func (d *decoder) setting(s string, job *Job) {
	d.source, d.lines = "--set "+s, false
	path, value, ok := strings.Cut(s, "=")
	path = strings.TrimSpace(path)
	if !ok || path == "" {
		d.fail(nil, "", "has no value; write --set train.steps=8")
		return
	}
	var doc yaml.Node
	if text := templateValue(path, value); text != nil {
		doc.Content = []*yaml.Node{text}
	} else if err := decodeNode(yaml.NewDecoder(strings.NewReader(value)), &doc); err != nil {
		if strings.TrimSpace(value) == "" {
			d.fail(nil, path, "has no value; write --set %s=VALUE", path)
			return
		}
		d.fail(nil, path, "has no value that is YAML; put it in quotes, as in --set '%s=\"…\"'", path)
		return
	}
	node := doc.Content[0]
	keys := strings.Split(path, ".")
	for _, key := range slices.Backward(keys) {
		name := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: key}
		node = &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map", Content: []*yaml.Node{name, node}}
	}
	d.root(node, job)
	if d.sweep != nil { // a key that is set here is not swept
		d.sweep.drop(path)
	}
	// A length that is set here takes the place of the file's, in whichever way that was given.
	switch fromFile := func(key string) bool { return !strings.HasPrefix(d.sources[key], "--set ") }; {
	case path == "train.steps" && fromFile("train.epochs"):
		job.Train.Epochs = 0
	case path == "train.epochs" && fromFile("train.steps"):
		job.Train.Steps = 0
	}
}

// section decodes a mapping into the struct v. prefix is the path of the section.
func (d *decoder) section(n *yaml.Node, prefix string, v reflect.Value) {
	if !d.plain(n, prefix) {
		return
	}
	if n.Kind != yaml.MappingNode {
		d.fail(n, prefix, "must be a section of keys, not %s", describe(n))
		return
	}
	fields := fieldsOf(v.Type())
	first := map[string]*yaml.Node{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		name, value := n.Content[i], n.Content[i+1]
		if !d.plain(name, prefix) {
			continue
		}
		path := join(prefix, name.Value)
		f := slices.IndexFunc(fields, func(f field) bool { return f.key == name.Value })
		if name.Kind != yaml.ScalarNode || f < 0 {
			d.unknown(name, value, prefix, fields)
			continue
		}
		if before, again := first[name.Value]; again {
			d.fail(name, path, "is given twice, first on line %d; remove one", before.Line)
			continue
		}
		first[name.Value] = name
		d.sources[path] = d.at(name)
		target := v.Field(fields[f].index)
		if fields[f].typ == entriesType {
			d.entries(value, path, target.Addr().Interface().(*Entries))
			continue
		}
		if isSection(fields[f].typ) {
			d.section(value, path, target)
			continue
		}
		d.value(value, path, target)
	}
}

// plain refuses YAML features that job files do not need and that are hard to read: anchors, aliases, merge keys and
// custom tags.
func (d *decoder) plain(n *yaml.Node, path string) bool {
	switch {
	case n.Kind == yaml.AliasNode || n.Anchor != "":
		d.fail(n, path, "uses a YAML anchor or alias, which a job file may not; write the value out")
	case n.Tag == "!!merge":
		d.fail(n, path, "uses a YAML merge key, which a job file may not; write the keys out")
	case n.Style&yaml.TaggedStyle != 0:
		d.fail(n, path, "carries the YAML tag %s, which a job file may not; remove it", n.Tag)
	default:
		return true
	}
	return false
}

func (d *decoder) unknown(name, value *yaml.Node, prefix string, fields []field) {
	if name.Kind != yaml.ScalarNode {
		d.fail(name, prefix, "a key must be a word, not %s", describe(name))
		return
	}
	path := join(prefix, clip(name.Value))
	if strings.HasPrefix(prefix, "adapters.") {
		d.fail(name, path, "%s", unknownOfEntry(name.Value, keysIn(fields)))
		return
	}
	if path == sweepKey {
		d.fail(name, path, "is given twice; remove one")
		return
	}
	if prefix == "" && (spelling.Distance(squash(path), sweepKey) <= 1 || squash(path) == "search") {
		d.fail(name, path, "unknown key; did you mean sweep?")
		return
	}
	if squash(path) == "lora" { // other trainers' name for the section adapter
		near := "method: lora, with its settings under adapter"
		if value.Kind == yaml.MappingNode && len(value.Content) > 0 {
			if key := nearest(join("adapter", value.Content[0].Value)); key != "" {
				path, near = join(path, clip(value.Content[0].Value)), key
			}
		}
		d.fail(name, path, "unknown key; did you mean %s?", near)
		return
	}
	if near := nearest(join(prefix, name.Value)); near != "" {
		d.fail(name, path, "unknown key; did you mean %s?", near)
		return
	}
	d.fail(name, path, "unknown key; known here: %s", strings.Join(keysIn(fields), ", "))
}

func keysIn(fields []field) []string {
	known := make([]string, len(fields))
	for i, f := range fields {
		known[i] = f.key
	}
	return known
}

// value decodes a scalar or a list of texts into target.
func (d *decoder) value(n *yaml.Node, path string, target reflect.Value) {
	if !d.plain(n, path) {
		return
	}
	if n.Kind == yaml.ScalarNode && n.Tag == "!!null" {
		d.fail(n, path, "has no value; give one or remove the key")
		return
	}
	if target.Kind() == reflect.Pointer {
		target.Set(reflect.New(target.Type().Elem()))
		target = target.Elem()
	}
	want, ok := d.assign(n, path, target)
	if !ok && want != "" {
		d.fail(n, path, "must be %s, not %s", want, describe(n))
	}
}

// assign stores n in target. If it cannot, want says which values are possible. An empty want means that the error
// has been reported.
func (d *decoder) assign(n *yaml.Node, path string, target reflect.Value) (want string, ok bool) {
	if target.Type() == validationType {
		return d.validation(n, path, target.Addr().Interface().(*Validation))
	}
	if target.Kind() == reflect.Slice {
		var list []string
		want, ok = d.texts(n, path, target.Type() == reflect.TypeFor[Tokens](), &list)
		target.Set(reflect.ValueOf(list).Convert(target.Type()))
		return want, ok
	}
	scalar := n.Kind == yaml.ScalarNode
	if steps, is := reflect.TypeAssert[*Steps](target.Addr()); is {
		return steps.assign(n.Value, path == keyInTime, scalar)
	}
	if target.Addr().Type().Implements(textType) {
		t := target.Addr().Interface().(text)
		return t.want(), scalar && t.UnmarshalText([]byte(n.Value)) == nil
	}
	switch target.Kind() {
	case reflect.String:
		target.SetString(n.Value)
		if !scalar && strings.HasPrefix(path, templateKey+".") {
			return "text in single quotes, as '{{name}}'", false
		}
		return "text (in quotes, if it looks like a number)", scalar && n.Tag == "!!str"
	case reflect.Bool:
		target.SetBool(n.Value == "true")
		return "true or false", scalar && n.Tag == "!!bool" && (n.Value == "true" || n.Value == "false")
	case reflect.Float64:
		x, err := parseFloat(n.Value)
		target.SetFloat(x)
		return "a number", scalar && (n.Tag == "!!float" || n.Tag == "!!int") && err == nil
	case reflect.Uint64:
		u, err := strconv.ParseUint(n.Value, 10, 64)
		target.SetUint(u)
		return "a whole number from 0 up", scalar && n.Tag == "!!int" && err == nil
	default:
		i, err := parseInt(n.Value)
		fits := err == nil && i >= math.MinInt32 && i <= math.MaxInt32
		target.SetInt(i)
		return "a whole number", scalar && n.Tag == "!!int" && fits
	}
}

// parseFloat reads numbers in YAML's notation. It accepts NaN and infinity, so that Validate can explain what they
// would do.
func parseFloat(s string) (float64, error) {
	switch strings.ToLower(strings.TrimPrefix(s, "+")) {
	case ".nan":
		return math.NaN(), nil
	case ".inf":
		return math.Inf(1), nil
	case "-.inf":
		return math.Inf(-1), nil
	}
	if strings.ContainsAny(s, "_xXpPoObB") {
		return 0, strconv.ErrSyntax
	}
	return strconv.ParseFloat(s, 64)
}

// texts reads a text or a list of texts, or with numbers set also whole numbers.
func (d *decoder) texts(n *yaml.Node, path string, numbers bool, list *[]string) (want string, ok bool) {
	const wanted = "text or a list of texts"
	fits := func(n *yaml.Node) bool {
		return n.Kind == yaml.ScalarNode && (n.Tag == "!!str" || numbers && n.Tag == "!!int")
	}
	switch {
	case fits(n):
		*list = []string{n.Value}
		return "", true
	case n.Kind != yaml.SequenceNode:
		return wanted, false
	case len(n.Content) == 0:
		d.fail(n, path, "is an empty list; give a value or remove the key")
		return "", false
	}
	for _, item := range n.Content {
		if !d.plain(item, path) {
			return "", false
		}
		if !fits(item) {
			d.fail(item, path, "must be a list of texts, and this item is %s", describe(item))
			return "", false
		}
		*list = append(*list, item.Value)
	}
	return "", true
}

func (d *decoder) validation(n *yaml.Node, path string, v *Validation) (want string, ok bool) {
	if n.Kind == yaml.ScalarNode {
		if share, is, err := parseShare(n.Value); is {
			*v = Validation{Share: share}
			return "a share such as 2%", err == nil && share > 0
		}
	}
	var list []string
	want, ok = d.texts(n, path, false, &list)
	*v = Validation{Paths: list}
	if want != "" {
		want = "a path, a glob, a list of them, or a share such as 2%"
	}
	return want, ok
}

// locate adds a line of the file to each of Validate's problems: that of the key or, if the key is not in the file,
// of the nearest section.
func (d *decoder) locate(name string, err error) error {
	var invalid *Invalid
	if !errors.As(err, &invalid) {
		return err
	}
	for i := range invalid.Problems {
		p := &invalid.Problems[i]
		p.Source = name
		for path := p.Path; path != ""; path, _ = split(path) {
			if source, ok := d.sources[path]; ok {
				p.Source = source
				break
			}
		}
	}
	return invalid
}

// describe returns the type of a node in words for the user.
func describe(n *yaml.Node) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "a section"
	case yaml.SequenceNode:
		return "a list"
	}
	switch n.Tag {
	case "!!null":
		return "nothing"
	case "!!str":
		return fmt.Sprintf("the text %q", clip(n.Value))
	}
	return clip(n.Value)
}

// clip shortens a text so that a message fits on one line.
func clip(s string) string {
	if len(s) > 60 {
		s = strings.ToValidUTF8(s[:60], "") + "…"
	}
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f {
			return '?'
		}
		return r
	}, s)
}
