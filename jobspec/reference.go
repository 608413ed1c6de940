package jobspec

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-ml/skein/optim"
)

// referenceExample is the job file with which the reference begins.
const referenceExample = `name: support
model: {base: Qwen/Qwen3-0.6B}
data: {train: train.jsonl, validation: 2%, sequenceLength: 1024}
method: lora
train:
  epochs: 2
  globalBatch: 8
  optimizer: {learningRate: 2e-4}
  schedule: {kind: cosine, warmupRatio: 0.03}
`

// mostUsed are the keys of the reference's first table. All others follow by section.
var mostUsed = []string{
	"name", "model.base", "data.train", "data.validation", "data.sequenceLength", "method", "adapter.rank", "adapter.alpha", "model.quantize",
	"train.epochs", "train.steps", "train.globalBatch", "train.optimizer.learningRate", "train.schedule.kind", "train.schedule.warmupRatio",
	"cluster.worldSize", "checkpoint.every", "output.export",
}

// Reference generates docs/JOBFILE.md from the type Job, so that the document always agrees with the reader.
func Reference() string {
	var b strings.Builder
	b.WriteString("# The job file\n\n<!-- Generated from package jobspec by `make generate`; do not edit. -->\n\n```yaml\n" + referenceExample + "```\n")
	b.WriteString(`
` + "`skein init MODEL DATA` writes one for you, and `--set train.steps=8`" + ` overrides any key. Relative paths start from the file's folder.
Unknown or repeated keys, wrong types, and YAML anchors and aliases are errors, all reported at once with their lines. A cluster accepts
jobs of up to 128 KiB and paths of up to 4 KiB, so merge data that comes in very many files.
`)
	b.WriteString(keyTables())
	b.WriteString(`
## Several adapters

` + "`adapters`" + ` lists adapters to [train at once](ADAPTERS.md#several-at-once), or maps their names to the other keys. Omitted keys are
inherited from the job. ` + "`--set adapters.NAME.rank=8`" + ` changes one.

| key | value | meaning |
|---|---|---|
`)
	for _, f := range fieldsOf(reflect.TypeFor[Entry]()) {
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", f.key, typeName(f.typ), f.doc)
	}
	b.WriteString(`
## Sweep

` + "`sweep`" + ` makes the job a [search over its own keys](SWEEPS.md).

| key | value | meaning |
|---|---|---|
| ` + "`keys`" + ` | section | keys of the job, each with a list of values or a range: ` + "`min`, `max`, `scale` (log or linear) and, for a grid, `points`" + ` |
`)
	for _, f := range sweepFields() {
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", f.key, typeName(f.typ), f.doc)
	}
	b.WriteString(optimizers())
	return b.String()
}

// keyTables lists each key once: the most used ones first, then the others under their section.
func keyTables() string {
	const head = "\n| key | value | default | meaning |\n|---|---|---|---|\n"
	defaults, rows := defaultValues(), map[string]string{}
	for _, k := range Keys() {
		rows[k.Path] = fmt.Sprintf("| `%s` | %s | %s | %s |\n", k.Path, k.Type, defaults[k.Path], k.Doc)
	}
	var b strings.Builder
	b.WriteString("\n## Most used keys\n" + head)
	for _, path := range mostUsed {
		b.WriteString(rows[path])
	}
	var sections []string
	bySection := map[string]string{}
	for _, k := range Keys() {
		if k.Section || slices.Contains(mostUsed, k.Path) {
			continue
		}
		section, _, nested := strings.Cut(k.Path, ".")
		if !nested {
			section = topLevel
		} else if bySection[section] == "" {
			sections = append(sections, section)
		}
		bySection[section] += rows[k.Path]
	}
	b.WriteString("\n## Other keys\n")
	for _, section := range append(sections, topLevel) {
		b.WriteString("\n### " + section + "\n" + head + bySection[section])
	}
	return b.String()
}

// topLevel is the heading of the keys that are in no section.
const topLevel = "Top level"

// optimizers is the table of all optimizers.
func optimizers() string {
	var b strings.Builder
	b.WriteString(`
## Optimizers

Optimizer state comes on top of the 4 bytes of each master weight, and is sharded from ZeRO stage 1 on; for adapters it is negligible.
Default learning rates are for full fine-tuning and for LoRA. Full fine-tuning with ` + "`adamw`" + ` must set one.

| ` + "`train.optimizer.name`" + ` | bytes per weight | learning rate | other defaults | notes |
|---|---|---|---|---|
`)
	for _, r := range optim.Rules {
		var usual []string
		for _, key := range []string{"beta1", "beta2", "epsilon", "weightDecay"} {
			if x, ok := r.Defaults[key]; ok {
				usual = append(usual, key+" "+short(x))
			}
		}
		fmt.Fprintf(&b, "| `%s` | %.2g | %s, %s | %s | %s |\n", r.Name, r.Bytes(), short(r.Rates.Full.Default), short(r.Rates.Adapter.Default), strings.Join(usual, ", "), r.About)
	}
	return b.String()
}

// defaultValues maps each path to its default, in the notation of the reference.
func defaultValues() map[string]string {
	values := map[string]string{
		"name": "required", "model.base": "required", "data.train": "required",
		"train.optimizer.learningRate": "required for full", "train.steps": "this or epochs", "train.epochs": "this or steps",
		"train.globalBatch": "`worldSize`", "cluster.workers.max": "`worldSize`", "output.export": "`./NAME`",
		"train.schedule.warmupSteps": "`0`", "train.seed": "`0`", "data.maxBadLines": "`0`", "eval.exactMatch": "`0`",
		"train.schedule.floor": "`0`", "train.schedule.warmupRatio": "", "train.schedule.decayRatio": "`0.1` with wsd",
	}
	job := Job{}
	job.EnsureDefaults()
	var tree map[string]any
	mustUnmarshal(mustJSON(job), &tree)
	flatten("", tree, func(path string, v any) {
		if _, ok := values[path]; !ok && v != nil && fmt.Sprint(v) != "" && fmt.Sprint(v) != "0" {
			values[path] = fmt.Sprintf("`%v`", v)
		}
	})
	return values
}

// flatten calls leaf for every value in a JSON object that is not an object itself.
func flatten(prefix string, tree map[string]any, leaf func(path string, v any)) {
	for key, v := range tree {
		path := join(prefix, key)
		if sub, ok := v.(map[string]any); ok {
			flatten(path, sub, leaf)
			continue
		}
		leaf(path, v)
	}
}

// short writes a number as people do: 2e-5 and 0.1.
func short(x float64) string {
	if x != 0 && x < 1e-2 {
		return strings.Replace(strconv.FormatFloat(x, 'e', -1, 64), "e-0", "e-", 1)
	}
	return strconv.FormatFloat(x, 'g', -1, 64)
}
