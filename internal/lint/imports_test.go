package lint

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// policy says which packages may import which, from the bottom of the tree to the top.
//
// "a, b < c" means that c may import a and b, and everything that a and b may
// import, but no other packages. A folder's line also applies to all folders in it
// that have no line of their own. All packages may import those in internal, which
// import no other packages of Skein.
//
// Do not change this text to fix a build. Change it when the design changes,
// together with docs/ARCHITECTURE.md and an ADR.
const policy = `
	# Leaves.
	NONE < internal, proto, optim, tokenizer, model/config
	NONE < tokenizer/jinja
	tokenizer, tokenizer/jinja < tokenizer/chat

	# What an optimizer keeps and does is said in one place; job files, devices and pieces follow it.
	optim < jobspec, device, shard

	# Arithmetic only: pieces, placement, order. It may know a model's shapes.
	model/config < shard

	# Path of data: text to examples to packed sequences.
	NONE < data/source
	data/source, tokenizer/chat, shard < data
	data < data/stream, data/check, data/review
	data/check < data/version

	# Compute. A device knows no model, a model knows one device: the interface.
	device < device/cpu, device/devicetest
	device/cpu < device/opaque
	device < device/cuda, model/spectrum
	model/config < model/adapter
	device, model/config, model/adapter < model
	NONE < model/loss
	model/config < model/modeltest
	model/config, tokenizer < model/hf, model/gguf
	model/hf, model/adapter < model/peft
	model/hf, model/gguf, model/peft < model/weights
	NONE < eval/grammar
	model, eval/grammar < eval/engine
	data, tokenizer/chat, eval/engine, model/loss < eval
	NONE < eval/metric, eval/skills, eval/judge
	eval/metric, tokenizer/jinja < eval/task
	eval/metric < eval/compare, eval/mistake
	eval/compare, eval/judge, data < eval/panel
	eval/metric, eval/judge < eval/reward

	# A sweep decides from numbers alone.
	jobspec, eval/compare < sweep

	# The registry holds names, hashes and scores. Its clients read the files, and write cards.
	eval/compare < registry
	registry, jobspec < registry/card
	registry < registry/folder

	# The ring sees bytes and a type; checkpoints see ranges and names.
	shard < allreduce, checkpoint

	# How a job survives its workers: the rules of a step, and where it goes on.
	shard < protocol

	# One worker: where the path of data is driven.
	jobspec, model, model/weights, eval, optim, allreduce, checkpoint, data/stream, proto, protocol < worker/trainer
	data, eval < worker/measure
	data, model/weights < worker/pretrained
	worker/pretrained, eval < worker/replay
	data < worker/reference
	worker/trainer, worker/replay, worker/reference, eval/reward, data/check < worker/admit
	worker/admit, model/spectrum < worker/publish
	worker/admit < worker/forecast
	worker/admit, worker/measure, eval/compare, eval/mistake, eval/skills, eval/task, eval/judge < worker/inference
	worker/inference < worker/rollout
	proto < worker/replica
	worker/publish, worker/rollout, worker/replica, sweep < worker
	worker/publish < serve/finetuning
	worker/inference, worker/replica, serve/finetuning < serve
	serve < serve/router
	worker, worker/forecast < advise

	# Path of control. It moves names and numbers, never tensors: nothing of the
	# path of data but arithmetic. The deciders sit above the state that they read.
	NONE < coordinator/ledger
	proto, shard, protocol, jobspec, sweep, registry, coordinator/ledger < coordinator/fsm
	coordinator/fsm < coordinator/scheduler, coordinator/membership, coordinator/recovery, coordinator/raftlog
	coordinator/scheduler, coordinator/membership, coordinator/recovery < coordinator/clusterview
	coordinator/clusterview, coordinator/raftlog < coordinator

	# The user's side of a cluster, and a whole cluster on one machine. They reach
	# workers through coordinators only.
	proto, jobspec, checkpoint, sweep, registry < client
	client, coordinator < fleet
	client < web, report

	# Kubernetes: what users write, how the API server checks it, what follows from it
	# (pure), and who does that. It reaches a cluster as a user does.
	jobspec < k8s/convention
	k8s/convention < k8s/api
	k8s/api < k8s/crd
	k8s/api, proto < k8s/policy
	k8s/policy, client < k8s/operator
	k8s/operator < k8s/operator/operatortest
	k8s/policy < k8s/e2e

	NONE < k8s/helm

	# The user's way to such a cluster, from outside of it, by kubectl.
	k8s/convention < k8s/access
	k8s/access < k8s/access/accesstest
	k8s/operator/operatortest, k8s/access/accesstest < k8s/apitest

	# The pure machines of both paths over a model of everything else.
	worker, coordinator < sim

	# Benchmarks take steps as a worker does, and time the kernels of the processor.
	worker/trainer, device/cpu < bench

	# Binaries and tools see everything; nothing sees them.
	advise, bench, sim, registry/card, registry/folder, worker, worker/forecast, serve/router, data/check, data/review, data/version, eval/panel, coordinator, client, fleet, web, report, device/cpu, device/cuda, device/opaque, k8s/operator, k8s/access/accesstest < cmd, examples, scripts
`

