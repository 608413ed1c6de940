package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/short"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/worker/workertest"
)

// router starts the router r1, and returns its URL without /v1.
func (r *rig) router(more ...string) string {
	r.Helper()
	p := r.start("r1", slices.Concat([]string{"router", "--coordinator", strings.Join(r.addresses, ","), "--listen", "127.0.0.1:0"}, r.tls("r1"), more)...)
	p.out.waitFor(r.T, "Ctrl-C ends it")
	return regexp.MustCompile(`(http://\S+)/v1`).FindStringSubmatch(p.out.String())[1]
}

func TestARouterReachesReplicasWithItsCertificateAndDrains(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	certify(t, j, "ca")
	issue(t, j, "ca", "client", "me")
	issue(t, j, "ca", "router", "r1")
	r := &rig{T: t, job: j, processes: map[string]*process{}, addresses: freeAddresses(t, 1), secure: true}
	url := r.router() // before its cluster
	r.startAll(1)
	for args, says := range map[string]string{"": "skein certs issue router", "--wait -1s": "--wait", "--listen 8000": "--listen", "--tls-cert a": "--tls-key"} {
		if status, _, errs := r.run(append([]string{"router"}, strings.Fields(args)...)...); status != exitUsage || !strings.Contains(errs, says) {
			t.Errorf("router %s: status %d, %q; want %q", args, status, errs, says)
		}
	}
	r.must("deploy", "tiny=./model")
	r.eventually("the router has the service", func() bool {
		got, err := askReplica(t, nil, url, "tiny")
		return got != "" && err == nil
	})
	p := r.processes["r1"]
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil || p.wait(t) != exitOK || !strings.Contains(p.err.String(), "tiny on replica 1") {
		t.Errorf("SIGTERM: %v\n%s", err, r.logs())
	}
}

// load is clients that ask a router for greedy completions, one after the other. None tries a request again.
type load struct {
	url string
	web *http.Client

	mu     sync.Mutex
	whole  map[completion]int
	cut    map[string]int // by replica
	faults []string
}

// completion is a whole answer.
type completion struct{ version, text string }

// ask returns an answer, and whether its stream said that the replica was lost.
func (l *load) ask(stream bool) (c completion, replica string, lost bool, err error) {
	res, err := l.web.Post(l.url+"/v1/completions", "application/json",
		strings.NewReader(fmt.Sprintf(`{"model":"tiny","prompt":"a","max_tokens":24,"ignore_eos":true,"temperature":0,"stream":%v}`, stream)))
	if err != nil {
		return c, "", false, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	text, done := strings.CutSuffix(string(body), "data: [DONE]\n\n")
	for line := range strings.Lines(text) {
		var piece struct {
			Model   string
			Choices []struct{ Text string }
			Error   struct{ Code string }
		}
		if json.Unmarshal([]byte(strings.TrimPrefix(line, "data: ")), &piece) == nil && len(piece.Choices) > 0 {
			c.version, c.text = piece.Model, c.text+piece.Choices[0].Text
		}
		lost = lost || piece.Error.Code == "replica_lost"
	}
	if err != nil || res.StatusCode != http.StatusOK || stream && done == lost {
		err = fmt.Errorf("status %d, %q: %v", res.StatusCode, body, fmt.Sprint(err))
	}
	return c, res.Header.Get(skeinv1.ReplicaHeader), lost, err
}

func (l *load) client(ctx context.Context, stream bool) {
	for ctx.Err() == nil {
		c, replica, lost, err := l.ask(stream)
		l.mu.Lock()
		switch {
		case err != nil:
			l.faults = append(l.faults, err.Error())
		case lost:
			l.cut[replica]++
		default:
			l.whole[c]++
		}
		l.mu.Unlock()
		if err != nil {
			return
		}
	}
}

// count is the number of whole answers that are like one.
func (l *load) count(c completion) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.whole[c]
}

func (l *load) failed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.faults) > 0
}

// leadingCoordinator is the name of the coordinator that leads.
func (r *rig) leadingCoordinator() (name string) {
	r.Helper()
	r.eventually("a coordinator leads", func() bool {
		var nodes client.Nodes
		_, out, _ := r.run("nodes", "-o", "json")
		_ = json.Unmarshal([]byte(out), &nodes)
		for _, c := range nodes.Coordinators {
			if c.Leader {
				name = c.ID
			}
		}
		return name != ""
	})
	return name
}

