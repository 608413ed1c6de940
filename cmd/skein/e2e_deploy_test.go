package main

import (
	"crypto/tls"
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

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/pki"
	"github.com/skein-ml/skein/internal/short"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/worker/workertest"
)

// service is a service as it is now; zero if no leader says.
func (r *rig) service(name string) (s client.Service) {
	_, out, _ := r.run("deploy", "describe", name, "-o", "json")
	_ = json.Unmarshal([]byte(out), &s)
	return s
}

// settled waits until a service has all its replicas, and none on the given workers.
func (r *rig) settled(name string, without ...string) (s client.Service) {
	r.Helper()
	r.eventually(name+" has its replicas", func() bool {
		s = r.service(name)
		return s.Name != "" && s.Ready == s.Wanted && len(s.Replicas) == s.Wanted &&
			!slices.ContainsFunc(s.Replicas, func(p client.Replica) bool { return p.Outdated || slices.Contains(without, p.Worker) })
	})
	return s
}

// endpoints follows the cluster as a router does. The function returns the ready replicas of each table so far.
func (r *rig) endpoints() func() []int {
	var mu sync.Mutex
	var ready []int
	var watcher sync.WaitGroup
	c := r.client()
	watcher.Go(func() {
		_ = c.WatchEndpoints(r.Context(), func(services []*skeinv1.Service) { // until the test ends
			n := 0
			for _, s := range services {
				n += s.Ready()
			}
			mu.Lock()
			defer mu.Unlock()
			ready = append(ready, n)
		})
	})
	r.Cleanup(watcher.Wait)
	return func() []int {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(ready)
	}
}

// askReplica returns the greedy completion of a replica.
func askReplica(t *testing.T, secure *tls.Config, url, model string) (string, error) {
	q, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, url+"/v1/completions", strings.NewReader(`{"model":"`+model+`","prompt":"a","max_tokens":4,"temperature":0}`))
	q.Header.Set("Content-Type", "application/json")
	res, err := (&http.Transport{TLSClientConfig: secure, DisableKeepAlives: true}).RoundTrip(q)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if res.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%d %s", res.StatusCode, text)
	}
	return regexp.MustCompile(`"choices":.*?"finish_reason"`).FindString(string(text)), err
}

func TestReplicasOutliveWorkersAndCoordinators(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	r := newRig(t, j, 1, 3)
	r.must("deploy", "tiny=./model", "--replicas", "2")
	s := r.settled("tiny")
	want, err := askReplica(t, nil, s.Replicas[0].URL, "tiny")
	allAnswer := func(when string) {
		t.Helper()
		for _, p := range s.Replicas {
			if got, failed := askReplica(t, nil, p.URL, "tiny"); err != nil || failed != nil || got != want || got == "" {
				t.Fatalf("%s replica %d answers %q, want %q: %v, %v\n%s", when, p.Number, got, want, err, failed, r.logs())
			}
		}
	}
	allAnswer("at first")

	tables := r.endpoints()
	r.eventually("a router has a table", func() bool { return len(tables()) > 0 })
	r.kill("c1")
	before := len(tables())
	allAnswer("without a coordinator")
	r.coordinator(1)
	if again := r.settled("tiny"); again.Replicas[0].URL != s.Replicas[0].URL || again.Replicas[1].URL != s.Replicas[1].URL {
		t.Errorf("a new leader has replaced %v by %v", s.Replicas, again.Replicas)
	}
	r.eventually("the next leader sends a table", func() bool { return len(tables()) > before })
	if ready := tables(); slices.Min(ready) != 2 {
		t.Errorf("across two leaders a router saw %v ready replicas", ready)
	}

	lost := s.Replicas[0].Worker
	r.kill(lost)
	s = r.settled("tiny", lost)
	allAnswer("after a loss")

	r.worker(lost)
	r.joined(3)
	leaves := r.processes[s.Replicas[0].Worker]
	if err := leaves.cmd.Process.Signal(syscall.SIGTERM); err != nil || leaves.wait(t) != exitOK {
		t.Fatalf("a worker that is asked to leave: %v\n%s", err, r.logs())
	}
	if s = r.service("tiny"); s.Ready != 2 {
		t.Errorf("the worker has left before its replica was replaced: %+v", s)
	}

	if out := r.must("deploy", "tiny=./model", "--context-length", "32"); !strings.Contains(out, "2 of 2 ready") {
		t.Errorf("other settings: %s", out)
	}
	s = r.settled("tiny")
	allAnswer("with other settings")
	if out := r.must("deploy", "list") + r.must("deploy", "describe", "tiny"); !strings.Contains(out, "2/2") || !strings.Contains(out, "is lost with "+lost) {
		t.Errorf("list and history: %s", out)
	}
	r.must("deploy", "scale", "tiny", "--replicas", "1")
	if out := r.must("deploy", "remove", "tiny") + r.must("deploy", "list"); !strings.Contains(out, "tiny  removed\nno services") {
		t.Errorf("after its removal: %s", out)
	}
}

