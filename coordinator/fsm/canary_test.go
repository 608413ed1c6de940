package fsm

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-ml/skein/registry"
)

// canaryKinds have files of their own, in testdata/v1-canaries.
var canaryKinds = map[string]bool{"canary": true, "end-canary": true}

// canary is one of the model of modelHistory.
func canary(id string, version int) *StartCanary {
	return &StartCanary{"m", registry.Canary{ID: id, Version: version, Revision: 9, Percent: 10, SlowdownMax: 2}}
}

func TestCanariesOfVersion1AreStillRead(t *testing.T) {
	s := withModels(t)
	for _, d := range []Decision{canary("a", 1), &EndCanary{"m", "a"}} {
		path := filepath.Join("testdata", "v1-canaries", d.Kind()+".bin")
		if raw, _ := (Entry{Reason: "why", Decision: d}).Encode(); *rewrite {
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, raw, 0o644)); err != nil {
				t.Fatal(err)
			}
		}
		raw, _ := os.ReadFile(path)
		e, err := Decode(raw)
		if err != nil || s.Apply(s.Index+1, e).Err != nil {
			t.Fatalf("%s: %v", path, err)
		}
	}
	want := canary("a", 1).Canary
	want.Ended = "why"
	restored, err := Restore(bytes.NewReader(bytesOf(t, s)))
	if err != nil || *restored.Models["m"].Canary != want {
		t.Fatalf("%+v, %v", s.Models["m"].Canary, err)
	}
	if events := restored.Services["s"].Events; len(events) != 3 || events[2].Kind != "returned" || events[2].Text != "why" {
		t.Errorf("events: %+v", events)
	}
}

func TestReplicasHoldACanaryUntilItIsOver(t *testing.T) {
	for want, more := range map[string][]Decision{
		"m@2 m@3 m@1 runs": {canary("a", 1)},
		"m@2 m@3 runs":     {canary("a", 1), canary("b", 3), &EndCanary{"m", "a"}},
		"m@2 m@3 ":         {canary("a", 1), &EndCanary{"m", "a"}, canary("a", 1)},
		"m@1 m@2 ":         {canary("a", 1), promote("p", registry.Promoted, 1, 9)},
		"m@3 m@2 ":         {canary("a", 1), promote("p", registry.Promoted, 3, 9)},
	} {
		s, got := withModels(t, more...), ""
		for _, v := range s.Served(s.Services["s"]) {
			got += v.Name + " "
		}
		if s.Models["m"].RunningCanary() != nil {
			got += "runs"
		}
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	stale, all := canary("b", 3), canary("b", 3)
	stale.Canary.Revision, all.Canary.Percent = 8, 100
	for _, d := range []Decision{canary("b", 2), canary("b", 4), canary("", 3), stale, all, &EndCanary{"other", "a"}, &RemoveVersion{"m", 1}} {
		s := withModels(t, canary("a", 1))
		if r := s.Apply(s.Index+1, Entry{Decision: d}); r.Err == nil || s.Models["m"].RunningCanary().ID != "a" {
			t.Errorf("%+v is taken", d)
		}
	}
}