// SKEIN_LOAD_TIME=3m repeats the round of faults for so long.
func TestUnderLoadOnlyTheAnswersOfKilledReplicasAreCut(t *testing.T) {
	j, clients := workertest.New(t), short.Or(12, 300)
	mustRun(t, j, "train", "-f", "job.yaml")
	r := newRig(t, j, 3, 4)
	l := &load{url: r.router("--quiet"), web: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: clients}}, whole: map[completion]int{}, cut: map[string]int{}}
	defer l.web.CloseIdleConnections()
	r.must("models", "add", "tiny", "./model")
	r.must("models", "add", "tiny", "./trained")
	r.must("promote", "tiny@1")
	r.must("deploy", "tiny", "--replicas", "3")
	var want [2]completion
	for version := range want {
		if version == 1 {
			r.must("promote", "tiny@2")
		}
		r.eventually("the version answers", func() bool {
			var err error
			want[version], _, _, err = l.ask(false)
			return err == nil && want[version].version == fmt.Sprint("tiny@", version+1)
		})
	}
	if want[0].text == want[1].text {
		t.Fatal("the versions cannot be told apart")
	}
	workertest.CopyFolder(t, j.Path("trained"), j.Path("copy")) // is loaded under load
	r.must("models", "add", "tiny", "./copy")
	first, second, third := want[0], want[1], completion{"tiny@3", want[1].text}

	ctx, stop := context.WithCancel(t.Context())
	var asking sync.WaitGroup
	defer asking.Wait()
	defer stop()
	for i := range clients {
		asking.Go(func() { l.client(ctx, i%4 != 0) })
	}
	flows := func(c completion, when string) {
		t.Helper()
		before := l.count(c)
		r.eventually("answers flow "+when, func() bool { return l.count(c) >= before+clients || l.failed() })
	}
	duration, _ := time.ParseDuration(os.Getenv("SKEIN_LOAD_TIME"))
	killed, rounds, begin := map[string]bool{}, 0, time.Now()
	for flows(second, "at first"); rounds == 0 || time.Since(begin) < duration; rounds++ {
		r.must("promote", "tiny@1")
		flows(first, "from the version before")
		r.must("promote", "tiny@3")
		flows(third, "from a new version")
		r.must("rollback", "tiny")
		flows(first, "after a rollback")
		r.must("deploy", "tiny", "--at-once", fmt.Sprint(17+rounds%2))
		flows(first, "from new replicas")
		victim, leader := r.settled("tiny").Replicas[0], r.leadingCoordinator()
		killed[fmt.Sprint(victim.Number)] = true
		r.kill(leader, victim.Worker) // so that nobody tells the router
		flows(first, "after the kill")
		r.coordinator(int(leader[1] - '0'))
		r.worker(victim.Worker)
		r.eventually("the replica is replaced", func() bool {
			return !slices.ContainsFunc(r.settled("tiny").Replicas, func(p client.Replica) bool { return p.Number == victim.Number })
		})
		r.must("promote", "tiny@2")
		flows(second, "at last")
	}
	stop()
	asking.Wait()

	cut := 0
	for replica, n := range l.cut {
		if cut += n; !killed[replica] {
			t.Errorf("%d answers of replica %s are cut, which was not killed", n, replica)
		}
	}
	if len(l.faults) > 0 || len(l.whole) != 3 {
		t.Errorf("answers %v, want %v; %d faults: %.2000s\n%s", l.whole, want, len(l.faults), strings.Join(l.faults, "\n"), r.logs())
	}
	t.Logf("%d clients, %d rounds in %.0f s: %d whole answers, %d cut by a kill", clients, rounds, time.Since(begin).Seconds(), l.count(first)+l.count(second)+l.count(third), cut)
}

func TestACanaryThatFailsIsReturnedAndTheServiceSaysWhy(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	workertest.CopyFolder(t, j.Path("model"), j.Path("short"))
	j.Edit(t, "short/config.json", `"max_position_embeddings": 64`, `"max_position_embeddings": 16`)
	certify(t, j, "ca")
	issue(t, j, "ca", "client", "me")
	issue(t, j, "ca", "router", "r1")
	r := &rig{T: t, job: j, processes: map[string]*process{}, addresses: freeAddresses(t, 1), secure: true}
	r.startAll(1)
	url := r.router("--quiet")
	r.must("models", "add", "tiny", "./model")
	r.must("models", "add", "tiny", "./short")
	r.must("promote", "tiny@1")
	r.must("deploy", "tiny")
	for args, says := range map[string]string{
		"tiny@2 --canary 100%": "less than 100%", "tiny@2 --canary 0.1": "such as 10%", "tiny@1 --canary 5%": "in use already", "tiny@9 --canary 5%": "there is no tiny@9",
		"tiny@2 --canary 5% --max-slowdown 0.5": "at least 1", "tiny@2 --max-slowdown 3": "--canary",
	} {
		if status, _, errs := r.run(append([]string{"promote"}, strings.Fields(args)...)...); status == exitOK || !strings.Contains(errs, says) {
			t.Errorf("promote %s: status %d, %q; want %q", args, status, errs, says)
		}
	}
	workertest.CopyFolder(t, j.Path("model"), j.Path("disk/model"))
	r.must("models", "add", "tiny", "./disk/model")
	if err := os.RemoveAll(j.Path("disk")); err != nil { // the command takes it for a disk that only workers have
		t.Fatal(err)
	}
	if status, _, errs := r.run("promote", "tiny@3", "--canary", "5%"); status != exitFailure || !strings.Contains(errs, "the canary is ended") {
		t.Errorf("a canary that cannot be loaded: status %d, %q", status, errs)
	}
	r.must("promote", "tiny@2", "--canary", "10%")
	if out := r.must("deploy", "describe", "tiny") + r.must("rollback", "tiny", "--from", "2"); !strings.Contains(out, "tiny@2, 10% of") || !strings.Contains(out, "tiny@1 stays in use") {
		t.Errorf("a canary, and its end by hand: %s", out)
	}

	r.must("promote", "tiny@2", "--canary", "30%", "--max-slowdown", "0")
	asked := 0
	r.eventually("the canary is returned", func() bool {
		for range 50 {
			asked++
			res, err := http.Post(url+"/v1/completions", "application/json", strings.NewReader(fmt.Sprintf(`{"prompt":"a question too long for the canary, number %d","max_tokens":1}`, asked)))
			if err != nil {
				t.Fatal(err)
			}
			res.Body.Close()
		}
		s := r.service("tiny")
		return s.Name != "" && s.Canary == nil
	})
	if out := r.must("deploy", "describe", "tiny"); !regexp.MustCompile(`returned +the canary tiny@2 is ended, by r1: \d+ of its \d+ answers failed`).MatchString(out) {
		t.Errorf("its events: %s", out)
	}
	r.eventually("it is unloaded", func() bool { return slices.Equal(r.settled("tiny").Replicas[0].Loaded, []string{"tiny@1"}) })
}
