package main

import (
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skein-ml/skein/internal/short"
	"github.com/skein-ml/skein/worker/workertest"
)

var walkModel = flag.String("walk-model", "", "absolute path of SmolLM2-135M-Instruct, on which docs/IMPROVE.md is then run in place of a tiny model")

// walkFolder is a copy of the example's files, with a model.
func walkFolder(t *testing.T) workertest.Job {
	t.Helper()
	j := workertest.Job{Dir: filepath.Join(t.TempDir(), "walk")}
	workertest.CopyFolder(t, "../../examples/tickets", j.Dir)
	const base = "SmolLM2-135M-Instruct"
	if *walkModel == "" {
		workertest.Model{Layers: 1}.Write(t, j.Path(base))
		j.Edit(t, base+"/config.json", `"max_position_embeddings": 64`, `"max_position_embeddings": 1024`) // its tokens are bytes
	} else if err := os.Symlink(*walkModel, j.Path(base)); err != nil {
		t.Fatal(err)
	}
	return j
}

// walkStep runs a command of the page in a shell. A review keeps three rows on the tiny model, which gets all wrong, and otherwise every
// row. A page is stopped once it is served.
func walkStep(t *testing.T, j workertest.Job, line string) string {
	t.Helper()
	j.Write(t, "keys", strings.Repeat("k\n", map[bool]int{true: 3, false: 100}[*walkModel == ""]))
	page := strings.Contains(line, "judge-page")
	if page {
		line += " --listen 127.0.0.1:0"
	}
	p := startBy(t, j, []string{"bash", "-c", `shopt -s nullglob; exec "$0" ` + strings.TrimPrefix(line, "skein ") + " <keys"})
	for page && !strings.Contains(p.err.String(), "Ctrl-C stops") {
		select {
		case <-p.done:
			page = false
		case <-time.After(50 * time.Millisecond):
		}
	}
	if page {
		if err := p.cmd.Process.Signal(syscall.SIGINT); err != nil {
			t.Fatal(err)
		}
	}
	status, out := p.wait(t), withoutProgress(p.err.String()+p.out.String())
	t.Logf("$ %s   # %s\n%s", line, time.Since(p.started).Round(time.Second), out)
	if same := *walkModel == "" && strings.Contains(out, "there is nothing to judge"); status != exitOK && !same {
		t.Fatalf("status %d", status)
	}
	return out
}

func TestTheWalkFromASpreadsheetRunsAsItIsTyped(t *testing.T) {
	short.Skip(t)
	t.Parallel()
	j := walkFolder(t)
	page, err := os.ReadFile("../../docs/IMPROVE.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(page), "```yaml\n"+j.Read(t, "job.yaml")+"```") {
		t.Error("the page shows another job file than the example has")
	}
	var all strings.Builder
	for _, block := range strings.Split(string(page), "```sh\n")[1:] {
		lines, _, _ := strings.Cut(block, "\n```")
		for line := range strings.SplitSeq(lines, "\n") {
			all.WriteString(walkStep(t, j, line))
		}
	}
	out := all.String()
	for _, want := range []string{`⟦{"queue": "`, "advice", "tickets/v2:", "mistakes of v1", "answers to 48 questions"} {
		if !strings.Contains(out, want) {
			t.Errorf("no command has printed %q", want)
		}
	}
	if strings.Contains(out, "no job is known") || strings.Contains(out, "made of held-out rows") {
		t.Error("a version has lost its job, or trains on held-out rows")
	}
	scores := regexp.MustCompile(`\n  json_equal +([\d.]+) +([\d.]+) `).FindStringSubmatch(out)
	if scores == nil {
		t.Fatal("the versions were not scored")
	}
	first, _ := strconv.ParseFloat(scores[1], 64)
	if second, _ := strconv.ParseFloat(scores[2], 64); *walkModel != "" && second <= first {
		t.Errorf("the second version scores %g, the first %g", second, first)
	}
}
