package main

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/optim"
	"github.com/skein-ml/skein/worker/workertest"
)

// methods are what jobs under faults train: all weights, an adapter, an adapter beside a base in four bits, one of DoRA,
// one of IA3, some of the weights, a prompt, and a prefix.
var methods = [][]string{{"method=full"}, {"method=lora"}, {"method=lora", "model.quantize=nf4"}, {"method=lora", "adapter.dora=true"}, {"method=ia3"},
	{"train.freeze=[embedding, layers 0 mlp]", "train.optimizer.layerDecay=0.9"}, {"method=prompt", "adapter.virtualTokens=4"},
	{"method=prefix", "adapter.virtualTokens=4"}}

// withOptimizers are the methods, each with an optimizer that is drawn.
func withOptimizers(rng *rand.Rand) (drawn [][]string) {
	rules := rng.Perm(len(optim.Rules))
	for i, m := range methods {
		drawn = append(drawn, append(slices.Clone(m), "train.optimizer.name="+optim.Rules[rules[i%len(rules)]].Name))
	}
	return drawn
}

// keepsBest is a job that keeps its best step whatever comes, and stopsEarly one that also ends long before its last.
var (
	keepsBest  = []string{"method=full", "eval.every=60 steps", "output.best=true", "checkpoint.keep=1"}
	stopsEarly = []string{"method=full", "eval.every=14 steps", "train.stopEarly.patience=5", "train.stopEarly.leastGain=0.3", "checkpoint.keep=1"}
)

// onRewards are jobs that learn from their own answers, with all weights and with an adapter. Their rules tell the answers
// of an untrained model apart, and chrf those of one that has learned.
var (
	byRules   = []string{"train.loss.kind=grpo", "train.loss.group=2", "train.loss.maxNewTokens=4", "train.loss.reward.rules=[chrf, 'regex=^[ -~]']"}
	onRewards = [][]string{append([]string{"method=full"}, byRules...), append([]string{"method=lora"}, byRules...)}
)

// dealer deals out methods and ZeRO stages of the next jobs, each equally often.
type dealer struct {
	rng     *rand.Rand
	of      [][]string // the methods that it deals
	methods []int
	stages  []int
	alone   map[int]*drawn
}

// drawn is a method with the result of one process that trains the job with it.
type drawn struct {
	method []string
	hash   string
	export map[string]string
}

func newDealer(rng *rand.Rand, of ...[]string) *dealer {
	return &dealer{rng: rng, of: of, alone: map[int]*drawn{}}
}

// deal draws method and ZeRO stage of the next job. One process trains the job before a method's first turn.
func (d *dealer) deal(t *testing.T, j workertest.Job, settings []string) (*drawn, int) {
	t.Helper()
	if len(d.methods) == 0 {
		d.methods = d.rng.Perm(len(d.of))
	}
	if len(d.stages) == 0 {
		d.stages = d.rng.Perm(stages)
	}
	method, stage := d.methods[0], d.stages[0]
	d.methods, d.stages = d.methods[1:], d.stages[1:]
	if d.alone[method] == nil {
		x := &drawn{method: d.of[method]}
		x.hash, x.export = alone(t, j, x.settings(settings)...)
		say("       %s: in one process the job ends on weights %.12s", x, x.hash)
		d.alone[method] = x
	}
	return d.alone[method], stage
}

// settings joins the settings of a job with those of the method.
func (x *drawn) settings(job []string, more ...string) []string {
	return slices.Concat(job, x.method, more)
}

func (x *drawn) String() string { return strings.Join(x.method, " ") }

// resultFiles are the files of a result by name. An adapter names its base by the way there, which is another one from each
// folder: the weights that it leads to stand in its place.
func resultFiles(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := sums(t, dir)
	if _, adapter := files["adapter_config.json"]; !adapter {
		return files
	}
	// The two files name the base by ways of their own: one that people know, and one that leads there from the folder.
	for name, key := range map[string]string{"adapter_config.json": "base_model_name_or_path", "skein_adapter.json": "path"} {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		found := regexp.MustCompile(`"` + key + `": "(.+?)"`).FindStringSubmatch(string(text))
		if found == nil {
			t.Fatalf("%s names no base: %s", name, text)
		}
		base := found[1]
		if !filepath.IsAbs(base) {
			base = filepath.Join(dir, base)
		}
		files[name] = strings.Replace(string(text), found[1], sums(t, base)["model.safetensors"], 1)
	}
	return files
}
