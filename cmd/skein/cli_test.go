package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/data/check"
	"github.com/skein-ml/skein/internal/buildinfo"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/inference"
)

// notes is an engine that only notes the requests.
type notes struct {
	asked  any
	fail   error
	report *planReport
	events []console.Event
}

func (n *notes) act(c any, emit func(console.Event)) error {
	n.asked = c
	for _, e := range n.events {
		emit(e)
	}
	return n.fail
}

func (n *notes) Train(_ context.Context, c trainConfig, emit func(console.Event)) error {
	return n.act(c, emit)
}

func (n *notes) Suggest(_ context.Context, c initConfig, emit func(console.Event)) (jobspec.Suggestion, error) {
	c.Seen.Parameters, c.Seen.Positions, c.Seen.Examples, c.Seen.Tokens, c.Seen.Long, c.Seen.Kind = 135e6, 8192, 1000, 50_000, 60, "chats"
	return jobspec.Suggest(c.Seen), n.act(c, emit)
}

func (n *notes) Plan(_ context.Context, c planConfig, emit func(console.Event)) (*planReport, error) {
	return n.report, n.act(c, emit)
}

func (n *notes) Eval(_ context.Context, c evalConfig, emit func(console.Event)) error {
	return n.act(c, emit)
}

func (n *notes) Surprise(_ context.Context, c inference.SurpriseConfig, emit func(console.Event)) ([]check.Surprise, error) {
	return nil, n.act(c, emit)
}

func (n *notes) Compare(_ context.Context, c compareConfig, emit func(console.Event)) error {
	return n.act(c, emit)
}

func (n *notes) Generate(_ context.Context, c generateConfig, write func(string), emit func(console.Event)) error {
	err := n.act(c, emit)
	write("an answer\n")
	return err
}

func (n *notes) Converse(_ context.Context, c generateConfig, emit func(console.Event)) (talker, error) {
	return &echo{}, n.act(c, emit)
}

// echo repeats all that was said.
type echo struct {
	said    []string
	adapter string
}

func (e *echo) Say(_ context.Context, text string, write func(string)) error {
	e.said = append(e.said, text)
	write(strings.Join(e.said, "+") + "\n")
	return nil
}

func (e *echo) Forget() { e.said = nil }

func (e *echo) Use(name string) error {
	if len(name) != 1 {
		return fmt.Errorf("there is no adapter %q", name)
	}
	e.adapter = name
	e.said = append(e.said, "["+name+"]")
	return nil
}

func (e *echo) Adapter() string { return e.adapter }

func (e *echo) Close() error { return nil }

func (n *notes) Export(_ context.Context, c exportConfig, _ func(console.Event)) (int64, error) {
	return 24, n.act(c, nil)
}

// skein runs a command line and returns its output.
func skein(t *testing.T, eng engine, stdin string, args ...string) (status int, out, errs string) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	status = run(t.Context(), args, streams{in: strings.NewReader(stdin), out: &stdout, err: &stderr}, eng)
	return status, stdout.String(), withoutProgress(stderr.String())
}

const smallJob = "name: a\nmodel: {base: m}\ndata: {train: t.jsonl}\ntrain: {steps: 3, optimizer: {learningRate: 1e-4}}\n"

func jobFile(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string]string{"job.yaml": smallJob, "m": "", "t.jsonl": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return filepath.Join(dir, "job.yaml")
}

// commands lists every command of the tree.
func commands(c *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{c}
	for _, sub := range c.Commands() {
		all = append(all, commands(sub)...)
	}
	return all
}

func TestEveryHelpHasExamplesThatParse(t *testing.T) {
	root := newRoot(streams{}, &notes{})
	for _, c := range commands(root) {
		if c.Short == "" || c.Example == "" {
			t.Errorf("%s has no short description or no example", c.CommandPath())
			continue
		}
		for line := range strings.Lines(c.Example) {
			checkCommandLine(t, c.CommandPath()+" --help", strings.TrimSpace(line))
		}
	}
}

