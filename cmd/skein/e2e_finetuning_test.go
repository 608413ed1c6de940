package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skein-ml/skein/internal/short"
	"github.com/skein-ml/skein/worker/workertest"
)

// fetchText returns the answer to a POST, or without a body to a GET.
func fetchText(t *testing.T, url, kind, body string) string {
	t.Helper()
	method := map[bool]string{true: http.MethodGet, false: http.MethodPost}[body == ""]
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", kind)
	res, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != http.StatusOK {
		t.Fatalf("%s: %d %s, %v", url, res.StatusCode, text, err)
	}
	return string(text)
}

func TestAKilledServerGoesOnWithItsJobToTheSameBits(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	flags := []string{"--train", "--train-set", "resources.threads=1", "--threads", "1", "--quiet"}
	p, at := serveTiny(t, j, flags...)
	id := regexp.MustCompile(`(file|ftjob)-[0-9a-f]+`)
	file := id.FindString(fetchText(t, at+"/v1/files", "multipart/form-data; boundary=b", "--b\r\nContent-Disposition: form-data; name=purpose\r\n\r\nfine-tune\r\n--b\r\n"+
		"Content-Disposition: form-data; name=file; filename=a\r\n\r\n"+workertest.Rows(1, 20)+"\r\n--b--\r\n"))
	create := func(suffix string) string {
		return id.FindString(fetchText(t, at+"/v1/fine_tuning/jobs", "application/json",
			fmt.Sprintf(`{"model":"tiny","training_file":%q,"seed":1,"suffix":%q,"hyperparameters":{"n_epochs":6}}`, file, suffix)))
	}
	await := func(job, pattern string) string {
		for want, begin := regexp.MustCompile(pattern), time.Now(); ; time.Sleep(2 * time.Millisecond) {
			events := fetchText(t, at+"/v1/fine_tuning/jobs/"+job+"/events?limit=1000", "", "")
			if want.MatchString(events) {
				return events
			} else if strings.Contains(events, `"error"`) || time.Since(begin) > patience {
				t.Fatalf("no %s in %s", pattern, events)
			}
		}
	}
	killed := create("killed")
	for _, step := range short.Or([]int{25}, []int{1, 25, 60, 90}) {
		await(killed, fmt.Sprintf("Step %d/120", step))
		if err := p.cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		p.wait(t)
		p, at = serveTiny(t, j, flags...)
	}
	calm := create("calm")
	await(calm, "successfully completed")
	weights := func(job string) string { return j.Read(t, "finetuning/jobs/"+job+"/model/adapter_model.safetensors") }
	if events := await(killed, "successfully completed"); strings.Count(events, `"type":"metrics"`) != 120 || weights(killed) != weights(calm) {
		t.Errorf("other weights, or not one event for each of 120 steps: %s", events)
	}
	fetchText(t, at+"/v1/completions", "application/json", fmt.Sprintf(`{"model":"ft:tiny:skein:killed:%s","prompt":"a"}`, killed[len(killed)-8:]))
}

// movingPrelude makes the commands of a manual run as a script: a server runs in the background until the next one starts.
const movingPrelude = `set -euo pipefail
server=
stop() { [ -z "$server" ] || { kill "$server"; wait "$server"; }; }
trap stop EXIT
sleep() { command sleep 0.05; }
skein() {
	[ "$1" = serve ] || { "$PROGRAM" "$@"; return; }
	stop
	"$PROGRAM" "$@" --listen "$ADDRESS" --quiet &
	server=$!
	until curl -sf "http://$ADDRESS/health"; do kill -0 "$server"; sleep; done
}
`

func TestTheWayFromAnOpenAIFineTuneWorksAsItIsWritten(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}
	const old = "ft:gpt-4o-mini-2024-07-18:acme::AbC123"
	var asked atomic.Int32
	mock := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var q struct {
			Model    string
			Messages []struct{ Content string }
		}
		if json.NewDecoder(r.Body).Decode(&q) != nil || q.Model != old || r.URL.Path != "/v1/chat/completions" || r.Header.Get("Authorization") != "Bearer secret" {
			http.Error(w, "not this", http.StatusUnauthorized)
			return
		}
		asked.Add(1)
		fmt.Fprintf(w, `{"choices":[{"message":{"content":%q}}],"usage":{"prompt_tokens":9,"completion_tokens":5}}`, strings.Join(strings.Split(q.Messages[0].Content, ""), "-"))
	}))
	defer mock.Close()
	page, err := os.ReadFile("../../docs/MOVING.md")
	self, err2 := os.Executable()
	if err != nil || err2 != nil {
		t.Fatal(err, err2)
	}
	_, section, _ := strings.Cut(string(page), "\n## From an OpenAI fine-tune\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var script, comparison string
	for _, block := range regexp.MustCompile("(?s)```\n(.*?)```").FindAllStringSubmatch(section, -1) {
		if script += block[1]; strings.Contains(block[1], "eval compare") {
			comparison = block[1]
		}
	}
	address := freeAddresses(t, 1)[0]
	script = strings.NewReplacer("https://api.openai.com", mock.URL, "127.0.0.1:8000", address, "eval compare", "eval compare --examples 0").Replace(script + comparison)
	if regexp.MustCompile(`://[^1$]`).MatchString(script) {
		t.Fatalf("it would ask another machine: %s", script)
	}
	j := workertest.New(t)
	workertest.CopyFolder(t, j.Path("model"), j.Path("Qwen3-4B"))
	j.Write(t, "train.jsonl", workertest.Rows(1, 10))
	j.Write(t, "heldout.jsonl", workertest.Rows(2, 8))
	shell := exec.CommandContext(t.Context(), "bash", "-c", movingPrelude+script)
	shell.Dir = j.Dir
	shell.Env = append(os.Environ(), asProgram+"=1", "XDG_CACHE_HOME="+j.Path("cache"), "PROGRAM="+self, "ADDRESS="+address, "OPENAI_API_KEY=secret", "no_proxy=*")
	out, err := shell.CombinedOutput()
	for _, want := range []string{`"status":"succeeded"`, old + ": match 100.0", "tuned is worse than " + old, `"model":"` + old + `","system_fingerprint"`} {
		if err != nil || !strings.Contains(string(out), want) {
			t.Fatalf("%v; no %s in\n%s", err, want, out)
		}
	}
	if n := asked.Load(); n != 8 {
		t.Errorf("two comparisons on 8 questions have asked the old model %d times", n)
	}
}