func TestImportsFollowPolicy(t *testing.T) {
	may := parsePolicy(t, policy)
	cmd := exec.Command("go", "list", "-json=ImportPath,Imports", "./...")
	cmd.Dir, cmd.Stderr = root, os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p struct {
			ImportPath string
			Imports    []string
		}
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatalf("decode go list: %v", err)
		}
		from := owner(may, strings.TrimPrefix(p.ImportPath, module+"/"))
		if from == "" {
			t.Errorf("%s: no line of the policy covers this package; add one", p.ImportPath)
			continue
		}
		for _, imp := range p.Imports {
			rel, ours := strings.CutPrefix(imp, module+"/")
			if !ours {
				continue
			}
			if to := owner(may, rel); to != from && to != "internal" && !may[from][to] {
				t.Errorf("%s imports %s: the policy does not allow %s → %s", p.ImportPath, rel, from, to)
			}
		}
	}
}

// confined lists libraries that only some folders may import, with the reason.
var confined = map[string]struct{ to, why string }{
	"github.com/apache/arrow/go/": {"data", "Arrow v17 is frozen and reads hostile bytes carelessly; only data/ guards it"},
	"github.com/spf13/cobra":      {"cmd", "flags belong to the command line; the rest takes a Config"},
	"go.yaml.in/yaml/":            {"jobspec eval/task", "YAML is read strictly, each kind of file in one place"},
	"k8s.io/":                     {"k8s", "the rest of Skein does not know that Kubernetes is there"},
	"sigs.k8s.io/":                {"k8s", "the rest of Skein does not know that Kubernetes is there"},
}

func TestLibrariesStayWhereTheyAreConfined(t *testing.T) {
	for _, f := range goFiles(t) {
		if strings.HasPrefix(f.folder(), "tools/") {
			continue // these folders are modules of their own
		}
		for _, spec := range f.ast.Imports {
			path := strings.Trim(spec.Path.Value, `"`)
			for library, c := range confined {
				inside := slices.ContainsFunc(strings.Fields(c.to), func(to string) bool { return f.folder() == to || strings.HasPrefix(f.folder(), to+"/") })
				if strings.HasPrefix(path, library) && !inside {
					t.Errorf("%s imports %s, which stays inside %s/: %s", f.path, path, c.to, c.why)
				}
			}
			if path == "C" {
				t.Errorf("%s uses cgo: the binary is static and builds without a C compiler", f.path)
			}
		}
	}
}

// parsePolicy returns, for each package of the policy, the closed set of
// packages it may import. It fails the test on a cycle.
func parsePolicy(t *testing.T, text string) map[string]map[string]bool {
	t.Helper()
	may := map[string]map[string]bool{}
	for lines := bufio.NewScanner(strings.NewReader(text)); lines.Scan(); {
		line, _, _ := strings.Cut(lines.Text(), "#")
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		lower, upper, ok := strings.Cut(line, "<")
		if !ok {
			t.Fatalf("policy line without '<': %q", line)
		}
		for _, u := range names(upper) {
			if may[u] == nil {
				may[u] = map[string]bool{}
			}
			for _, l := range names(lower) {
				allow(t, may, u, l)
			}
			if may[u][u] {
				t.Fatalf("%q may import itself: the policy has a cycle", u)
			}
		}
	}
	return may
}

// allow lets upper import lower, and everything that lower may import.
func allow(t *testing.T, may map[string]map[string]bool, upper, lower string) {
	t.Helper()
	if lower == "NONE" {
		return
	}
	if may[lower] == nil {
		t.Fatalf("%q is used before its own line; order the policy bottom up", lower)
	}
	may[upper][lower] = true
	for below := range may[lower] {
		may[upper][below] = true
	}
}

// owner returns the nearest folder, at or above path, that has a line in the policy.
func owner(may map[string]map[string]bool, path string) string {
	for {
		if may[path] != nil {
			return path
		}
		i := strings.LastIndexByte(path, '/')
		if i < 0 {
			return ""
		}
		path = path[:i]
	}
}

func names(s string) []string {
	var list []string
	for name := range strings.SplitSeq(s, ",") {
		list = append(list, strings.TrimSpace(name))
	}
	return list
}