// checkCommandLine fails unless the flags and arguments of a "skein …" line are
// such as the command takes.
func checkCommandLine(t *testing.T, where, line string) {
	t.Helper()
	words := shellWords(line)
	if len(words) == 0 || words[0] != "skein" {
		t.Errorf("%s: %q does not begin with skein", where, line)
		return
	}
	c, rest, err := newRoot(streams{}, &notes{}).Find(words[1:])
	if err == nil {
		err = c.ParseFlags(rest)
	}
	if err == nil {
		err = c.ValidateArgs(c.Flags().Args())
	}
	if err != nil {
		t.Errorf("%s: %q: %v", where, line, err)
	}
}

// shellWords splits a line at spaces outside of double quotes, and drops a comment.
func shellWords(line string) []string {
	line, _, _ = strings.Cut(line, " #")
	var words []string
	for i, part := range strings.Split(line, `"`) {
		if i%2 == 1 {
			words = append(words, part)
			continue
		}
		words = append(words, strings.Fields(part)...)
	}
	return words
}

func TestEverySkeinCommandInTheDocumentsParses(t *testing.T) {
	for _, doc := range []string{"../../README.md", "../../docs/ARCHITECTURE.md", "../../docs/JOBFILE.md", "../../docs/CLUSTER.md", "../../docs/KUBERNETES.md", "../../docs/DEPLOY.md", "../../CONTRIBUTING.md"} {
		text, err := os.ReadFile(doc)
		if err != nil {
			t.Fatal(err)
		}
		inside := false
		whole := strings.ReplaceAll(string(text), "\\\n", "") // a command may go on on the next line
		for line := range strings.Lines(whole) {
			if strings.HasPrefix(line, "```") {
				inside = !inside
			}
			command := strings.TrimPrefix(strings.TrimSpace(line), "$ ")
			if inside && strings.HasPrefix(command, "skein ") && !strings.HasPrefix(line, "   ") {
				checkCommandLine(t, doc, command)
			}
		}
	}
}

func TestEveryJobFileInTheDocumentsAndExamplesIsValid(t *testing.T) {
	readme, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	count := 0
	for _, part := range strings.Split(string(readme), "```yaml\n")[1:] {
		block, _, _ := strings.Cut(part, "```")
		if _, err := jobspec.Read("README.md", strings.NewReader(block)); err != nil {
			t.Error(err)
		}
		count++
	}
	if count == 0 {
		t.Error("the README shows no job file")
	}
	examples, err := filepath.Glob("../../examples/*/job.yaml")
	if err != nil || len(examples) == 0 {
		t.Fatalf("no examples: %v", err)
	}
	for _, file := range examples {
		if strings.Contains(file, "kubernetes") { // an object of Kubernetes, which the tests of k8s read
			continue
		}
		if _, err := jobspec.ReadFile(file); err != nil {
			t.Error(err)
		}
	}
}

func TestTrainHandsTheJobToTheEngineAndPrintsItsEvents(t *testing.T) {
	eng := &notes{events: []console.Event{console.Step{Step: 1, Steps: 3, Loss: 2.5}}}
	status, out, errs := skein(t, eng, "", "train", "-f", jobFile(t), "--set", "train.steps=8", "--cache", "c")
	if status != exitOK || errs != "" || !strings.HasPrefix(out, "step        1/3  loss 2.500") {
		t.Errorf("status %d, out %q, err %q", status, out, errs)
	}
	if c := eng.asked.(trainConfig); c.Job.Train.Steps != 8 || c.Cache != "c" {
		t.Errorf("asked for %+v", c)
	}
	_, out, _ = skein(t, eng, "", "train", "-f", jobFile(t), "-o", "json")
	if !json.Valid([]byte(out)) {
		t.Errorf("-o json printed %q", out)
	}
	if _, _, errs = skein(t, eng, smallJob, "train", "-f", "-"); errs != "" {
		t.Errorf("a job on standard input: %s", errs)
	}
}

func TestABadJobFileIsShownLineByLineAndStartsNothing(t *testing.T) {
	eng := &notes{}
	path := filepath.Join(t.TempDir(), "job.yaml")
	if err := os.WriteFile(path, []byte("name: a\ntrian: {}\nmodle: {}\n"), 0o644); err != nil { //nolint:misspell // on purpose
		t.Fatal(err)
	}
	status, out, errs := skein(t, eng, "", "train", "-f", path)
	want := path + ":2: trian: unknown key; did you mean train?\n" + path + ":3: modle: unknown key; did you mean model?\n" //nolint:misspell // on purpose
	if status != exitUsage || out != "" || errs != want || eng.asked != nil {
		t.Errorf("status %d, out %q, err %q, want %q", status, out, errs, want)
	}
}

