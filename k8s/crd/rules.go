package crd

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/skein-ml/skein/optim"
)

// These tables repeat the rules of package jobspec in the language of the API server. Tests hold
// the two against each other.

// Bounds are the ranges of the numbers in a job file.
var Bounds = map[string]Bound{
	"data.sequenceLength":          {Min: 8, Max: 1 << 20},
	"data.maxBadLines":             {Min: 0, Max: math.MaxInt32},
	"data.replay.share":            {Min: 0, Max: 0.9},
	"data.replay.texts":            {Min: 0, Max: 1 << 20},
	"train.steps":                  {Min: 1, Max: 1 << 30},
	"train.epochs":                 {Min: 0, Max: 1e6, AboveMin: true},
	"train.globalBatch":            {Min: 1, Max: 1 << 20},
	"train.optimizer.learningRate": {Min: 0, Max: 10, AboveMin: true},
	"train.optimizer.beta1":        {Min: 0, Max: 1, BelowX: true},
	"train.optimizer.beta2":        {Min: 0, Max: 1, BelowX: true},
	"train.optimizer.epsilon":      {Min: 0, Max: 1, AboveMin: true},
	"train.optimizer.weightDecay":  {Min: 0, Max: 10},
	"train.optimizer.clip":         {Min: 0, Max: math.Inf(1)},
	"train.schedule.warmupSteps":   {Min: 0, Max: 1 << 30},
	"train.schedule.warmupRatio":   {Min: 0, Max: 1},
	"train.schedule.decaySteps":    {Min: 0, Max: 1 << 30},
	"train.schedule.decayRatio":    {Min: 0, Max: 1},
	"train.optimizer.layerDecay":   {Min: 0, Max: 1},
	"train.schedule.floor":         {Min: 0, Max: 1},
	"train.seed":                   {Min: 0, Max: math.Inf(1)},
	"train.gradientGroup":          {Min: 0, Max: 1 << 20},
	"train.loss.beta":              {Min: 0, Max: 100, AboveMin: true},
	"train.loss.smoothing":         {Min: 0, Max: 0.5, BelowX: true},
	"train.loss.gamma":             {Min: 0, Max: 100},
	"train.loss.goodWeight":        {Min: 0, Max: 1000},
	"train.loss.badWeight":         {Min: 0, Max: 1000},
	"train.loss.group":             {Min: 0, Max: 256},
	"train.loss.maxNewTokens":      {Min: 0, Max: 1<<20 - 1},
	"train.loss.redraws":           {Min: 0, Max: 8},
	"train.loss.reward.timeout":    {Min: 0, Max: 3600},
	"train.labelSmoothing":         {Min: 0, Max: 1, BelowX: true},
	"train.dropout":                {Min: 0, Max: 1, BelowX: true},
	"adapter.dropout":              {Min: 0, Max: 1, BelowX: true},
	"train.stopEarly.patience":     {Min: 0, Max: 1 << 16},
	"train.stopEarly.leastGain":    {Min: 0, Max: 100},
	"eval.exactMatch":              {Min: 0, Max: 1 << 16},
	"eval.maxNewTokens":            {Min: 1, Max: 1 << 16},
	"cluster.worldSize":            {Min: 1, Max: 1024},
	"cluster.workers.min":          {Min: 1, Max: 1024},
	"cluster.workers.max":          {Min: 1, Max: 1024},
	"cluster.zero":                 {Min: 0, Max: 3},
	"cluster.priority":             {Min: -100, Max: 100},
	"checkpoint.keep":              {Min: 1, Max: math.MaxInt32},
	"resources.threads":            {Min: 0, Max: 1024},
	"adapter.rank":                 {Min: 1, Max: 1 << 12},
	"adapter.virtualTokens":        {Min: 0, Max: 256},
	"adapter.alpha":                {Min: 0, Max: 1 << 20, AboveMin: true},
}

// Words are the values of texts in a job file that have a fixed set.
var Words = map[string][]string{
	"kind":                          {"FineTune"},
	"method":                        {"full", "lora", "ia3", "prompt", "prefix"},
	"model.quantize":                {"nf4", "none"},
	"data.sampleBy":                 {"line", "paragraph", "document"},
	"data.learn":                    {"answers", "last", "all"},
	"data.tooLong":                  {"split", "truncate", "drop"},
	"train.precision":               {"bf16", "fp32", "high"},
	"train.activationCheckpointing": {"none", "selective", "full"},
	"train.optimizer.name":          optim.Names(),
	"train.loss.kind":               {"dpo", "cdpo", "ipo", "orpo", "simpo", "kto", "grpo", "distill"},
	"train.schedule.kind":           {"constant", "linear", "cosine", "wsd"},
	"train.stopEarly.metric":        {"loss", "exactMatch"},
	"cluster.protect":               {"checkpoint", "mirror"},
	"cluster.wire":                  {"fp32", "bf16", "fp8"},
	"output.dtype":                  {"bf16", "fp32"},
}

