package serve

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/eval/engine"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/serve/finetuning"
	"github.com/skein-ml/skein/worker"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/workertest"
)

func oneThread() (admit.Env, error) {
	dev, err := cpu.New(cpu.Options{Threads: 1})
	return admit.Env{FS: vfs.OS, Device: dev}, err
}

func trainHere(ctx context.Context, job *jobspec.Job, cache string, emit func(console.Event)) error {
	env, err := oneThread()
	if err != nil {
		return err
	}
	defer env.Device.Close()
	env.CacheDir, env.Emit = cache, emit
	_, err = worker.Train(ctx, env, job)
	return err
}

// configured loads and serves what a configuration names, as [Run] does.
func configured(t *testing.T, c Config) (*Server, *httptest.Server) {
	t.Helper()
	c.Env, c.Precision, c.AdaptersMax = oneThread, device.BF16, max(c.AdaptersMax, 2)
	if c.Engine.Batch == 0 {
		c.Engine = engine.Config{Batch: 4, Queue: 64}
	}
	var err error
	if c.Train != nil {
		if c.FineTuning, err = finetuning.Open(*c.Train); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.FineTuning.Close)
		c.FineTuning.Start()
	}
	s, err := c.server(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	web := httptest.NewServer(s)
	t.Cleanup(func() {
		web.Close()
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s, web
}

// verdictOf is a model's answer with its probabilities, which tell models apart where their texts may not; or the code of a refusal.
func verdictOf(t *testing.T, web *httptest.Server, model string, header ...string) string {
	t.Helper()
	status, a := post(t, web, "/v1/completions", fmt.Sprintf(`{"model":%q,"prompt":[5,6],"max_tokens":2,"temperature":0,"logprobs":1}`, model), header...)
	if status != http.StatusOK {
		return fmt.Sprint(at(a, "error", "code"))
	}
	return fmt.Sprint(at(a, "choices"))
}

func TestAKeySeesOnlyItsOwnFilesJobsAndTunedModels(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	workertest.WriteAdapter(t, j.Path("blank"), j.Path("model"), nil)
	keys := writeFile(t, j.Path("keys.json"), `[{"name":"ana","key":"ana","models":["gpt-4o-mini"]},{"name":"bo","key":"bo"},{"name":"all","key":"all","models":["*"]},
		{"name":"app","key":"app","models":["ft:gpt-4o-mini-2024-07-18:ana:*"],"train":false}]`)
	s, web := configured(t, Config{Options: Options{Key: "own", KeyFile: keys}, Train: &finetuning.Config{Dir: j.Path("jobs"), Train: trainHere},
		Models: []Source{{Name: "other", Path: j.Path("model")}, {Name: "gpt-4o-mini", Path: j.Path("model")}, {Name: "blank", Path: j.Path("blank")}}})
	call := func(key, method, path, body string, header ...string) (status int, answer map[string]any) {
		res := send(t, web, method, path, body, append(header, bearer(key)...)...)
		_ = json.Unmarshal([]byte(rest(t, res)), &answer) // a file's content is none
		return res.StatusCode, answer
	}
	upload := func(key string) any {
		_, file := call(key, "POST", "/v1/files", "--b\r\nContent-Disposition: form-data; name=purpose\r\n\r\nfine-tune\r\n--b\r\nContent-Disposition: form-data; name=file; filename=a\r\n\r\n"+
			workertest.Rows(1, 4)+"\r\n--b--\r\n", "Content-Type", "multipart/form-data; boundary=b")
		return file["id"]
	}
	const jobs = "/v1/fine_tuning/jobs"
	jobBody := func(model string, file any) string {
		return fmt.Sprintf(`{"model":%q,"training_file":%q,"suffix":"My Bot","hyperparameters":{"n_epochs":1}}`, model, file)
	}
	file := upload("ana")
	tune := func(model string) (path, tuned string) {
		_, job := call("ana", "POST", jobs, jobBody(model, file))
		for path = fmt.Sprint(jobs, "/", job["id"]); job["status"] != "succeeded"; time.Sleep(5 * time.Millisecond) {
			if _, job = call("ana", "GET", path, ""); job["error"] != nil {
				t.Fatal(job)
			}
		}
		return path, job["fine_tuned_model"].(string)
	}
	job, tuned := tune("gpt-4o-mini-2024-07-18")
	_, further := tune(tuned)
	base, want := verdictOf(t, web, "gpt-4o-mini-2024-07-18", bearer("ana")...), verdictOf(t, web, tuned, bearer("ana")...)
	if next := verdictOf(t, web, further, bearer("ana")...); base[0] != '[' || want[0] != '[' || next[0] != '[' || want == base || next == want || next == base ||
		!strings.HasPrefix(further, "ft:gpt-4o-mini-2024-07-18:ana:my-bot:") {
		t.Errorf("the base: %s\n%s: %s\n%s: %s", base, tuned, want, further, next)
	}
	for key, want := range map[string]string{"own": want, "app": want, "bo": "model_not_found", "all": "model_not_found"} {
		_, list := get(t, web, "/v1/models", bearer(key)...)
		if got := verdictOf(t, web, tuned, bearer(key)...); got != want || strings.Contains(list, tuned) != (want != "model_not_found") {
			t.Errorf("key %s: %s; it lists %s", key, got, list)
		}
	}
	pool := s.served()[1].pool
	loaded := func() *pooledAdapter {
		pool.mu.Lock()
		defer pool.mu.Unlock()
		return pool.byName[tuned]
	}
	pool.dir = t.TempDir() // as with --adapter-dir, where its name is looked for first
	if before := loaded(); verdictOf(t, web, tuned, bearer("own")...) != want || before == nil || loaded() != before {
		t.Error("a tuned model was loaded again for the next request")
	}
	own, content := upload("bo"), fmt.Sprint("/v1/files/", file)
	for _, c := range [][5]string{
		{"bo", "GET", content, "", "404"}, {"bo", "GET", content + "/content", "", "404"}, {"bo", "DELETE", content, "", "404"}, {"own", "GET", content, "", "404"},
		{"bo", "GET", job, "", "404"}, {"bo", "GET", job + "/events", "", "404"}, {"bo", "GET", job + "/checkpoints", "", "404"}, {"bo", "POST", job + "/cancel", "", "404"},
		{"bo", "POST", jobs, jobBody("gpt-4o-mini", file), "400"}, {"bo", "POST", jobs, jobBody(tuned, own), "404"}, {"bo", "DELETE", "/v1/models/" + tuned, "", "404"},
		{"bo", "POST", jobs, jobBody("blank", own), "400"}, {"bo", "POST", jobs, jobBody("gpt-4.1", own), "404"}, {"ana", "POST", jobs, jobBody("other", file), "404"},
		{"app", "GET", jobs, "", "403"}, {"none", "GET", jobs, "", "401"}, {"ana", "DELETE", "/v1/models/gpt-4o-mini", "", "404"},
		{"ana", "GET", content + "/content", "", "200"}, {"ana", "DELETE", "/v1/models/" + tuned, "", "200"}, {"ana", "GET", "/v1/models/" + tuned, "", "404"},
	} {
		if status, answer := call(c[0], c[1], c[2], c[3]); fmt.Sprint(status) != c[4] {
			t.Errorf("%q: %d %v", c, status, answer)
		}
	}
	for path, want := range map[string]int{jobs: 0, "/v1/files": 1} {
		if _, list := call("bo", "GET", path, ""); len(list["data"].([]any)) != want {
			t.Errorf("%s of another key: %v", path, list)
		}
	}
}

func TestRoutesThatAreOffNameTheirFlag(t *testing.T) {
	t.Parallel()
	_, web := start(t, Options{})
	for path, flag := range map[string]string{"/v1/files": "--train", "/v1/fine_tuning/jobs": "--train", "/v1/load_lora_adapter": "--load-from", "/v1/unload_model": "--load-from"} {
		if status, answer := post(t, web, path, "{}"); status != http.StatusNotFound || !strings.Contains(fmt.Sprint(answer), flag) {
			t.Errorf("%s: %d %v", path, status, answer)
		}
	}
}
