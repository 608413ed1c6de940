package finetuning

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/leak"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker"
	"github.com/skein-ml/skein/worker/workertest"
)

func TestMain(m *testing.M) { leak.Main(m) }

const jobsPath = "/v1/fine_tuning/jobs"

// rig is a service over a tiny model, with the real trainer.
type rig struct {
	*Service
	t     *testing.T
	base  Base
	dir   string
	watch func(console.Event) // is called after the service has taken an event of the trainer
}

func newRig(t *testing.T, settings ...string) *rig {
	t.Helper()
	j := workertest.New(t)
	r := &rig{t: t, base: Base{"tiny", j.Path("model"), 64}, dir: j.Path("fine tuning"), watch: func(console.Event) {}}
	r.open(settings...)
	t.Cleanup(func() { r.Close() })
	return r
}

func (r *rig) open(settings ...string) {
	r.t.Helper()
	var err error
	r.Service, err = Open(Config{Dir: r.dir, Settings: settings, Train: func(ctx context.Context, job *jobspec.Job, cache string, emit func(console.Event)) error {
		dev, err := cpu.New(cpu.Options{Threads: 1})
		if err != nil {
			return err
		}
		defer dev.Close()
		_, err = worker.Train(ctx, worker.Env{FS: vfs.OS, Device: dev, CacheDir: cache, Emit: func(e console.Event) { emit(e); r.watch(e) }}, job)
		return err
	}})
	if err != nil {
		r.t.Fatal(err)
	}
}

// call passes a request to its route, and returns the body of the answer or the route's error.
func (r *rig) call(method, path, body string, header ...string) (text string, err error) {
	mux := http.NewServeMux()
	for pattern, route := range r.Routes() {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, req *http.Request) {
			err = route(w, req, Caller{Base: func(string) (Base, error) { return r.base, nil }})
		})
	}
	req, w := httptest.NewRequest(method, path, strings.NewReader(body)), httptest.NewRecorder()
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	mux.ServeHTTP(w, req)
	return w.Body.String(), err
}

// must is call for a request that is answered with a T.
func must[T any](r *rig, method, path, body string, header ...string) (v T) {
	r.t.Helper()
	text, err := r.call(method, path, body, header...)
	if err == nil {
		err = json.Unmarshal([]byte(text), &v)
	}
	if err != nil {
		r.t.Errorf("%s %s: %v", method, path, err)
	}
	return v
}

type page[T any] struct {
	Data []T
	More bool `json:"has_more"`
}

// form is an upload, with its file first.
func form(content string, fields ...string) (body string, header []string) {
	var b bytes.Buffer
	w := multipart.NewWriter(&b)
	part, _ := w.CreateFormFile("file", "rows.jsonl")
	_, _ = part.Write([]byte(content))
	for i := 0; i < len(fields); i += 2 {
		_ = w.WriteField(fields[i], fields[i+1])
	}
	w.Close()
	return b.String(), []string{"Content-Type", w.FormDataContentType()}
}

func (r *rig) upload(content string, fields ...string) string {
	r.t.Helper()
	body, header := form(content, append(fields, "purpose", "fine-tune")...)
	return must[fileObject](r, "POST", "/v1/files", body, header...).ID
}

func jobBody(file, more string) string {
	return fmt.Sprintf(`{"model":"tiny","training_file":%q%s}`, file, more)
}

func (r *rig) create(file, more string, header ...string) string {
	r.t.Helper()
	return must[jobObject](r, "POST", jobsPath, jobBody(file, more), header...).ID
}

// await waits until a job has a status and the trainer has left it, and fails if it ends otherwise.
func (r *rig) await(id string, want status) jobObject {
	r.t.Helper()
	for ; ; time.Sleep(2 * time.Millisecond) {
		r.mu.Lock()
		o, busy := r.jobs[id].object(), r.jobs[id].busy
		r.mu.Unlock()
		if o.Status == want && !busy {
			return o
		} else if o.Status != want && o.Status.final() {
			r.t.Fatalf("the job is %s, not %s: %v", o.Status, want, o.Error)
		}
	}
}

