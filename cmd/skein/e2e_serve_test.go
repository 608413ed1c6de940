package main

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skein-ml/skein/worker/workertest"
)

func TestServeAnswersUntilItIsStopped(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	p, at := serveTiny(t, j, "--shutdown-timeout", "10m")
	ask := `{"model":"tiny","messages":[{"role":"user","content":"sea"}],"temperature":0,"max_tokens":8}`
	res, err := http.Post(at+"/v1/chat/completions", "application/json", strings.NewReader(ask))
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	var answer struct {
		Choices []struct{ Message struct{ Content string } }
	}
	if err := json.NewDecoder(res.Body).Decode(&answer); err != nil || len(answer.Choices) != 1 {
		t.Fatalf("status %d, %+v, %v", res.StatusCode, answer, err)
	}
	if want := strings.TrimSpace(mustRun(t, j, "generate", "./model", "sea", "--max-new-tokens", "8")); strings.TrimSpace(answer.Choices[0].Message.Content) != want {
		t.Errorf("the server says %q, skein generate %q", answer.Choices[0].Message.Content, want)
	}
	long, err := http.Post(at+"/v1/completions", "application/json", strings.NewReader(`{"prompt":[5],"max_tokens":1000,"n":32,"stream":true}`))
	if err != nil {
		t.Fatal(err)
	}
	defer long.Body.Close()
	if _, err := io.ReadFull(long.Body, make([]byte, 5)); err != nil {
		t.Fatal(err)
	}
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(long.Body); err != nil || !strings.HasSuffix(string(text), "data: [DONE]\n\n") {
		t.Errorf("an answer that had begun was cut: %v, …%s", err, text[max(0, len(text)-200):])
	}
	if status := p.wait(t); status != exitOK {
		t.Errorf("it was stopped with status %d: %s", status, p.err.String())
	}
	if !strings.Contains(p.err.String(), " POST /v1/chat/completions 200 ") {
		t.Errorf("a request has no line: %s", p.err.String())
	}
}

func TestAQuietServerWritesNoLineForARequest(t *testing.T) {
	t.Parallel()
	p, at := serveTiny(t, workertest.New(t), "--quiet")
	res, err := http.Get(at + "/v1/models")
	if err != nil || res.Body.Close() != nil || res.StatusCode != http.StatusOK {
		t.Fatalf("%+v, %v", res, err)
	}
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if status := p.wait(t); status != exitOK || strings.Contains(p.err.String(), "/v1/models") {
		t.Errorf("status %d: %s", status, p.err.String())
	}
}

// serveTiny serves the job's model under the name tiny, and returns the server's address.
func serveTiny(t *testing.T, j workertest.Job, more ...string) (*process, string) {
	t.Helper()
	p := start(t, j, append([]string{"serve", "tiny=./model", "--listen", "127.0.0.1:0"}, more...)...)
	address := regexp.MustCompile(`serving tiny.* on (http://\S+)/v1`)
	for begin := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		if at := address.FindStringSubmatch(p.out.String()); at != nil {
			return p, at[1]
		}
		if time.Since(begin) > patience {
			t.Fatalf("nothing is served: %s%s", p.out.String(), p.err.String())
		}
	}
}

func TestAModelOfAServerIsNamedByItsPath(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	if err := os.Mkdir("lr=3e-4", 0o755); err != nil {
		t.Fatal(err)
	}
	for arg, want := range map[string][2]string{
		"lr=3e-4": {"lr=3e-4", "lr=3e-4"}, "best=lr=3e-4": {"best", "lr=3e-4"}, ".": {filepath.Base(dir), "."}, "./a/b.gguf": {"b", "./a/b.gguf"}, "lab/tiny": {"lab/tiny", "lab/tiny"},
	} {
		if name, path, err := named(arg); err != nil || [2]string{name, path} != want {
			t.Errorf("%s is %q at %q, %v; want %q", arg, name, path, err, want)
		}
	}
}

func TestAnAdapterThatIsMoreThanLoRAIsServedByItself(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	mustRun(t, j, "train", "-f", "job.yaml", "--set", "method=lora", "--set", "adapter.alsoTrain=norms", "--set", "train.steps=5", "--set", "output.export=e1")
	refused(t, j, exitFailure, []string{"norm", "`skein serve e1=./e1` serves it by itself"}, "serve", "./model", "--adapter", "e1=./e1", "--listen", "127.0.0.1:0")
}
