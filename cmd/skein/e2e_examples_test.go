package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-ml/skein/worker/workertest"
)

// examplesJob is the job that the examples of the help speak of, with the files that they
// name beside it.
func examplesJob(t *testing.T) workertest.Job {
	t.Helper()
	j := clusterJob(t)
	for old, now := range map[string]string{
		"name: tiny": "name: pronounce", "steps: 12": "steps: 24", "every: 5 steps": "every: 8 steps",
		"warmupSteps: 4": "warmupSteps: 2", "sequenceLength: 48": "sequenceLength: 64",
	} {
		j.Edit(t, "job.yaml", old, now)
	}
	j.Edit(t, "job.yaml", ", store: ./checkpoints", "")
	j.Write(t, "train.csv", "Frage;Antwort\nsea;s-e-a\n")
	j.Write(t, "heldout.csv", "Frage;Antwort\ntea;t-e-a\n")
	j.Write(t, "capitals.yaml", "dataset_path: json\ndataset_kwargs: {data_files: {test: capitals.jsonl}}\ntest_split: test\noutput_type: multiple_choice\n"+
		"doc_to_text: 'The capital of {{land}} is'\ndoc_to_target: '{{right}}'\ndoc_to_choice: [Paris, Rome]\n")
	j.Write(t, "capitals.jsonl", `{"land": "France", "right": "Paris"}`+"\n"+`{"land": "Italy", "right": "Rome"}`+"\n")
	workertest.Model{}.WriteGGUF(t, j.Path("model.gguf"))
	j.Write(t, "SmolLM2-135M-Instruct.Q4_1.gguf", j.Read(t, "model.gguf"))
	return j
}

// notHere are examples that need machines, disks or certificates of their own; other
// tests run their commands.
var notHere = []string{
	"bench smollm2", // minutes and gigabytes; make bench-quick runs it on little data
	"skein coordinator --id", "skein worker", "skein coordinator add", "skein coordinator remove", "skein coordinator restore", "--tls ",
	"skein serve",  // until it is stopped: TestServeAnswersUntilItIsStopped
	"skein router", // the same: TestARouterReachesReplicasWithItsCertificateAndDrains
	"skein man ~",  // it writes into the home folder; packages have the pages
	"skein page",   // it runs until Ctrl-C: TestTheAddressThatIsPrintedOpensThePage
	"judge-page",   // the same: TestAKilledJudgesPageLosesNoVerdict
	"--kube",       // TestEveryExampleThatNamesKubernetesDoesWhatItSays
	"--mlflow",     // it needs a server: TestOnlyVersionsThatTheServerLacksAreMade
}

// placed puts the cluster and the job of a test into an example.
func (r *rig) placed(line, id string) []string {
	words := shellWords(strings.ReplaceAll(line, "pronounce-7f3a", id))
	for i, w := range words {
		if i > 0 && words[i-1] == "--coordinator" {
			words[i] = strings.Join(r.addresses, ",")
		}
		if w == "2h" {
			words[i] = (5 * patience).String() // the machine may be busy
		}
	}
	return words[1:]
}