func (r *rig) weights(id, folder string) string {
	r.t.Helper()
	b, err := os.ReadFile(r.jobPath(id, folder, "adapter_model.safetensors"))
	if err != nil {
		r.t.Fatal(err)
	}
	return string(b)
}

// steps are those that have an event with metrics, read page by page.
func (r *rig) steps(id string) (steps []int64) {
	for p, after := (page[event]{More: true}), ""; p.More; after = p.Data[len(p.Data)-1].ID {
		p = must[page[event]](r, "GET", jobsPath+"/"+id+"/events?limit=5&order=asc&after="+after, "")
		for _, e := range p.Data {
			if e.Type == typeMetrics {
				steps = append(steps, e.Data.Step)
			}
		}
	}
	return steps
}

func (r *rig) checkpoints(id string) (steps []int64) {
	for _, c := range must[page[checkpointObject]](r, "GET", jobsPath+"/"+id+"/checkpoints", "").Data {
		steps = append(steps, c.Step)
	}
	return steps
}

// left lists a job's folder.
func (r *rig) left(id string) string {
	var names []string
	entries, _ := os.ReadDir(r.jobPath(id))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return strings.Join(names, " ")
}

const sixteenSteps = `,"seed":3,"hyperparameters":{"n_epochs":4,"batch_size":2}` // of eight rows

