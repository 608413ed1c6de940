package worker_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/short"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/workertest"
)

func siteWithLoss(t *testing.T, kind, more string) *site {
	t.Helper()
	s := &site{Job: workertest.New(t), fs: vfs.OS}
	s.WithLoss(t, kind, more)
	return s
}

// eventsOf are the last run's events of a type.
func eventsOf[T console.Event](s *site) (list []T) {
	for _, e := range s.events {
		if e, ok := e.(T); ok {
			list = append(list, e)
		}
	}
	return list
}

func (s *site) noted(text string) bool {
	return slices.ContainsFunc(eventsOf[console.Note](s), func(n console.Note) bool { return strings.Contains(n.Text, text) })
}

// sameWhateverTheWay runs a copy of a job that is interrupted, with other micro-batches and in another ZeRO stage.
func sameWhateverTheWay(t *testing.T, s *site, want string, settings ...string) {
	t.Helper()
	other := &site{Job: s.Copy(t), fs: vfs.OS}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	other.onEmit = func(e console.Event) {
		if step, ok := e.(console.Step); ok && step.Step == 3 {
			stop()
		}
	}
	if _, err := other.run(ctx, t, append(settings, "train.microBatch=1")...); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	if got := other.mustRun(t, append(settings, "cluster.zero=3", "train.microBatch=2")...).Hash; got != want {
		t.Errorf("it ends on %s, undisturbed on %s", got, want)
	}
}

func TestEachLossOnPreferencesLearnsToPreferTheBetterAnswer(t *testing.T) {
	t.Parallel()
	for _, kind := range short.Or([]string{"dpo", "kto"}, []string{"dpo", "cdpo", "ipo", "orpo", "simpo", "kto"}) {
		s := siteWithLoss(t, kind, "")
		hash := s.mustRun(t).Hash
		held := eventsOf[console.Evaluated](s)
		first, last := held[0], held[len(held)-1]
		if last.Loss >= first.Loss || last.Figures["margin"] < first.Figures["margin"]+0.1 || kind != "kto" && last.Figures["accuracy"] != 1 || last.Targets != 6 {
			t.Errorf("%s: from %s\nto %s", kind, first.Line(), last.Line())
		}
		if kind == "dpo" || !testing.Short() && kind == "kto" {
			sameWhateverTheWay(t, s, hash)
		}
	}
}

func TestTheReferenceHasTheBitsOfTheFirstStep(t *testing.T) {
	t.Parallel()
	for _, settings := range short.Sample(2, [][]string{{"method=lora"}, {"method=full"}, {"method=lora", "adapter.alsoTrain=norms"}, {"method=ia3", "train.precision=fp32"}, {"adapter.dora=true"}, {"method=lora", "model.quantize=nf4"}}) {
		s := siteWithLoss(t, "dpo", "")
		s.mustRun(t, append(settings, "train.steps=2", "train.schedule.warmupSteps=0")...)
		step, held := eventsOf[console.Step](s)[0], eventsOf[console.Evaluated](s)[0]
		if step.Figures["chosen"] != 0 || step.Figures["rejected"] != 0 || math.Abs(step.Loss-math.Ln2) > 1e-15 || math.Abs(held.Loss-math.Ln2) > 1e-15 {
			t.Errorf("%v: the first losses are %v and %v, with %v", settings, step.Loss, held.Loss, step.Figures)
		}
	}
}

func TestAReferenceOfItsOwnNeedsTheSameTokens(t *testing.T) {
	t.Parallel()
	s := siteWithLoss(t, "dpo", ", reference: ./other")
	workertest.Model{Layers: 1}.Write(t, s.Path("other"))
	s.mustRun(t, "train.steps=1", "train.schedule.warmupSteps=0")
	if step := eventsOf[console.Step](s)[0]; step.Figures["chosen"] == 0 {
		t.Errorf("the model is its own reference: %s", step.Line())
	}
	tokens := s.Read(t, "other/tokenizer.json")
	s.Write(t, "other/tokenizer.json", strings.NewReplacer(`"a":`, `"b":`, `"b":`, `"a":`).Replace(tokens))
	if _, err := s.run(t.Context(), t, "output.export=./second"); err == nil || !strings.Contains(err.Error(), "another tokenizer") {
		t.Error(err)
	}
}

func TestRewardsRiseAndTheAnswersAreKept(t *testing.T) {
	t.Parallel()
	s := siteWithLoss(t, "grpo", `, maxNewTokens: 3, reward: {rules: ["regex=^[ -~]", "0.5*regex=[ -~]$"]}`)
	settings := []string{"train.globalBatch=32", "train.optimizer.learningRate=1e-2"}
	hash := s.mustRun(t, settings...).Hash
	steps := eventsOf[console.Step](s)
	if first, last := steps[0], steps[len(steps)-1]; last.Figures["reward"] < first.Figures["reward"]+0.3 || last.Loss != -last.Figures["reward"] || len(eventsOf[console.Sampled](s)) == 0 {
		t.Errorf("from %s\nto %s", first.Line(), last.Line())
	}
	if kept := s.Read(t, "checkpoints/rollouts/step-00000012-rank-0001.jsonl"); strings.Count(kept, `"reward":`) != 16 {
		t.Errorf("kept are\n%s", kept)
	}
	if !testing.Short() {
		sameWhateverTheWay(t, s, hash, settings...)
	}
}

