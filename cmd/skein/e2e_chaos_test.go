package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/short"
	"github.com/skein-ml/skein/worker/workertest"
)

// chaosJob is one that takes some seconds, with a checkpoint every few steps.
var chaosJob = []string{"train.steps=120", "checkpoint.every=8 steps", "eval.every=40 steps"}

// TestEveryProcessIsKilledAtAnyMomentAndTheJobEndsOnTheSameBits kills all coordinators
// and workers at once, again and again, each time at another moment, and starts them
// again. Methods and ZeRO stages of the jobs are drawn. SKEIN_CHAOS is how often (make
// chaos), SKEIN_CHAOS_SEED repeats a run.
func TestEveryProcessIsKilledAtAnyMomentAndTheJobEndsOnTheSameBits(t *testing.T) {
	t.Parallel()
	kills, seed := short.Or(1, 2), uint64(time.Now().UnixNano())
	if text := os.Getenv("SKEIN_CHAOS"); text != "" {
		var err error
		if kills, err = strconv.Atoi(text); err != nil || kills < 1 {
			t.Fatalf("SKEIN_CHAOS is %q, want how often to kill", text)
		}
	}
	if text := os.Getenv("SKEIN_CHAOS_SEED"); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("SKEIN_CHAOS_SEED is %q, want a number", text)
		}
	}
	c := &chaos{T: t, kills: kills, rng: rand.New(rand.NewPCG(seed, 0)), whole: map[*drawn]time.Duration{}}
	c.dealer = newDealer(c.rng, slices.Concat(withOptimizers(c.rng), onRewards, [][]string{stopsEarly})...)
	began := time.Now()
	say("seed %d; %d times all of three coordinators and four workers", seed, kills)
	say("%4s  %4s  %8s  %-10s  %5s  %s", "kill", "job", "moment", "phase", "step", "back after")
	for c.done < kills {
		c.jobs++
		c.life()
	}
	if t.Failed() {
		return
	}
	say("chaos ok: %d kills of every process in %d jobs, all ended on the weights of one process (%d s)", kills, c.jobs, int(time.Since(began).Seconds()))
}

type chaos struct {
	*testing.T
	rng         *rand.Rand
	kills, done int
	jobs        int
	dealer      *dealer
	whole       map[*drawn]time.Duration // of an undisturbed job
}

// measure runs a job undisturbed, to know how long that takes.
func (c *chaos) measure(d *drawn, settings []string) {
	r := newRig(c.T, clusterJob(c.T), 3, 4)
	began := time.Now()
	if got := r.wait(r.submit(settings...)); got != d.hash {
		c.Errorf("undisturbed it ends on %s, in one process on %s", got, d.hash)
	}
	c.whole[d] = time.Since(began)
	r.kill(r.everybody()...)
}

// killsPerJob is how often one job is struck before it may end.
const killsPerJob = 5

// life is one job, from a new cluster to its end.
func (c *chaos) life() {
	j := clusterJob(c.T)
	d, zero := c.dealer.deal(c.T, j, chaosJob)
	at, files := outside.take(c.T, j)
	settings := append(d.settings(chaosJob, fmt.Sprint("cluster.zero=", zero)), files...)
	if c.whole[d] == 0 {
		c.measure(d, append(settings, "output.export="+at+"/undisturbed"))
	}
	settings = append(settings, "output.export="+at+"/trained")
	say("       job %d: %s, ZeRO stage %d", c.jobs, d, zero)
	r := newRig(c.T, j, 3, 4)
	began := time.Now()
	var id string
	for strikes := 0; strikes < killsPerJob && c.done < c.kills; strikes++ {
		if id == "" {
			id = r.submit(settings...) // acknowledged: from here on it must not be lost
			began = time.Now()
		}
		span := c.whole[d]
		if strikes > 0 {
			span /= 2 // some of the job is behind it
		}
		time.Sleep(time.Duration(c.rng.Int64N(int64(span))))
		before, store := c.look(r, id), outside.worries(c.rng)
		if before.Phase == "done" {
			c.whole[d] = max(c.whole[d]*9/10, time.Second) // too late to count; the machine has become faster
			break
		}
		c.whole[d] += c.whole[d] / 50
		r.kill(r.everybody()...)
		c.done++
		struck := time.Now()
		for i := range r.addresses {
			r.coordinator(i + 1)
		}
		for i := range 4 {
			r.worker(fmt.Sprint("w", i+1))
		}
		c.back(r, id)
		say("%4d  %4d  %7.2fs  %-10s  %5d  %.1f s%s", c.done, c.jobs, time.Since(began).Seconds(), before.Phase, before.Step, time.Since(struck).Seconds(), store)
	}
	if got := r.wait(id); got != d.hash {
		c.Errorf("job %d ends on %s, in one process on %s", c.jobs, got, d.hash)
	}
	outside.fetch(c.T, j, at, "trained")
	if diff := cmp.Diff(d.export, resultFiles(c.T, j.Path("trained"))); diff != "" {
		c.Errorf("job %d exports other files:\n%s", c.jobs, diff)
	}
	noTemporary(c.T, workertest.Job{Dir: j.Path("trained")})
	r.kill(r.everybody()...)
}

// look is the present state of a job, as far as a coordinator answers.
func (c *chaos) look(r *rig, id string) client.Job {
	ctx, cancel := context.WithTimeout(c.Context(), time.Second)
	defer cancel()
	api := r.client()
	defer api.Close()
	got, err := api.Get(ctx, id)
	if err != nil {
		return client.Job{Phase: "unknown"}
	}
	return client.View(got.GetJob())
}

// back waits until the job goes on: it takes steps, or is over.
func (c *chaos) back(r *rig, id string) {
	c.Helper()
	api := r.client()
	defer api.Close()
	for w := (waits{}); ; time.Sleep(20 * time.Millisecond) {
		got, err := api.Get(c.Context(), id)
		if err != nil && strings.Contains(err.Error(), "there is no job") {
			c.Fatalf("job %s was acknowledged and is lost: %v\n%s", id, err, r.logs())
		}
		if j := got.GetJob(); err == nil && (client.Over(j.GetPhase()) || j.GetProgress() != nil && j.GetProgress().GetGeneration() == j.GetGeneration()) {
			return
		}
		if w.over() {
			c.Fatalf("job %s does not go on: %v, %v\n%s", id, got.GetJob(), err, r.logs())
		}
	}
}