func TestAJobThatIsPausedAndLosesItsServerEndsOnTheSameBits(t *testing.T) {
	t.Parallel()
	r := newRig(t, "adapter.rank=2")
	file, more := r.upload(workertest.Rows(1, 8)), sixteenSteps+fmt.Sprintf(`,"validation_file":%q`, r.upload(workertest.Rows(2, 2)))
	calm, disturbed := r.create(file, more), r.create(file, more, "X-Stainless-Retry-Count", "0")
	runs := 0
	r.watch = func(e console.Event) {
		if _, ok := e.(console.Started); ok {
			runs++
		} else if s, ok := e.(console.Step); ok && runs == 2 && s.Step == 3 {
			must[jobObject](r, "POST", jobsPath+"/"+disturbed+"/pause", "")
		} else if ok && runs == 3 && s.Step == 9 {
			r.Stop()
		}
	}
	r.Start()
	r.await(disturbed, statusPaused)
	if got := r.checkpoints(disturbed); !slices.Equal(got, []int64{3}) {
		t.Errorf("a job that was paused after step 3 has the checkpoints %v", got)
	}
	if _, err := r.call("DELETE", "/v1/files/"+file, ""); err == nil {
		t.Error("the file of a paused job was deleted")
	}
	must[jobObject](r, "POST", jobsPath+"/"+disturbed+"/resume", "")
	r.work.Wait()
	r.Close()
	torn, err := os.OpenFile(r.jobPath(disturbed, eventsName), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(torn, `{"id":"ftev`)
	torn.Close()
	r.open("adapter.rank=4") // a job keeps the settings that it was created with
	r.Start()
	want, got := r.await(calm, statusSucceeded), r.await(disturbed, statusSucceeded)
	for _, folder := range []string{modelName, "step-12", "step-8"} {
		if r.weights(calm, folder) != r.weights(disturbed, folder) {
			t.Errorf("%s has other weights", folder)
		}
	}
	results, _ := r.call("GET", "/v1/files/"+want.ResultFiles[0]+"/content", "")
	if again, _ := r.call("GET", "/v1/files/"+got.ResultFiles[0]+"/content", ""); again != results || strings.Count(results, "\n") != 17 || strings.Count(results, ",,,\n") != 12 || *got.Tokens != *want.Tokens {
		t.Errorf("16 steps, 4 of them with a held-out loss:\n%s\nand after the pause:\n%s", results, again)
	}
	if steps := r.steps(disturbed); len(steps) != 16 || !slices.IsSorted(steps) || !slices.Equal(r.checkpoints(disturbed), []int64{16, 12, 8}) {
		t.Errorf("events of the steps %v, checkpoints of %v", steps, r.checkpoints(disturbed))
	}
	for _, gone := range []string{"step-3", "step-4", cacheName} {
		if _, err := os.Stat(r.jobPath(disturbed, gone)); err == nil {
			t.Errorf("%s is left", gone)
		}
	}
}

func TestACancelledJobStopsAndTheNextOneRuns(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	file := r.upload(workertest.Rows(1, 8))
	first, second := r.create(file, sixteenSteps), r.create(file, `,"hyperparameters":{"n_epochs":1,"batch_size":256}`)
	r.watch = func(e console.Event) {
		if s, ok := e.(console.Step); ok && s.Step == 2 {
			must[jobObject](r, "POST", jobsPath+"/"+first+"/cancel", "")
		}
	}
	r.Start()
	r.await(second, statusSucceeded)
	if o := must[jobObject](r, "POST", jobsPath+"/"+first+"/cancel", ""); o.Status != statusCancelled || o.TunedModel != nil || len(r.steps(first)) != 2 || len(r.Models()) != 1 {
		t.Errorf("%+v after the steps %v; models %v", o, r.steps(first), r.Models())
	}
	if left := r.left(first); left != "events.jsonl job.json job.yaml" {
		t.Errorf("a cancelled job without checkpoints has left %s", left)
	}
	for _, path := range []string{first + "/resume", first + "/pause", second + "/cancel"} {
		if _, err := r.call("POST", jobsPath+"/"+path, ""); err == nil || !strings.Contains(err.Error(), "can not be") {
			t.Errorf("%s: %v", path, err)
		}
	}
}

func TestARepeatedRequestMakesOneJob(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	file := r.upload(workertest.Rows(1, 2))
	const retries = "X-Stainless-Retry-Count"
	first := r.create(file, "", retries, "0")
	r.Close()
	r.open() // the answer may have been lost with the server
	if r.create(file, "", retries, "1") != first || r.create(file, "") != first {
		t.Error("a retry has made a job")
	}
	second := r.create(file, "", retries, "0")
	if second == first || r.create(file, `,"suffix":"x"`, retries, "1") <= second {
		t.Error("a new request has made no job")
	}
	for _, id := range []string{first, second} {
		must[jobObject](r, "POST", jobsPath+"/"+id+"/cancel", "")
	}
	if r.create(file, "", retries, "2") != second || r.create(file, "") <= second {
		t.Error("after the job's end only a retry gets it")
	}
	keyed := r.create(file, "", "Idempotency-Key", "k")
	if _, err := r.call("POST", jobsPath, jobBody(file, `,"seed":1`), "Idempotency-Key", "k"); err == nil || r.create(file, "", "Idempotency-Key", "k", retries, "0") != keyed {
		t.Errorf("an idempotency key: %v", err)
	}
	if n := len(must[page[jobObject]](r, "GET", jobsPath, "").Data); n != 5 {
		t.Errorf("%d jobs, want 5", n)
	}
}

func TestBadUploadsAndRequestsAreRefusedAndLeaveNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	chat := workertest.Rows(1, 1)
	refused := func(says string, path, body string, header ...string) {
		t.Helper()
		_, err := r.call("POST", path, body, header...)
		if e, ok := errors.AsType[*Error](err); !ok || e.Status/100 != 4 || !strings.Contains(e.Message, says) || strings.Contains(e.Message, r.dir) || strings.Contains(e.Message, "--set") {
			t.Errorf("%.200s: %v, want %s", body, err, says)
		}
	}
	for _, c := range [][3]string{
		{chat, "batch", "takes only files for fine-tune"},
		{"", "fine-tune", "missing or empty"},
		{`{"custom_id":"1","method":"POST","url":"/v1/chat/completions","body":{}}`, "fine-tune", "Batch API"},
		{`{"input":{"messages":[]},"preferred_output":[]}`, "fine-tune", "each line is a pair"},
		{`{"item":{"a":1}}`, "fine-tune", "rows.jsonl is no training data"},
		{"\x1f\x8b\x08\x00", "fine-tune", "must be JSONL"},
		{"\x5e\x2a\x4d\x18\x00", "fine-tune", "must be JSONL"},
		{"PAR1", "fine-tune", "must be JSONL"},
		{"%PDF-1.7\n\x00\x01", "fine-tune", "is no training data"},
	} {
		body, header := form(c[0], "purpose", c[1])
		refused(c[2], "/v1/files", body, header...)
	}
	body, header := form(chat)
	refused("purpose is missing", "/v1/files", body, header...)
	refused("can not be read", "/v1/files", body[:len(body)-70], header...)
	refused("multipart/form-data", "/v1/files", chat)
	if left, _ := os.ReadDir(filepath.Join(r.dir, filesDir)); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
	file := r.upload("\uFEFF" + strings.ReplaceAll(chat, "\n", "\r\n"))
	for more, says := range map[string]string{
		`,"validation_file":"file-abc"`:                                 `validation_file: there is no file "file-abc"`,
		`,"hyperparameters":{"n_epochs":0}`:                             "n_epochs is",
		`,"hyperparameters":{"batch_size":1.5}`:                         "batch_size is",
		`,"hyperparameters":{"learning_rate_multiplier":"x"}`:           "learning_rate_multiplier is",
		`,"hyperparameters":{"epochs":1}`:                               `unknown field "epochs"`,
		`,"hyperparameters":{"beta":0.1}`:                               "beta is for the method dpo",
		`,"method":{"type":"dpo"}`:                                      "takes rows with input, preferred_output",
		`,"method":{"type":"dpo","dpo":{"hyperparameters":{"beta":3}}}`: "beta is",
		`,"seed":"1"`:                                         "seed can not be of the type string",
		`,"method":{"type":"reinforcement"}`:                  `"reinforcement" is not offered`,
		`,"suffix":"` + strings.Repeat("x", 65) + `"`:         "suffix has more",
		`,"suffix":"` + strings.Repeat("x", 10<<20) + `"`:     "larger than 64 KiB",
		`,"validation_file":"` + r.upload(pairRow("a")) + `"`: "preference pairs",
	} {
		refused(says, jobsPath, jobBody(file, more))
	}
	if left, _ := os.ReadDir(filepath.Join(r.dir, jobsDir)); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
	broken := r.upload(chat + chat + `{"messages":[{"role":"king","content":"x"}]}` + "\n")
	id, huge := r.create(broken, ""), r.create(file, fmt.Sprintf(`,"validation_file":%q`, r.upload(chat+workertest.Chat(strings.Repeat("a", 2<<20), "b"))))
	r.Start()
	if e := r.await(huge, statusFailed).Error; e.Code != "invalid_validation_file" || !strings.Contains(e.Message, ":2: the row has more than 1 MiB") {
		t.Errorf("a huge row: %+v", e)
	}
	if e := r.await(id, statusFailed).Error; e.Code != "invalid_training_file" || !strings.HasPrefix(e.Message, broken+":3: ") {
		t.Errorf("a fault in line 3: %+v", e)
	}
}