func TestAServiceTakesAWorkerFromAJobWhichEndsOnTheSameBits(t *testing.T) {
	short.Skip(t)
	t.Parallel()
	j := clusterJob(t)
	settings := []string{"train.steps=400", "checkpoint.every=100 steps", "eval.every=1000 steps"}
	want, _ := alone(t, j, settings...)
	r := newRig(t, j, 1, 2)
	id := r.submit(append(settings, "cluster.workers.min=2")...)
	r.eventually("the job runs", func() bool { return r.describe(id).Phase == "running" })
	r.must("deploy", "own=./model")
	if got := r.describe(id); got.Phase != "queued" {
		t.Errorf("beside a replica that has one of two workers the job is %s", got.Phase)
	}
	r.must("deploy", "own=./model", "--shared", "--replicas", "2")
	if got := r.wait(id); got != want {
		t.Errorf("it ends on %s, in one process on %s", got, want)
	}
	r.settled("own")
}

func TestReplicasAnswerRoutersAloneAndSayThatTheirBaseIsGone(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	certify(t, j, "ca")
	issue(t, j, "ca", "client", "me")
	issue(t, j, "ca", "router", "r1")
	workertest.WriteAdapter(t, j.Path("lora"), j.Path("model"), nil)
	r := &rig{T: t, job: j, processes: map[string]*process{}, addresses: freeAddresses(t, 1), secure: true}
	r.startAll(1)
	if err := os.Rename(j.Path("model"), j.Path("moved")); err != nil {
		t.Fatal(err)
	}
	for args, says := range map[string]string{
		"./lora": j.Path("model"), "nothing": "nothing=PATH", "a=./lora --replicas -1": "give 0 to 1000", "a/b=./lora": "names of 1 to 64",
		"a=./lora --at-once 999": "--at-once", "scale nothing --replicas 1": "there is no service", "b=./moved --wait 1ms": "not ready",
	} {
		status, _, errs := r.run(append([]string{"deploy"}, strings.Fields(args)...)...)
		if status == exitOK || !strings.Contains(errs, says) {
			t.Errorf("deploy %s: status %d, %q; want %q", args, status, errs, says)
		}
		if strings.HasPrefix(args, "b=") {
			r.must("deploy", "remove", "b")
		}
	}
	r.must("deploy", "./lora", "--base", "./moved")
	url := r.settled("lora").Replicas[0].URL
	for name, admitted := range map[string]bool{"r1": true, "me": false, "w2": false, "c1": false} {
		files, err := pki.Load(j.Path("certs/" + name))
		if err != nil {
			t.Fatal(err)
		}
		secure := files.Expect(pki.Worker)
		if _, err := askReplica(t, secure, url, "lora"); (err == nil) != admitted {
			t.Errorf("%s: %v", files.Identity, err)
		}
		secure.Certificates, secure.GetClientCertificate = nil, nil
		if _, err := askReplica(t, secure, url, "lora"); err == nil {
			t.Error("it answers without a certificate")
		}
	}
	if _, err := askReplica(t, nil, strings.Replace(url, "https", "http", 1), "lora"); err == nil {
		t.Error("it answers in plain text")
	}
}

func TestFineTuningJobsOfTheAPIAreJobsOfTheCluster(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	r := newRig(t, j, 1, 1)
	flags := []string{"--train", "--train-coordinator", r.addresses[0], "--threads", "1", "--quiet"}
	p, at := serveTiny(t, j, flags...)
	id := regexp.MustCompile(`(file|ftjob)-[0-9a-f]+`)
	file := id.FindString(fetchText(t, at+"/v1/files", "multipart/form-data; boundary=b", "--b\r\nContent-Disposition: form-data; name=purpose\r\n\r\nfine-tune\r\n--b\r\n"+
		"Content-Disposition: form-data; name=file; filename=a\r\n\r\n"+workertest.Rows(1, 20)+"\r\n--b--\r\n"))
	create := func(suffix string) string {
		return id.FindString(fetchText(t, at+"/v1/fine_tuning/jobs", "application/json", fmt.Sprintf(`{"model":"tiny","training_file":%q,"suffix":%q,"hyperparameters":{"n_epochs":2}}`, file, suffix)))
	}
	shows := func(job, word string) {
		t.Helper()
		r.eventually(job+" is "+word+" in the cluster", func() bool {
			_, out, _ := r.run("describe", job, "-o", "json")
			return strings.Contains(out, word)
		})
	}
	r.kill("w1") // so that both wait
	kept, dropped := create("s"), create("t")
	shows(kept, `"preparing"`)
	shows(dropped, `"preparing"`)
	fetchText(t, at+"/v1/fine_tuning/jobs/"+dropped+"/pause", "application/json", "{}")
	shows(dropped, `"pausing"`)
	fetchText(t, at+"/v1/fine_tuning/jobs/"+dropped+"/cancel", "application/json", "{}")
	shows(dropped, `"canceled"`)
	if err := p.cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	p.wait(t)
	_, at = serveTiny(t, j, flags...)
	r.worker("w1")
	var events string
	r.eventually("the job ends", func() bool {
		events = fetchText(t, at+"/v1/fine_tuning/jobs/"+kept+"/events?limit=1000", "", "")
		return strings.Contains(events, "successfully completed") || strings.Contains(events, "has failed")
	})
	if strings.Count(events, `"type":"metrics"`) != 40 || !strings.Contains(events, "Checkpoint created at step 20") || strings.Count(r.must("jobs", "-o", "json"), `"id":"`+kept) != 1 {
		t.Errorf("not one job, one event for each of 40 steps and a checkpoint: %s", events)
	}
	fetchText(t, at+"/v1/completions", "application/json", fmt.Sprintf(`{"model":"ft:tiny:skein:s:%s","prompt":"a"}`, kept[len(kept)-8:]))
}
