package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/skein-ml/skein/eval/panel"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/worker/inference"
	"github.com/skein-ml/skein/worker/workertest"
)

func (n *notes) AnswerPairs(_ context.Context, c pairsConfig, emit func(console.Event)) ([]inference.AnswerPair, error) {
	return nil, n.act(c, emit)
}

var judgeLinks = regexp.MustCompile(`judges +(\S+)\nresults +(\S+)\n`)

// serveJudges starts the page, and returns the links of the judges and of the results.
func serveJudges(t *testing.T, j workertest.Job, args ...string) (p *process, judges, results string) {
	t.Helper()
	p = start(t, j, append([]string{"eval", "judge-page"}, args...)...)
	p.err.waitFor(t, "Ctrl-C stops")
	p.out.waitFor(t, "/results?key=")
	links := judgeLinks.FindStringSubmatch(p.out.String())
	return p, links[1], links[2]
}

func TestAKilledJudgesPageLosesNoVerdict(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	workertest.Model{Layers: 1}.Write(t, j.Path("other"))
	j.Write(t, "asked.csv", "question\nsea\ntea\n<b>\n")
	address := freeAddresses(t, 1)[0]
	args := []string{"model", "other", "asked.csv", "--listen", address, "--max-new-tokens", "6"}
	p, link, _ := serveJudges(t, j, args...)

	jar, _ := cookiejar.New(nil)
	browser := &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}
	status := func(res *http.Response, err error) (int, string) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		body, _ := io.ReadAll(res.Body)
		return res.StatusCode, string(body)
	}
	vote := func(at int) (int, string) {
		return status(browser.Post("http://"+address+"/api/ballot", "application/json", strings.NewReader(fmt.Sprintf(`{"judge":"one","at":%d,"choice":"first","comment":"\u001b[2J"}`, at))))
	}
	if code, _ := vote(0); code != http.StatusForbidden {
		t.Errorf("a verdict without the key: %d", code)
	}
	if code, page := status(browser.Get(link)); code != http.StatusOK || !strings.Contains(page, "judge.js") {
		t.Fatalf("%d %s", code, page)
	}
	for at := range 2 {
		if code, body := vote(at); code != http.StatusOK {
			t.Fatalf("%d %s", code, body)
		}
	}
	if code, _, errs := program(t, j, "eval", "judge-page", "model", "other", "asked.csv", "--listen", "127.0.0.1:0"); code == exitOK || !strings.Contains(errs, "another process serves verdicts") {
		t.Errorf("a second server: %d %s", code, errs)
	}
	if err := p.cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	p.wait(t)

	var r panel.Results
	if err := json.Unmarshal([]byte(mustRun(t, j, "eval", "judge-page", "model", "other", "asked.csv", "--results", "-o", "json")), &r); err != nil || r.Scores[0].Questions != 2 {
		t.Errorf("%v: %+v", err, r)
	}
	if rows := j.Read(t, "verdicts/preferences.jsonl"); strings.Count(rows, `"chosen":[{"role":"assistant"`) != 2 {
		t.Errorf("preferences: %s", rows)
	}
	p, again, _ := serveJudges(t, j, args...)
	if code, body := vote(2); again != link || code != http.StatusOK || !strings.Contains(body, `"at":3,"of":3,"done":3`) {
		t.Errorf("%s has become %s; %d %s", link, again, code, body)
	}
	if err := p.cmd.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if code, out := p.wait(t), p.out.String(); code != exitOK || !strings.Contains(out, "cannot tell") || !strings.Contains(out, "only 3 pairs") || strings.Contains(out, "\x1b") {
		t.Errorf("status %d: %s%s", code, out, p.err.String())
	}
	if info, err := os.Stat(j.Path("verdicts/keys.json")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the keys: %v, %v", info, err)
	}
	for want, args := range map[string][]string{
		"has the verdicts on model and other": {"other", "model", "asked.csv", "--results"},
		"there is nothing to judge":           {"model", "model", "asked.csv", "--to", "same", "--listen", "127.0.0.1:0", "--max-new-tokens", "2"},
	} {
		if code, _, errs := program(t, j, append([]string{"eval", "judge-page"}, args...)...); code == exitOK || !strings.Contains(errs, want) {
			t.Errorf("%q: %d %s", args, code, errs)
		}
	}
}

func TestAPageForColleaguesIsForThisMachineUnlessItIsToldOtherwise(t *testing.T) {
	own := func() []string { return []string{"box", "10.0.0.5"} }
	for _, c := range []struct {
		sharing
		want []string // nil: refused
	}{
		{sharing{Listen: sharedAddress}, []string{"http://127.0.0.1:7482"}},
		{sharing{Listen: ":7482"}, nil},
		{sharing{Listen: "box:7482"}, nil},
		{sharing{Listen: ":7482", TLSCert: "cert.pem"}, nil},
		{sharing{Listen: ":7482", Insecure: true}, []string{"http://box:7482", "http://10.0.0.5:7482"}},
		{sharing{Listen: "box:0", TLSCert: "cert.pem", TLSKey: "key.pem"}, []string{"https://box:7482"}},
	} {
		if err := c.validate(); (err != nil) != (c.want == nil) {
			t.Errorf("%+v: %v", c.sharing, err)
		} else if err == nil && !slices.Equal(c.sites("[::]:7482", own), c.want) {
			t.Errorf("%+v: %q", c.sharing, c.sites("[::]:7482", own))
		}
	}
}

// inBrowser runs a script of web/test with the links of a page.
func inBrowser(t *testing.T, script string, links ...string) {
	t.Helper()
	given, err := json.Marshal(map[string]any{"modules": os.Getenv(modulesVariable), "browser": os.Getenv(browserVariable), "shots": os.Getenv(shotsVariable), "links": links})
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("node", filepath.Join("..", "..", "web", "test", script), string(given)).CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Fatal(err)
	}
}

func TestPeopleJudgeInABrowser(t *testing.T) {
	if os.Getenv(browserVariable) == "" {
		t.Skip("run by make page-test, which has a browser")
	}
	j := workertest.New(t)
	s := panel.Study{Models: [2]string{"support-v1", "support-v2"}, Data: []string{"tickets.csv"}, Seed: "fixed"}
	for i := range 12 {
		good := fmt.Sprintf("Good news: order %d left our warehouse today.\nIt should reach you within two working days.", 4710+i)
		s.Pairs = append(s.Pairs, panel.Pair{
			Prompt:  fmt.Appendf(nil, `[{"role":"system","content":"You answer for a shop."},{"role":"user","content":"Where is order %d? <script>alert(1)</script>"}]`, 4710+i),
			Answers: [2]string{"<img src=x onerror=alert(1)> **I do not know.** " + strings.Repeat("x", 90), good}, Want: [2]string{good, good},
		})
	}
	if err := panel.WriteStudy(vfs.OS, j.Path("verdicts"), s); err != nil {
		t.Fatal(err)
	}
	_, judges, results := serveJudges(t, j, "support-v1", "support-v2", "tickets.csv", "--listen", "127.0.0.1:0")
	inBrowser(t, "judge.mjs", judges, results)
}