func pairRow(word string) string {
	return fmt.Sprintf(`{"input":{"messages":[{"role":"user","content":%q}]},"preferred_output":[{"role":"assistant","content":"yes"}],"non_preferred_output":[{"role":"assistant","content":"no"}]}`+"\n", word)
}

func TestDPOContinuesATunedModelOnPairs(t *testing.T) {
	t.Parallel()
	r := newRig(t, "adapter.dropout=0.1")
	r.Start()
	tuned := *r.await(r.create(r.upload(workertest.Rows(1, 2)), `,"hyperparameters":{"n_epochs":1}`), statusSucceeded).TunedModel
	pairs := r.upload(pairRow("a") + pairRow("b"))
	id := must[jobObject](r, "POST", jobsPath, fmt.Sprintf(`{"model":%q,"training_file":%q,"validation_file":%[2]q,
		"method":{"type":"dpo","dpo":{"hyperparameters":{"beta":0.5,"n_epochs":4,"batch_size":2,"learning_rate_multiplier":10}}}}`, tuned, pairs)).ID
	o := r.await(id, statusSucceeded)
	var losses []float64
	for _, e := range must[page[event]](r, "GET", jobsPath+"/"+id+"/events?order=asc&limit=99", "").Data {
		if e.Type == typeMetrics {
			losses = append(losses, *e.Data.TrainLoss)
		}
	}
	job, err := r.jobFile(r.jobs[id].record)
	if err != nil || *job.Train.Loss.Beta != 0.5 || o.Method["type"] != methodDPO {
		t.Fatalf("%+v, %v", o, err)
	}
	// The reference is the model that the job begins with, so the first loss is ln 2.
	if len(losses) != 4 || math.Abs(losses[0]-math.Ln2) > 1e-3 || losses[3] > losses[0]-0.02 {
		t.Errorf("losses %v", losses)
	}
}