func TestEveryExampleOfTheHelpDoesWhatItSays(t *testing.T) {
	t.Parallel()
	j := examplesJob(t)
	r := newRig(t, j, 3, 1)
	here := []string{"env", coordinatorVariable + "=" + strings.Join(r.addresses, ",")}
	ran := map[string]bool{}
	run := func(folder workertest.Job, id, line string) {
		t.Helper()
		if ran[line] {
			return
		}
		ran[line] = true
		p := startBy(t, folder, here, r.placed(line, id)...)
		if status := p.wait(t); status != exitOK {
			t.Errorf("%s: status %d, %s", line, status, p.err.String())
		}
	}
	// first are examples that others build on.
	for _, line := range examplesOf("import", "plan", "data prepare", "data show", "data review", "data fix", "data add", "data log", "doctor", "bench", "version", "certs init", "certs issue", "certs show") {
		run(j, "", line)
	}
	apart := examplesJob(t) // the status is 1 where the validation repeats the training
	apart.Write(t, "heldout.jsonl", `{"messages":[{"role":"user","content":"zzzz"},{"role":"assistant","content":"z"}]}`+"\n")
	workertest.CopyFolder(t, apart.Path("model"), apart.Path("SmolLM2-135M-Instruct"))
	for _, line := range examplesOf("data check") {
		run(apart, "", line)
	}
	for _, line := range examplesOf("init") {
		fresh := examplesJob(t)
		remove("job.yaml")(t, fresh)
		workertest.CopyFolder(t, fresh.Path("model"), fresh.Path("SmolLM2-135M-Instruct"))
		run(fresh, "", line)
	}
	for _, line := range examplesOf("import-recipe") {
		fresh := examplesJob(t)
		remove("job.yaml")(t, fresh)
		writeRecipes(t, fresh)
		run(fresh, "", line)
	}
	for _, line := range examplesOf("train") {
		fresh := examplesJob(t)
		if !strings.Contains(line, "--set") && !strings.Contains(line, "--workers") && !strings.Contains(line, "--monitor") {
			fresh = j // its checkpoints are exported
		}
		run(fresh, "", line)
	}
	swept := examplesJob(t)
	run(swept, "", "skein train -f job.yaml --set train.steps=3 --set sweep.keys.train.seed=[1,2]")
	for _, line := range examplesOf("sweep") {
		run(swept, "", line)
	}
	adapted := examplesJob(t)
	workertest.CopyFolder(t, adapted.Path("model"), adapted.Path("SmolLM2-135M-Instruct"))
	for _, name := range []string{"pronounce", "someones", "french", "polite"} {
		workertest.WriteAdapter(t, adapted.Path(name+"-lora"), adapted.Path("model"), nil)
	}
	for _, line := range examplesOf("merge", "adapters", "adapters combine") {
		run(adapted, "", line)
	}
	for _, name := range []string{"pronounce", "polite"} {
		workertest.WriteAdapter(t, j.Path(name+"-lora"), j.Path("SmolLM2-135M-Instruct"), nil)
	}
	workertest.CopyFolder(t, j.Path("trained"), j.Path("pronounce"))
	for _, line := range examplesOf("advise", "data answer", "eval", "eval compare", "compare", "checkpoints", "report", "export", "generate") {
		if !strings.Contains(line, "7f3a") && !strings.Contains(line, "--job") {
			run(j, "", line)
		}
	}
	r.worker("w2") // for the second replica
	for _, line := range examplesOf("deploy", "deploy list", "deploy describe", "deploy scale", "deploy remove") {
		run(j, "", line)
	}
	r.kill("w2")
	remove("trained")(t, j)
	remove("pronounce")(t, j)
	id := r.submit("train.steps=60", "output.export=./first")
	for _, line := range examplesOf("jobs", "nodes", "describe", "wait", "watch", "logs", "checkpoints", "report", "export", "generate", "cancel", "coordinator", "coordinator status", "coordinator transfer", "coordinator backup") {
		if !strings.HasPrefix(line, "skein cancel") {
			run(j, id, line)
		}
	}
	for _, line := range examplesOf("models add", "models eval", "promote", "rollback", "models", "models show", "verify", "models key", "models card", "models check", "models remove") {
		run(j, id, line)
	}
	for i, line := range examplesOf("cancel") {
		run(j, r.submit("train.steps=100000", "output.export=./never-"+string(rune('a'+i))), line)
	}
	for i, line := range examplesOf("scale", "pause", "resume") {
		waits := r.submit("train.steps=100000", "output.export=./waits-"+string(rune('a'+i)))
		run(j, waits, line)
		run(j, waits, "skein cancel "+waits)
	}
	for _, line := range examplesOf("submit") {
		if !elsewhere(line) {
			run(examplesJob(t), "", line)
		}
	}
	run(examplesJob(t), "", "skein submit -f job.yaml --watch --coordinator 10.0.0.1:7401,10.0.0.2:7401")
	for _, c := range commands(newRoot(streams{}, &notes{})) {
		for line := range strings.Lines(c.Example) {
			if line = strings.TrimSpace(line); !ran[line] && !elsewhere(line) {
				t.Errorf("nobody has run %q", line)
			}
		}
	}
	if found, err := filepath.Glob(j.Path("*")); err != nil || len(found) < 10 {
		t.Errorf("the examples have left only %v (%v)", found, err)
	}
}

func elsewhere(line string) bool {
	if line == "skein generate ./pronounce" { // TestAConversationAtATerminalIsStoppedAndEndedByKeys
		return true
	}
	for _, part := range notHere {
		if strings.Contains(line, part) {
			return true
		}
	}
	return false
}

// examplesOf lists the examples of commands that can be run here.
func examplesOf(names ...string) (lines []string) {
	for _, name := range names {
		for _, c := range commands(newRoot(streams{}, &notes{})) {
			if c.CommandPath() != "skein "+name {
				continue
			}
			for line := range strings.Lines(c.Example) {
				if line = strings.TrimSpace(line); !elsewhere(line) {
					lines = append(lines, line)
				}
			}
		}
	}
	return lines
}
