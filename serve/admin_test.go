package serve

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skein-ml/skein/eval/engine"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker/inference"
	"github.com/skein-ml/skein/worker/workertest"
)

// shelf makes the folder shelf in a job's, with the adapters blank and tuned and the whole model second.
func shelf(t *testing.T) workertest.Job {
	t.Helper()
	j := workertest.New(t)
	job, err := jobspec.ReadFile(j.File(), "method=lora", "train.steps=5", "eval.exactMatch=0", "train.optimizer.learningRate=0.05", "output.export="+j.Path("shelf/tuned"))
	if err == nil {
		err = trainHere(t.Context(), job, t.TempDir(), func(console.Event) {})
	}
	if err != nil {
		t.Fatal(err)
	}
	workertest.WriteAdapter(t, j.Path("shelf/blank"), j.Path("model"), nil)
	workertest.Model{Seed: 2}.Write(t, j.Path("shelf/second"))
	return j
}

// administer returns status and answer of a route that loads or unloads.
func administer(t *testing.T, web *httptest.Server, route, body string, header ...string) string {
	t.Helper()
	res := send(t, web, http.MethodPost, "/v1/"+route, body, header...)
	return fmt.Sprint(res.StatusCode, " ", rest(t, res))
}

func TestAdminsLoadAndUnloadWhatLiesInOneFolder(t *testing.T) {
	t.Parallel()
	j := shelf(t)
	if err := os.Symlink(j.Path("model"), j.Path("shelf/link")); err != nil {
		t.Fatal(err)
	}
	keys := writeFile(t, j.Path("keys.json"), `[{"name":"admin","key":"admin","admin":true},{"name":"user","key":"user"},{"name":"team","key":"team","admin":true,"models":["team-*"]}]`)
	_, web := configured(t, Config{Options: Options{KeyFile: keys, LoadFrom: j.Path("shelf")}, Models: []Source{{Name: "plain", Path: j.Path("model")}},
		Adapters: []inference.Adapter{{Name: "fixed", Path: j.Path("shelf/tuned")}, {Name: "blank", Path: j.Path("shelf/blank")}}})
	ask := func(model string) string { return verdictOf(t, web, model, bearer("user")...) }
	plain, tuned, blank, gone := ask("plain"), ask("fixed"), ask("blank"), "model_not_found"
	lora := func(name, path, more string) string {
		return fmt.Sprintf(`{"lora_name":%q,"lora_path":%q%s}`, name, path, more)
	}
	whole := func(name, path, more string) string {
		return fmt.Sprintf(`{"model_name":%q,"model_path":%q%s}`, name, path, more)
	}
	const inPlace = `,"load_inplace":true`
	for _, c := range []struct{ key, route, body, says, model, answers string }{
		{"user", "load_lora_adapter", lora("a", "tuned", ""), "403", "a", gone},
		{"user", "unload_model", whole("plain", "", ""), "403", "plain", plain},
		{"team", "unload_model", whole("plain", "", ""), "403", "plain", plain},
		{"admin", "load_model", whole("m", j.Path("model"), ""), "path_not_found", "m", gone},
		{"admin", "load_model", whole("m", "../model", ""), "path_not_found", "m", gone},
		{"admin", "load_model", whole("m", "link", ""), "path_not_found", "m", gone},
		{"admin", "load_model", whole("m", ".", ""), "model_not_loadable", "m", gone},
		{"admin", "load_lora_adapter", lora("a", "second", ""), "is no adapter", "a", gone},
		{"admin", "load_lora_adapter", lora("a\nb", "tuned", ""), "one word", "a", gone},
		{"admin", "load_lora_adapter", lora("plain", "tuned", inPlace), "name_taken", "plain", plain},
		{"admin", "load_lora_adapter", lora("a", j.Path("shelf/tuned"), ""), "200 Success", "a", tuned},
		{"admin", "load_lora_adapter", lora("a", "blank", ""), "name_taken", "a", tuned},
		{"admin", "load_lora_adapter", lora("a", "second", inPlace), "400", "a", tuned},
		{"admin", "load_lora_adapter", lora("a", "blank", inPlace), "200", "a", blank},
		{"admin", "unload_lora_adapter", lora("a", "", ""), "200", "a", gone},
		{"admin", "unload_lora_adapter", lora("a", "", ""), "404", "a", gone},
		{"admin", "load_model", whole("m", "tuned", ""), "200", "m", tuned},
		{"admin", "load_model", whole("m", "second", ""), "name_taken", "m", tuned},
		{"admin", "load_model", whole("m", "second", inPlace), "200", "plain", plain},
		{"admin", "load_lora_adapter", lora("a", "tuned", `,"base_model_name":"m"`), "adapter_not_loadable", "a", gone},
		{"admin", "unload_lora_adapter", lora("fixed", "", ""), "200", "fixed", gone},
		{"team", "load_lora_adapter", lora("team-a", "tuned", ""), "200", "team-a", tuned},
		{"admin", "unload_model", whole("plain", "", ""), "200", "team-a", gone},
	} {
		if got := administer(t, web, c.route, c.body, bearer(c.key)...); !strings.Contains(got, c.says) || ask(c.model) != c.answers {
			t.Fatalf("%s %s: %s, want %s; then %s answers\n%s, want\n%s", c.route, c.body, got, c.says, c.model, ask(c.model), c.answers)
		}
	}
	_, metrics := get(t, web, "/metrics", bearer("user")...)
	if second := ask(""); second[0] != '[' || second == plain || second == tuned || strings.Contains(metrics, `"plain"`) || !strings.Contains(metrics, `model_name="m"`) {
		t.Errorf("the model that is left answers %s; %s", second, metrics)
	}
	if administer(t, web, "unload_model", whole("m", "", ""), bearer("admin")...); ask("") != gone {
		t.Error("a server without models answers")
	}
}