func TestRewardsThatAreAllAlikeAreNamed(t *testing.T) {
	t.Parallel()
	s := siteWithLoss(t, "grpo", `, group: 2, maxNewTokens: 2, reward: {rules: exact}`)
	s.mustRun(t, "train.steps=5", "train.globalBatch=4")
	if step := eventsOf[console.Step](s)[0]; !s.noted("in 100 % of the groups all answers have the same reward") || step.Figures["redrawn"] != 2 || step.GradientNorm != 0 {
		t.Errorf("%s, with the notes %v", step.Line(), eventsOf[console.Note](s))
	}
	s.Write(t, "train.jsonl", strings.Repeat(`{"question":"1"}`+"\n", 9))
	if _, err := s.run(t.Context(), t, "output.export=./second"); err == nil || !strings.Contains(err.Error(), "the rows have none") {
		t.Error(err)
	}
}

func TestAStudentTakesOnItsTeachersLikes(t *testing.T) {
	t.Parallel()
	// The teacher likes even tokens. It cannot say what they mean, which only answers with letters would show.
	teacher := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var asked struct{ Prompt []int }
		if err := json.NewDecoder(r.Body).Decode(&asked); err != nil {
			t.Error(err)
		}
		var tokens, values []string
		for _, id := range asked.Prompt {
			tokens, values = append(tokens, `"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"`), append(values, fmt.Sprint(-5-6*(id%2)))
		}
		fmt.Fprintf(w, `{"choices": [{"logprobs": {"tokens": [%s], "token_logprobs": [%s]}}]}`, strings.Join(tokens, ","), strings.Join(values, ","))
	}))
	defer teacher.Close()
	s := siteWithLoss(t, "distill", ", group: 2, maxNewTokens: 4, teacher: {url: "+teacher.URL+", model: large}")
	s.mustRun(t, "train.globalBatch=24", "train.optimizer.learningRate=1e-2")
	steps := eventsOf[console.Step](s)
	if first, last := steps[0], steps[len(steps)-1]; last.Loss > first.Loss-0.5 || len(eventsOf[console.Evaluated](s)) != 3 {
		t.Errorf("from %s\nto %s", first.Line(), last.Line())
	}
}

func TestAJobGoesOnWhenItsAnswersCannotBeKept(t *testing.T) {
	t.Parallel()
	s := siteWithLoss(t, "grpo", `, group: 2, maxNewTokens: 2, reward: {rules: chrf}`)
	s.Write(t, "checkpoints/rollouts", "no folder")
	s.mustRun(t, "train.steps=2", "train.schedule.warmupSteps=0", "output.tensorboard=./board")
	if !s.noted("the answers of step 1 are not kept") || s.noted("the answers of step 2") {
		t.Error(eventsOf[console.Note](s))
	}
	files, _ := filepath.Glob(s.Path("board/*/*"))
	if board, err := os.ReadFile(files[0]); err != nil || !strings.Contains(string(board), "train/reward") || !strings.Contains(string(board), "eval/reward") {
		t.Errorf("TensorBoard gets no rewards: %v", err)
	}
}

func TestAJudgesKeyStaysAwayFromTheProgramAndNoRewardIsNoLoss(t *testing.T) {
	t.Setenv("SKEIN_JUDGE_KEY", "secret")
	t.Setenv("SKEIN_JUDGE_URL", "")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		program := r.URL.Path == "/program"
		if key := r.Header.Get("Authorization"); program != (key == "") {
			t.Errorf("%s gets the key %q", r.URL.Path, key)
		}
		var asked struct{ Completions []string }
		if err := json.NewDecoder(r.Body).Decode(&asked); err != nil || !program {
			fmt.Fprint(w, `{"choices": [{"message": {"content": "Score: 5"}}]}`)
			return
		}
		fmt.Fprint(w, []string{"[NaN]", "[-1, -2]"}[len(asked.Completions)-1]) // held-out prompts have one answer
	}))
	defer server.Close()
	s := siteWithLoss(t, "grpo", fmt.Sprintf(", group: 2, maxNewTokens: 2, reward: {url: %s/program, judge: %[1]s, judgeModel: large}", server.URL))
	s.mustRun(t, "train.steps=2", "train.schedule.warmupSteps=0", "output.best=true")
	for _, e := range eventsOf[console.Evaluated](s) {
		if !math.IsNaN(e.Loss) || e.Best != 0 || e.Figures["unscored"] != 6 {
			t.Error(e.Line())
		}
	}
}

func TestASuggestedJobSuitsItsLoss(t *testing.T) {
	t.Parallel()
	dev, err := cpu.New(cpu.Options{Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer dev.Close()
	for kind, settings := range map[string][]string{"dpo": nil, "kto": nil, "grpo": {"train.loss.reward.rules=exact"}} {
		s := siteWithLoss(t, kind, "")
		got, err := admit.Suggest(t.Context(), admit.Env{FS: s.fs, Device: dev, CacheDir: s.Path("cache")}, s.Dir, jobspec.Seen{Model: "./model", Data: []string{"train.jsonl"}, Settings: append(settings, "train.loss.kind="+kind)})
		if err != nil || got.LearningRate != "1e-6" || kind != "grpo" && got.Long < 30 || kind == "grpo" && got.GlobalBatch != 32 {
			t.Errorf("%s: %v\n%s", kind, err, got.Text())
		}
	}
}