var patterns = map[string]string{
	"name":               `^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$`,
	"train.numericClass": `^[a-z0-9]+([-.][a-z0-9]+)*$`,
}

// Rule ties keys of a job together.
type Rule struct {
	Section string // of the keys; empty: the whole spec
	Rule    string // in CEL
	Message string // the fault, and the user's next step
}

// worldSize is the job's, or the default. The API server tries the rules on values that the bounds
// refuse, too, and a division by 0 would be an error of the rule.
const worldSize = `(has(self.cluster) && has(self.cluster.worldSize) && self.cluster.worldSize > 0 ? self.cluster.worldSize : 1)`

// Rules are the conflicts that the API server can see. A default of the job file that a
// rule needs stands in it.
var Rules = append([]Rule{
	{"model", `!self.base.matches('^[^/:]*@[^/]*$')`, "model.base names a revision, but not whose model it is; write OWNER/NAME@REVISION, or ./ before the name of a folder"},
	{"data", `!has(self.replay) || has(self.replay.share) && self.replay.share > 0.0 || !(has(self.replay.from) || has(self.replay.ask) && self.replay.ask || has(self.replay.texts) && self.replay.texts != 0)`,
		"data.replay.share is missing; say which share of the target tokens is to come from other texts, such as 0.1"},
	{"data", `!has(self.replay) || !has(self.replay.ask) || !self.replay.ask || has(self.replay.from)`,
		"data.replay.ask is true, and data.replay.from names no questions; leave ask out, and the model writes the questions, too"},
	{"data", `!has(self.replay) || !has(self.replay.texts) || self.replay.texts == 0 || !has(self.replay.from) || has(self.replay.ask) && self.replay.ask`,
		"data.replay.texts is for texts that the model writes, and data.replay.from has others"},
	{"train", `has(self.steps) != has(self.epochs)`, "train.steps: give train.steps or train.epochs, and one of them alone"},
	{"train", `!has(self.steps) || !has(self.schedule) || !has(self.schedule.warmupSteps) || self.schedule.warmupSteps <= self.steps`,
		"train.schedule.warmupSteps: the learning rate would never reach its peak; warm up for fewer steps than train.steps"},
	{"train", `!has(self.schedule) || !has(self.schedule.warmupRatio) || self.schedule.warmupRatio == 0.0 || !has(self.schedule.warmupSteps) || self.schedule.warmupSteps == 0`,
		"train.schedule.warmupRatio and warmupSteps both say how long the warm-up is; give one"},
	{"train", `!has(self.schedule) || !has(self.schedule.floor) || self.schedule.floor == 0.0 || has(self.schedule.kind) && self.schedule.kind != 'constant'`,
		"train.schedule.floor has no meaning with kind constant; leave it out"},
	{"train", `!has(self.schedule) || has(self.schedule.kind) && self.schedule.kind == 'wsd' || !(has(self.schedule.decaySteps) && self.schedule.decaySteps != 0 || has(self.schedule.decayRatio) && self.schedule.decayRatio != 0.0)`,
		"train.schedule.decaySteps and decayRatio are for kind wsd alone; leave them out"},
	{"train", `!has(self.numericClass) || self.numericClass == 'auto' || (self.numericClass == 'high' || self.numericClass.endsWith('-high')) == (has(self.precision) && self.precision == 'high')`,
		"train.numericClass: kernels that end with -high are for precision high, and for that alone; leave it at auto"},
	{"cluster", `!has(self.workers) || !has(self.workers.max) || self.workers.max <= (has(self.worldSize) ? self.worldSize : 1)`,
		"cluster.workers.max is more than cluster.worldSize: a worker hosts at least one rank, so the rest would idle; lower it or raise worldSize"},
	{"cluster", `!has(self.workers) || !has(self.workers.min) || self.workers.min <= (has(self.workers.max) ? self.workers.max : (has(self.worldSize) ? self.worldSize : 1))`,
		"cluster.workers.min is more than cluster.workers.max: no number of workers would do; lower it or raise max, which is worldSize if left out"},
	{"", `!has(self.train.globalBatch) || self.train.globalBatch % ` + worldSize + ` == 0`,
		"train.globalBatch is not a multiple of cluster.worldSize: ranks would train on unequal shares"},
	{"", `!has(self.train.microBatch) || string(self.train.microBatch) in ['auto', '0'] || (has(self.train.globalBatch) ? self.train.globalBatch / ` + worldSize + ` : 1) % int(self.train.microBatch) == 0`,
		"train.microBatch does not divide the sequences of a rank (train.globalBatch / cluster.worldSize); use auto"},
	{"", `!has(self.eval) || !has(self.eval.every) || has(self.data.validation)`, "eval.every asks for held-out loss, but data.validation is missing; add it or leave this out"},
	{"", `!has(self.eval) || !has(self.eval.exactMatch) || self.eval.exactMatch == 0 || has(self.data.validation)`,
		"eval.exactMatch asks for held-out examples, but data.validation is missing; add it or leave this out"},
	{"", `!has(self.train.stopEarly) || has(self.data.validation)`, "train.stopEarly looks at held-out data, but data.validation is missing; add it, such as 5%, or leave this out"},
	{"", `!has(self.train.stopEarly) || !has(self.train.stopEarly.metric) || self.train.stopEarly.metric != 'exactMatch' || has(self.eval) && has(self.eval.exactMatch) && self.eval.exactMatch > 0`,
		"train.stopEarly.metric is exactMatch, and no questions are asked; say with eval.exactMatch how many"},
	{"", `!has(self.output) || !has(self.output.best) || !self.output.best || has(self.data.validation)`,
		"output.best asks for the step that was best on held-out data, but data.validation is missing; add it, such as 5%, or leave this out"},
	{"", `has(self.method) && self.method != 'full' || has(self.adapter) && !has(self.method) || has(self.train.optimizer) && (has(self.train.optimizer.learningRate) || has(self.train.optimizer.name) && self.train.optimizer.name != 'adamw')`,
		"train.optimizer.learningRate is missing; give one, for full fine-tuning 1e-5 to 3e-4"},
	{"", `!has(self.model.quantize) || has(self.method) && self.method in ['lora', 'ia3'] || has(self.adapter) && !has(self.method)`,
		"model.quantize is for method lora: weights in four bits cannot be trained themselves"},
	{"", `!has(self.method) || self.method != 'full' || !has(self.adapter)`, "adapter is given, and method full trains none; set method to lora, or remove the section"},
	{"", `!has(self.output) || !has(self.output.merged) || !self.output.merged || has(self.method) && self.method in ['lora', 'ia3'] || has(self.adapter)`,
		"output.merged is for method lora: with method full the model is whole anyway"},
	{"", `!has(self.output) || !has(self.output.export) || self.output.export != self.model.base`, "output.export is the folder of the base model; name a new one"},
}, settingRules()...)