func TestAModelIsUnloadedAfterItsLastAnswer(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	s, web := configured(t, Config{Options: Options{LoadFrom: j.Dir}, Models: []Source{{Name: "tiny", Path: j.Path("model")}}})
	resume, e := pause(t, s), s.served()[0].engine
	taken := send(t, web, http.MethodPost, "/v1/chat/completions", chatBody("sea", `,"stream":true`))
	unloaded := make(chan string, 1)
	go func() { unloaded <- administer(t, web, "unload_model", `{"model_name":"tiny"}`) }()
	for len(s.served()) > 0 {
		time.Sleep(time.Millisecond)
	}
	resume()
	if text := rest(t, taken); !strings.HasSuffix(text, "data: [DONE]\n\n") {
		t.Errorf("the answer was cut: %s", text)
	}
	got := <-unloaded
	select {
	case <-e.Done():
	default:
		t.Errorf("the engine still runs after %s", got)
	}
}

var (
	churn      = flag.Duration("churn", 0, "how long TestThreeHundredClientsWhileAdaptersComeAndGo goes on after each client's second request")
	churnPause = flag.Duration("churn-pause", 0, "a client's mean pause between two requests, there")
)

func TestThreeHundredClientsWhileAdaptersComeAndGo(t *testing.T) {
	t.Parallel()
	const clients, names = 300, 6
	j := shelf(t)
	s, web := configured(t, Config{Models: []Source{{Name: "plain", Path: j.Path("model")}},
		Options: Options{LoadFrom: j.Path("shelf"), AdaptersMax: 3, Engine: engine.Config{Batch: 16, Queue: QueueMax, PrefixCacheBytes: 1 << 20}}})
	web.Client().Transport.(*http.Transport).MaxIdleConnsPerHost = clients
	change := func(route, body string, args ...any) {
		if got := administer(t, web, route, fmt.Sprintf(body, args...)); !strings.HasPrefix(got, "200") && !strings.Contains(got, "queue_full") && !strings.Contains(got, "no adapter a") {
			t.Errorf("%s: %s", route, got)
		}
	}
	const loadAdapter, loadModel = `{"lora_name":"a%d","lora_path":%q,"load_inplace":true}`, `{"model_name":"second","model_path":"second","load_inplace":true}`
	change("load_model", loadModel)
	for i := range names {
		change("load_lora_adapter", loadAdapter, i, []string{"tuned", "blank"}[i%2])
	}
	plain, tuned, blank := verdictOf(t, web, "plain"), verdictOf(t, web, "a0"), verdictOf(t, web, "a1")
	allowed := map[string][]string{"plain": {plain}, "second": {verdictOf(t, web, "second")}, "a0": {tuned}} // a0 stays as it is
	models := []string{"plain", "second", "a0"}
	for i := 1; i < names; i++ {
		models = append(models, fmt.Sprint("a", i))
		allowed[fmt.Sprint("a", i)] = []string{blank, tuned, "model_not_found"}
	}
	var asking sync.WaitGroup
	var answers, refusals, changes, active atomic.Int64
	active.Store(clients)
	end := time.Now().Add(*churn)
	for c := range clients {
		asking.Go(func() {
			defer active.Add(-1)
			dice := rand.New(rand.NewPCG(uint64(c), 1))
			for n := 0; (n < 2 || time.Now().Before(end)) && !t.Failed(); n++ {
				time.Sleep(time.Duration(2 * dice.Float64() * float64(*churnPause)))
				name := models[dice.IntN(len(models))]
				if dice.IntN(10) == 0 { // it leaves in the middle of an answer
					send(t, web, http.MethodPost, "/v1/chat/completions", chatBody("sea", fmt.Sprintf(`,"stream":true,"model":%q`, name))).Body.Close()
				} else if got := verdictOf(t, web, name); got != "queue_full" && !slices.Contains(allowed[name], got) {
					t.Errorf("%s answers %s", name, got)
				} else if got[0] == '[' {
					answers.Add(1)
				} else {
					refusals.Add(1)
				}
			}
		})
	}
	for dice := rand.New(rand.NewPCG(0, 2)); active.Load() > 0 || changes.Load() < 10; time.Sleep(*churnPause / 20) {
		switch i := 1 + dice.IntN(names-1); changes.Add(1) % 5 {
		case 0:
			change("load_model", loadModel)
		case 1:
			change("unload_lora_adapter", `{"lora_name":"a%d"}`, i)
		default:
			change("load_lora_adapter", loadAdapter, i, []string{"blank", "tuned"}[dice.IntN(2)])
		}
	}
	asking.Wait()
	for i := range names {
		change("unload_lora_adapter", `{"lora_name":"a%d"}`, i)
	}
	s.retiring.Wait()
	for base, held, begin := s.served()[0], 1, time.Now(); held > 0; time.Sleep(time.Millisecond) {
		stats := base.engine.Stats()
		base.pool.mu.Lock()
		held = len(base.pool.loaded) + stats.Running + stats.Waiting
		base.pool.mu.Unlock()
		if time.Since(begin) > time.Minute {
			t.Fatalf("%d adapters and requests are never freed", held)
		}
	}
	var memory runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&memory)
	t.Logf("%d answers, %d refusals, %d changes; then a heap of %s", answers.Load(), refusals.Load(), changes.Load(), console.Bytes(int64(memory.HeapAlloc)))
	if answers.Load() < clients/2 {
		t.Error("too few were answered")
	}
}