func TestAFolderOutlastsWhatAServerLeavesInIt(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	kept, brief := r.upload(workertest.Rows(1, 2)), r.upload(workertest.Rows(1, 2), "expires_after[seconds]", "3600")
	killer, damaged := r.create(kept, `,"hyperparameters":{"n_epochs":1}`), r.create(kept, `,"seed":1`)
	if _, err := Open(Config{Dir: r.dir}); err == nil || !strings.Contains(err.Error(), "another server") {
		t.Errorf("a second server: %v", err)
	}
	if r.removeExpired(time.Now()); len(r.files) != 2 {
		t.Error("a file has expired early")
	}
	r.removeExpired(time.Now().Add(2 * time.Hour))
	r.advance(r.jobs[killer], func(r *record) { r.Attempts = attemptsMax })
	r.Close()
	half, recordPath := r.contentPath("file-"+strings.Repeat("0", 24)), r.jobPath(damaged, recordName)
	err := errors.Join(os.WriteFile(half, nil, 0o600), os.WriteFile(recordPath, []byte(`{"format":"skein fine-tuning job","version":2}`), 0o600))
	if _, newer := Open(Config{Dir: r.dir}); err != nil || !errors.Is(newer, errNewerVersion) {
		t.Errorf("a record of version 2: %v, %v", newer, err)
	}
	if err := os.WriteFile(recordPath, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	r.open()
	if left, _ := os.ReadDir(filepath.Join(r.dir, filesDir)); len(left) != 2 || r.files[kept] == nil || r.files[brief] != nil || len(r.jobs) != 1 {
		t.Errorf("files %v, jobs %v", left, r.jobs)
	}
	r.Start()
	r.await(killer, statusPaused)
	must[jobObject](r, "POST", jobsPath+"/"+killer+"/resume", "")
	r.await(killer, statusSucceeded)

	// The server ends after it has recorded that the model is deleted, and before it has removed anything.
	r.mu.Lock()
	r.advance(r.jobs[killer], func(r *record) { r.Checkpoints = nil })
	r.mu.Unlock()
	r.Close()
	if err := errors.Join(os.Mkdir(r.jobPath(killer, cacheName), 0o750), os.Mkdir(r.jobPath(killer, "step-1"), 0o750)); err != nil {
		t.Fatal(err)
	}
	if r.open(); r.left(killer) != "events.jsonl job.json job.yaml" {
		t.Errorf("a deleted model has left %s", r.left(killer))
	}
}

func TestUploadsUnderWayCountTowardsTheQuota(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.files["old"] = &file{Bytes: ownerBytesMax - fileBytesMax}
	body, header := form(workertest.Rows(1, 1), "purpose", "fine-tune")
	from, to := io.Pipe()
	slow, ended := httptest.NewRequest("POST", "/v1/files", from), make(chan error)
	slow.Header.Set(header[0], header[1])
	go func() { ended <- r.createFile(httptest.NewRecorder(), slow, Caller{}) }()
	fmt.Fprint(to, body[:10])
	if _, err := r.call("POST", "/v1/files", body, header...); err == nil || !strings.Contains(err.Error(), "uploading") {
		t.Errorf("beside an upload that may take all the room: %v", err)
	}
	fmt.Fprint(to, body[10:])
	if err := errors.Join(to.Close(), <-ended); err != nil || r.upload(workertest.Rows(1, 1)) == "" {
		t.Errorf("one after the other: %v", err)
	}
}

func TestAutoFollowsFromTheData(t *testing.T) {
	r := record{header: header{ID: "job"}, Base: Base{Path: "a: b", Context: 4096}, TrainingFile: "a", ValidationFile: "b"}
	for _, c := range []struct {
		examples, mean, longest int64
		asked                   hyperparameters
		settings                []string
		want                    string
	}{
		{10, 100, 120, hyperparameters{}, nil, "10 epochs, 1 of 128 tokens, packing false, 100 steps, saved 10, served 10, rate 3.5e-05"},
		{4000, 100, 200, hyperparameters{}, nil, "3 epochs, 8 of 208 tokens, packing false, 1500 steps, saved 50, served 500, rate 0.0001"},
		{1e6, 100, 200, hyperparameters{}, nil, "1 epochs, 64 of 208 tokens, packing false, 15625 steps, saved 50, served 15650, rate 0.0001"},
		{1000, 100, 800, hyperparameters{2, 16, 2, 0}, nil, "2 epochs, 2 of 800 tokens, packing true, 125 steps, saved 32, served 64, rate 0.0002"},
		{3, 10, 10, hyperparameters{1, 8, 2, 0}, []string{learningRateKey + "1e-3"}, "1 epochs, 3 of 16 tokens, packing false, 1 steps, saved 1, served 1, rate 0.002"},
	} {
		r.Hyperparameters, r.Settings = c.asked, c.settings
		p := newRecipe(r, survey{parameters: 8e9, examples: c.examples, tokens: c.examples * c.mean, longest: int(c.longest)})
		job, err := jobspec.Read("the recipe", strings.NewReader(p.text(r)))
		if err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprintf("%v epochs, %d of %d tokens, packing %t, %d steps, saved %d, served %d, rate %.2g", job.Train.Epochs, job.Train.GlobalBatch, job.Data.SequenceLength,
			*job.Data.Packing, p.steps, job.Checkpoint.Every.Interval().Steps, job.Eval.Every, job.Train.Optimizer.LearningRate)
		if got != c.want {
			t.Errorf("%d examples:\n%s, want\n%s", c.examples, got, c.want)
		}
	}
	for setting, ok := range map[string]bool{"model.quantize=nf4": true, "resources.threads=2": true, "method=full": false, "adapter.dora=true": false, "adapter.rank=many": false} {
		if err := CheckSettings([]string{setting}); (err == nil) != ok {
			t.Errorf("%s: %v", setting, err)
		}
	}
}

func FuzzRequestsMakeJobFilesOrAreRefused(f *testing.F) {
	f.Add(jobBody("f", sixteenSteps))
	f.Add(jobBody("f", `,"method":{"type":"dpo","dpo":{"hyperparameters":{"beta":0.0001}}}`))
	f.Add(jobBody("f", `,"suffix":"a:\n b","method":{"type":"supervised","supervised":{"hyperparameters":{"n_epochs":"auto","learning_rate_multiplier":100}}}`))
	f.Fuzz(func(t *testing.T, body string) {
		q, err := readRequest(httptest.NewRequest("POST", jobsPath, strings.NewReader(body)))
		if err != nil {
			return
		}
		r := record{header: header{ID: "job"}, Base: Base{Path: "base", Context: 64}, TrainingFile: "f", Method: q.Method.Type, Hyperparameters: q.Hyperparameters}
		if q.Seed != nil {
			r.Seed = *q.Seed
		}
		text := newRecipe(r, survey{examples: 7, tokens: 70, longest: 12}).text(r)
		if _, err := jobspec.Read("the recipe", strings.NewReader(text)); err != nil || strings.ContainsAny(nameOfSuffix(q.Suffix), ": \n") {
			t.Errorf("%s: %v", text, err)
		}
	})
}