// settingRules refuse settings that an optimizer does not have.
func settingRules() (rules []Rule) {
	for _, r := range optim.Rules {
		for _, key := range []string{"beta1", "beta2", "epsilon", "weightDecay"} {
			if _, has := r.Defaults[key]; !has {
				rules = append(rules, Rule{"train", fmt.Sprintf(`!has(self.optimizer) || !has(self.optimizer.name) || self.optimizer.name != '%s' || !has(self.optimizer.%s)`, r.Name, key),
					fmt.Sprintf("train.optimizer.%s has no meaning with %s; leave it out", key, r.Name)})
			}
		}
	}
	return rules
}

// nameRules are about the object's own name, which the job takes if it has none of its own,
// and which the pods of its workers carry as a label.
var nameRules = []Rule{
	{"", `has(self.spec.name) || self.metadata.name.matches('^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$')`,
		"metadata.name: a job's name is 1 to 63 lower-case letters, digits and dashes; choose another, or give spec.name"},
	{"", `size(self.metadata.name) <= 63`, "metadata.name has more than 63 characters, which is all that a label takes; choose a shorter one"},
}

// changeable are the keys of a spec that may change while the job lives. A job with other values in
// any other key would be another job.
var changeable = []string{"cluster", "suspend", "managedBy"}

// immutable are the rules that keep the rest of a spec as it was made. The most workers
// may change, and a left out one may be filled in: that is what scaling does.
func immutable(keys object) []Rule {
	var rules []Rule
	same := func(parent, key string) {
		path := strings.TrimPrefix(parent+"."+key, ".")
		self, old := "self."+path, "oldSelf."+path
		rules = append(rules, Rule{"", fmt.Sprintf("has(%s) == has(%s) && (!has(%s) || %s == %s)", self, old, self, self, old),
			path + " cannot be changed: it is part of what the job is; make a new FineTuneJob"})
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if !slices.Contains(changeable, key) {
			same("", key)
		}
	}
	var parts []string
	cluster := keys["cluster"].(object)["properties"].(object)
	for _, key := range slices.Sorted(maps.Keys(cluster)) {
		if key != "workers" {
			parts = append(parts, unchanged("cluster", key))
		}
	}
	parts = append(parts, unchanged("cluster.workers", "min"))
	return append(rules, Rule{"", strings.Join(parts, " && "),
		"cluster cannot be changed but for cluster.workers.max: it is part of what the job is; make a new FineTuneJob"})
}

// unchanged is the rule for one key of a section that may be missing.
func unchanged(section, key string) string {
	keys := strings.Split(section+"."+key, ".")
	value := func(root string) string {
		var there []string
		for i := range keys {
			there = append(there, "has("+root+"."+strings.Join(keys[:i+1], ".")+")")
		}
		return strings.Join(there, " && ")
	}
	self, old := "self."+section+"."+key, "oldSelf."+section+"."+key
	return fmt.Sprintf("(%s) == (%s) && (!(%s) || %s == %s)", value("self"), value("oldSelf"), value("self"), self, old)
}