func TestExitStatusesAreThoseThatTheHelpLists(t *testing.T) {
	job := jobFile(t)
	for _, c := range []struct {
		fail error
		want int
	}{
		{nil, exitOK},
		{errors.New("the disk is full; free some"), exitFailure},
		{&admit.DoesNotFitError{Err: errors.New("lower train.globalBatch")}, exitCannotFit},
		{&jobspec.Invalid{Problems: []jobspec.Problem{{Message: "x"}}}, exitUsage},
		{context.Canceled, exitFailure}, // cancelled, but not by the user
	} {
		status, _, errs := skein(t, &notes{fail: c.fail}, "", "train", "-f", job)
		if status != c.want || strings.Count(errs, "\n") > 1 {
			t.Errorf("%v: status %d, want %d; printed %q", c.fail, status, c.want, errs)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var out bytes.Buffer
	if status := run(ctx, []string{"train", "-f", job}, streams{out: &out, err: &out}, &notes{fail: context.Canceled}); status != exitInterrupted {
		t.Errorf("interrupted: status %d", status)
	}
}

func TestAnInterruptedCommandSaysSo(t *testing.T) {
	fail := fmt.Errorf("adapter to ./x: tensor a: %w", context.Canceled)
	for line, want := range map[string]string{
		"eval m d":           "skein: interrupted\n",
		"eval compare m n d": "skein: interrupted\n",
		"export ./s ./x":     "skein: interrupted; nothing was exported\n",
	} {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		var out, errs bytes.Buffer
		status := run(ctx, strings.Fields(line), streams{out: &out, err: &errs}, &notes{fail: fail})
		if status != exitInterrupted || errs.String() != want {
			t.Errorf("%s: status %d, %q, want %q", line, status, errs.String(), want)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := stopped(ctx, errors.Join(fail, errors.New("the disk is full"))); err.Error() != "interrupted; the disk is full" {
		t.Errorf("what failed besides is not told: %v", err)
	}
}

func TestWrongCommandLinesAreRefusedInOneLine(t *testing.T) {
	for line, want := range map[string]string{
		"data prepare -f /nowhere/job.yaml": "no such file",
		"plan -f /nowhere/job.yaml":         "no such file",
		"trian":                             `unknown command "trian"; did you mean skein train?`,
		"trian -f faq.yaml":                 `unknown command "trian"; did you mean skein train?`,
		"finetune --fast":                   "unknown command \"finetune\"; `skein --help` lists the commands",
		"train":                             "which job? give -f job.yaml",
		"data chek":                         `unknown command "chek"; did you mean skein data check?`,
		"data chek x.jsonl":                 `did you mean skein data check?`,
		"eval compar a b c":                 "compar: no such file or folder; did you mean skein eval compare?",
		"eval ../../eval/task/testdata/shown.jsonl m": "../../eval/task/testdata/shown.jsonl is data, and the model comes first: `skein eval MODEL DATA…`",
		"init ../../eval/task/testdata/shown.jsonl m": "the model comes first: `skein init MODEL DATA…`",
		"export ../../examples/pronounce/job.yaml x":  "job.yaml is a job file; name the job, pronounce, or the folder of its checkpoints",
		"report main.go":                                    "main.go is a file; name a job",
		"serve m --api-key abc":                             "put the key into the variable SKEIN_API_KEY",
		"serve m --max-model-len 9":                         "did you mean --context?",
		"serve m --port 8000":                               "did you mean --listen?",
		"wait j --timeout x":                                "it is no time, such as 30s or 5m",
		"train colours.yaml":                                "colours.yaml: no such file; `skein init MODEL DATA…` writes a job file",
		"train main.go":                                     "skein train takes no arguments",
		"train x":                                           "skein train takes no arguments",
		"train -f job.yaml -o xml":                          `--output is "xml"; it is one of text, json`,
		"train --fast":                                      "unknown flag: --fast; see `skein train --help`",
		"train -f j --learning_rate 1e-4":                   "unknown flag: --learning_rate; that is a key of the job file: --set train.optimizer.learningRate=…",
		"init m d --validation x":                           "--set data.validation=…",
		"plan -f j --output-dir x":                          "--set output.export=…",
		"submit -f j -epochs=3":                             "--set train.epochs=…",
		"train -f j --resume_from_checkpoint x":             "goes on from the newest checkpoint by itself",
		"train -f j --watch":                                "see `skein train --help`",
		"generate m --max-tokens 4":                         "unknown flag: --max-tokens; did you mean --max-new-tokens?",
		"generate m -max-tokens=4":                          "did you mean --max-new-tokens?",
		"generate m --temp 1":                               "did you mean --temperature?",
		"serve m --lisen 127.0.0.1:1":                       "did you mean --listen?",
		"data prepare --fiel job.yaml":                      "did you mean --file?",
		"nodes --coordinators x":                            "did you mean --coordinator?",
		"generate m -z":                                     "see `skein generate --help`",
		"train -f /nowhere/job.yaml":                        "no such file; check the path",
		"import model.gguf":                                 "skein import takes MODEL DIR, but was given 1 argument;",
		"import m d --dtype fp16":                           `--dtype is "fp16"; it is one of bf16, fp32`,
		"import m d --max-shard 1":                          `--max-shard is "1"; give a size from 1MiB up`,
		"import-recipe /nowhere.yaml":                       "/nowhere.yaml: no such file",
		"import-recipe x --from torchtune":                  `--from is "torchtune"; it is one of trl, axolotl, llamafactory`,
		"import-recipe x --devices -1":                      "--devices is -1",
		"import-recipe x -f /no/where.yaml":                 "there is no folder /no; make it first",
		"import-recipe x -f - -o json":                      "name a file with -f",
		"import-recipe .":                                   "is a folder",
		"export s d --step -2":                              "--step is -2; -1 is the newest checkpoint",
		"eval m d --set train.steps=8":                      "--set train.steps=8: no job is run here; the keys that say how rows are read are data.columns, data.roles, data.encoding, data.sampleBy",
		"eval m d --set data.columns.questoin=x":            "did you mean data.columns.question?",
		"eval m d --question x":                             "--set data.columns.question=…",
		"eval m --task t.yaml --set data.encoding=gb18030":  "a task says how its rows are read",
		"eval m d --epochs 3":                               "see `skein eval --help`",
		"eval m":                                            "skein eval takes MODEL DATA…",
		"eval m d --sequence-length 2":                      "--sequence-length is 2; it must be at least 8",
		"eval m d --show 3":                                 "--show 3 asks for more answers than --exact-match 0 gives",
		"eval m d --exact-match -1":                         "must not be negative",
		"eval m d --metric bluu":                            `no metric is called "bluu"`,
		"eval m d --metric regex=(?=x)":                     "has a lookahead",
		"serve":                                             "skein serve takes MODEL…",
		"serve m --at-once 0":                               "--at-once is 0",
		"serve m --listen 0.0.0.0:8000":                     "put a key that requests have to know into SKEIN_API_KEY",
		"serve m --tls-cert x":                              "belong together",
		"serve m --listen nowhere":                          `--listen: "nowhere" is not host:port, such as 127.0.0.1:8000`,
		"serve m --listen 28111":                            `--listen: "28111" is not host:port, such as 127.0.0.1:28111`,
		"serve m --listen 127.0.0.1:70000":                  `"127.0.0.1:70000" is not host:port`,
		"page --listen 28111":                               `such as 127.0.0.1:28111`,
		"port-forward --kube --listen 28111":                `such as 127.0.0.1:28111`,
		"worker --name w --monitor 28111":                   `--monitor: "28111" is not host:port, such as 127.0.0.1:28111`,
		"eval compare a b":                                  "skein eval compare takes BASE TUNED DATA…",
		"eval compare a b c --answers 0":                    "--answers is 0",
		"eval compare a b c --metric x":                     `no metric is called "x"`,
		"eval m d --by kind":                                "name one, as --metric chrf",
		"eval m d --task t.yaml --by kind":                  "a task says what is measured",
		"plan -f job.yaml --nodes 2":                        "--nodes is for GPUs that --gpu names",
		"data fix d --to x --hold-out NaN":                  "--hold-out is NaN",
		"data fix d --to x --balance up":                    `--balance is "up"; it is one of over, under`,
		"data review d --page 127.0.0.1:0":                  "an address belongs to its flag: --page=127.0.0.1:0",
		"eval m d --answers 5":                              "name a metric, as --metric chrf",
		"eval m d --max-new-tokens 0":                       "--max-new-tokens is 0",
		"generate":                                          "skein generate takes MODEL [PROMPT…]",
		"generate m hi --temperature NaN":                   "--temperature is NaN",
		"generate m hi --top-p 0":                           "--top-p is 0",
		"generate m hi --top-k -1":                          "--top-k is -1",
		"generate m hi --max-new-tokens 0":                  "--max-new-tokens is 0",
		"generate m hi --raw --system x":                    "--raw and --system exclude each other",
		"generate m hi --precision fp8":                     `--precision is "fp8"`,
		"generate m hi --threads -1":                        "--threads is -1",
		"generate hello":                                    `"hello" is no model`,
		"generate .":                                        "nothing to answer; give a PROMPT, or one a line on standard input",
		"data prepare":                                      "which job? give -f job.yaml",
		"data show":                                         "what data? give -f job.yaml, or a model and data files",
		"data show -f job.yaml x":                           "what data?",
		"data show m d -n 0":                                "--rows is 0",
		"cancel":                                            "skein cancel takes JOB…",
		"coordinator --id c1 --dir d --listen 7902 --alone": `--listen: "7902" is not host:port`,
		"coordinator --id c1 --dir d --listen 10.0.0.1:7401 --alone":                  "--listen: 10.0.0.1:7401 can be reached from other machines",
		"coordinator --id c1 --dir d --alone --members c1=127.0.0.1:7401":             "give one or the other",
		"coordinator --id c1 --dir d --members c2=127.0.0.1:7401":                     "c1 is not among the first members",
		"coordinator --id c1 --dir d --members c1=127.0.0.1:7402":                     "it lists c1 at 127.0.0.1:7402, but it is reached at 127.0.0.1:7401",
		"coordinator --id c1 --dir d --alone --tls /nope":                             "--tls: /nope/ca.crt is missing",
		"coordinator --id c1 --dir d --alone --gossip-listen 10.0.0.1:7402":           "give --tls DIR",
		"worker --name w1 --coordinator 127.0.0.1:7401 --ring-listen 10.0.0.1:7411":   "ring: 10.0.0.1:7411 can be reached from other machines",
		"worker --name w1 --coordinator 127.0.0.1:7401 --gossip-listen 10.0.0.1:7413": "give --tls DIR",
		"certs issue client a/b":             `name "a/b"`,
		"submit -f /nowhere/job.yaml":        "job file /nowhere/job.yaml: no such file; check the path",
		"doctor -o yaml":                     `--output is "yaml"`,
		"plan -f job.yaml --calibrate=maybe": "invalid argument",
	} {
		status, out, errs := skein(t, &notes{}, "", strings.Fields(line)...)
		if status == exitOK || out != "" || !strings.Contains(errs, want) || strings.Count(errs, "\n") != 1 {
			t.Errorf("%s: status %d, printed %q and %q, want %q", line, status, out, errs, want)
		}
		if status != exitUsage {
			t.Errorf("%s: status %d, want %d", line, status, exitUsage)
		}
	}
}

func TestPlanShowsTheTableEvenOfAJobThatDoesNotFit(t *testing.T) {
	eng := &notes{
		report: &planReport{
			Name: "a", Parameters: 134515008, Architecture: "llama", NumericClass: "generic r1", Examples: 10, Sequences: 5, Steps: 24,
			StepTokens: 2048, Epochs: 1.5, WorldSize: 4, MicroBatch: 1, Memory: []planPart{{"optimizer", 1600e6}, {"mirrors", 0}},
			MemoryTotal: 1600e6, MemoryBudget: 1e9, DiskBytes: 1e9, DiskFree: 2e9, StepSeconds: 2.5, Notes: []string{"so it is"},
			every: jobspec.Interval{Time: time.Minute},
		},
		fail: &admit.DoesNotFitError{Err: errors.New("too little")},
	}
	status, out, errs := skein(t, eng, "", "plan", "-f", jobFile(t))
	want := `job          a
model        134.5M parameters, llama · bits: generic r1
data         10 examples → 5 sequences, 0 tokens, 0 targets, 0.0 % padding
steps        24 of 2,048 tokens = 1.50 epochs · world size 4, micro-batch 1
memory       1.6 GB of 1 GB per worker
                 1.6 GB  optimizer
disk         1 GB of 2 GB free, for checkpoints and the export
saved        every 1 minute, which are about 24 steps, and at the end
time         about 1m0s for 24 steps at 2.5 s each (819 tokens/s), with the machine as busy as now
note         so it is
`
	if diff := cmp.Diff(want, out); diff != "" || status != exitCannotFit || errs != "skein: resources.memory: too little\n" {
		t.Errorf("status %d, err %q\n%s", status, errs, diff)
	}
	_, out, _ = skein(t, eng, "", "plan", "-f", jobFile(t), "-o", "json", "--calibrate=false")
	var back planReport
	if err := json.Unmarshal([]byte(out), &back); err != nil || back.MemoryTotal != 1600e6 {
		t.Errorf("-o json: %v, %+v", err, back)
	}
	if eng.asked.(planConfig).Calibrate {
		t.Error("--calibrate=false calibrates")
	}
}

func TestAPlanOfFewStepsSaysWhatTheyAreGoodFor(t *testing.T) {
	r := planReport{Steps: 3, StepSeconds: 177.86, every: jobspec.Interval{Steps: 500}}
	for _, want := range []string{"at 180 s each", "saved        at the end alone: checkpoint.every is 500 steps, and the job has 3\n", "teach next to nothing"} {
		if !strings.Contains(r.text(), want) {
			t.Errorf("no %q in\n%s", want, r.text())
		}
	}
	for x, want := range map[float64]string{0.01234: "0.012", 0.996: "1", 2.5: "2.5", 58.4: "58"} {
		if got := twoDigits(x); got != want {
			t.Errorf("%g is written %s, want %s", x, got, want)
		}
	}
}

func TestGenerateTakesPromptsFromArgumentsOrLines(t *testing.T) {
	eng := &notes{}
	_, out, errs := skein(t, eng, "", "generate", "m", "one", "two words", "--seed", "7", "--temperature", "0.5")
	if c := eng.asked.(generateConfig); len(c.Prompts) != 2 || c.Prompts[1] != "two words" || c.Seed != 7 || c.Temperature != 0.5 || out != "an answer\n" {
		t.Errorf("asked for %+v; printed %q, %q", c, out, errs)
	}
	wrong := filepath.Join(t.TempDir(), "wrong.json")
	if err := os.WriteFile(wrong, []byte(`{"type":"strng"}`), 0o644); err != nil {
		t.Fatal(err)
	}
	for file, says := range map[string]string{"none.json": "none.json", wrong: "strng"} {
		if status, _, errs := skein(t, eng, "", "generate", "m", "one", "--json-schema", file); status != exitUsage || !strings.Contains(errs, says) {
			t.Errorf("the schema %s: status %d, %q", file, status, errs)
		}
	}
	skein(t, eng, "one\n\ntwo\n", "generate", "m")
	if c := eng.asked.(generateConfig); len(c.Prompts) != 2 || c.Prompts[1] != "two" {
		t.Errorf("asked for %+v", c)
	}
}

func TestLinesOfAPipeAreOneConversationWhereThatIsAskedFor(t *testing.T) {
	eng := &notes{}
	status, out, errs := skein(t, eng, "one\r\n\ntwo\n/new\nthree", "generate", "m", "zero", "--chat")
	if status != exitOK || out != "zero\nzero+one\nzero+one+two\nthree\n" || errs != "" {
		t.Errorf("status %d, printed %q, %q", status, out, errs)
	}
	if c := eng.asked.(generateConfig); c.MaxNewTokens != chatAnswer || c.Raw != nil {
		t.Errorf("asked for %+v", c)
	}
	if _, out, _ = skein(t, eng, "one\n/exit\ntwo\n", "generate", "m", "--chat"); out != "one\n" {
		t.Errorf("after the end it says %q", out)
	}
}

func TestAdaptersAreChangedInAConversation(t *testing.T) {
	eng := &notes{}
	both := []string{"generate", "m", "--adapter", "a=./x=y", "--adapter", "../b/", "--chat"}
	status, out, errs := skein(t, eng, "one\n/adapter b\ntwo\n/adapters\n/adapter\n/adapter none\nthree\n", both...)
	if status != exitFailure || out != "one\none+[b]+two\none+[b]+two+/adapters\n" || !strings.Contains(errs, `no adapter "none"`) || !strings.Contains(errs, "(b answers; there are a, b, base)") {
		t.Errorf("status %d, %q, %q", status, out, errs)
	}
	if got := eng.asked.(generateConfig).Adapters; !slices.Equal(got, []inference.Adapter{{Name: "a", Path: "./x=y"}, {Name: "b", Path: "../b/"}}) {
		t.Errorf("adapters %v", got)
	}
	if _, out, _ = skein(t, eng, "/adapter b\n", "generate", "m", "--chat"); out != "/adapter b\n" {
		t.Errorf("without adapters %q is said to the model", out)
	}
	for _, bad := range [][]string{{"--adapter", "a=x", "--adapter", "y/a"}, {"--adapter", "base=x"}, {"--adapter", "a="}, {"--adapter", "x", "--base", "y"}} {
		if status, _, errs := skein(t, eng, "", append([]string{"generate", "m", "hello"}, bad...)...); status != exitUsage || strings.Count(errs, "--adapter") == 0 {
			t.Errorf("%q: status %d, %q", bad, status, errs)
		}
	}
}

func TestExportSaysWhichStepItWrote(t *testing.T) {
	eng := &notes{}
	_, out, _ := skein(t, eng, "", "export", "store", "dir", "--dtype", "fp32", "--max-shard", "1GiB")
	want := exportConfig{Store: "store", Step: newest, Dir: "dir", DType: jobspec.DTypeFP32, MaxShard: 1 << 30}
	if diff := cmp.Diff(want, eng.asked); diff != "" || out != "exported dir: the weights of step 24, fp32\n" {
		t.Errorf("printed %q\n%s", out, diff)
	}
}

func TestEvalHandsItsFlagsToTheEngine(t *testing.T) {
	eng := &notes{}
	_, _, errs := skein(t, eng, "", "eval", "m", "a.jsonl", "b.jsonl", "--exact-match", "32", "--show", "3", "--precision", "fp32", "--cache", "c",
		"--set", "data.columns.question=Ask me", "--set", "data.encoding=gb18030")
	want := evalConfig{
		Rows:  data.Spec{Columns: data.Columns{"question": "Ask me"}, Roles: data.Roles{}, Encoding: "gb18030"},
		Model: "m", Data: []string{"a.jsonl", "b.jsonl"}, Cache: "c", Precision: jobspec.PrecisionFP32,
		NumericClass: "auto", ExactMatch: 32, Show: 3, MaxNewTokens: 64,
	}
	if diff := cmp.Diff(want, eng.asked); diff != "" {
		t.Errorf("%s\n%s", errs, diff)
	}
}

func TestDoctorNamesTheKernelsOfThisMachine(t *testing.T) {
	status, out, errs := skein(t, &notes{}, "", "doctor", "--folder", t.TempDir())
	if status != exitOK || errs != "" {
		t.Fatalf("status %d: %s", status, errs)
	}
	for _, want := range []string{"processor ", "memory ", "generic", "chosen", "compute threads"} {
		if !strings.Contains(out, want) {
			t.Errorf("doctor does not say %q:\n%s", want, out)
		}
	}
	_, out, _ = skein(t, &notes{}, "", "doctor", "-o", "json")
	var d diagnosis
	if err := json.Unmarshal([]byte(out), &d); err != nil || d.Chosen == "" || d.Threads < 1 || len(d.Paths) == 0 {
		t.Errorf("-o json: %v, %+v", err, d)
	}
}

func TestVersionAndBareCommandsSayWhatThereIs(t *testing.T) {
	if _, out, _ := skein(t, &notes{}, "", "version"); !strings.HasPrefix(out, "skein devel go") {
		t.Errorf("version: %q", out)
	}
	var b buildinfo.Info
	if _, out, _ := skein(t, &notes{}, "", "version", "-o", "json"); json.Unmarshal([]byte(out), &b) != nil || b.Version != "devel" || b.Go == "" {
		t.Errorf("version -o json: %q", out)
	}
	for _, line := range []string{"", "--help", "data"} {
		status, out, _ := skein(t, &notes{}, "", strings.Fields(line)...)
		if status != exitOK || !strings.Contains(out, "Usage:") {
			t.Errorf("skein %s: status %d, %q", line, status, out)
		}
	}
}
