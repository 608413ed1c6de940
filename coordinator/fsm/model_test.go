package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-ml/skein/registry"
)

// modelKinds have files of their own, in testdata/v1-models.
var modelKinds = map[string]bool{"add-version": true, "evaluate": true, "promote": true, "remove-version": true}

func addVersion(path string) *AddVersion {
	return &AddVersion{"m", registry.Version{Request: path, Path: path, Hash: path, Files: []registry.File{{Name: "f", Bytes: 1, SHA256: "00"}},
		Training: &registry.Training{Job: "j", Step: 3, Spec: "{}"}}}
}

func promote(request, kind string, to int, revision uint64) *Promote {
	return &Promote{Model: "m", Revision: revision, Change: registry.Change{Request: request, Kind: kind, To: to, By: "u", Why: "w"}}
}

// modelHistory ends at revision 9 with version 2 in use, 3 rolled back, 4 removed, and a service.
func modelHistory() []Decision {
	return []Decision{
		addVersion("/a"), addVersion("/b"), addVersion("/c"), addVersion("/d"), &Evaluate{"m", 1, registry.NewEvaluation("exact", "d", "q", []float64{0, 100})},
		promote("p1", registry.Promoted, 1, 0), promote("p2", registry.Promoted, 2, 6), promote("p3", registry.Promoted, 3, 7), promote("r", registry.RolledBack, 2, 8),
		&RemoveVersion{"m", 4}, &Deploy{Name: "s", Type: "model", Model: "m"},
	}
}

func withModels(t *testing.T, more ...Decision) *State {
	t.Helper()
	s := New()
	for _, d := range append(modelHistory(), more...) {
		if r := s.Apply(s.Index+1, Entry{Decision: d}); r.Err != nil {
			t.Fatalf("%+v: %v", d, r.Err)
		}
	}
	return s
}

func TestModelsOfVersion1AreStillRead(t *testing.T) {
	file := func(name string, write []byte) []byte {
		path := filepath.Join("testdata", "v1-models", name)
		if *rewrite {
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, write, 0o644)); err != nil {
				t.Fatal(err)
			}
		}
		raw, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return raw
	}
	s := New()
	for i, d := range modelHistory() {
		raw, _ := Entry{Decision: d}.Encode()
		e, err := Decode(file(fmt.Sprintf("entry-%02d.bin", i+1), raw))
		if err != nil {
			t.Fatal(err)
		}
		if r := s.Apply(uint64(i+1), e); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	restored, err := Restore(bytes.NewReader(file("snapshot.bin", bytesOf(t, s))))
	if err != nil || !bytes.Equal(bytesOf(t, restored), bytesOf(t, s)) {
		t.Errorf("entries and snapshot give other states: %v", err)
	}
}

func TestWhatDoesNotFitChangesNoModel(t *testing.T) {
	markup, escape, folder := addVersion("/e"), addVersion("/e"), addVersion("/a")
	markup.Model, escape.Version.Note, folder.Version.Request = "<b>m</b>", "\x1b[2J", "another"
	for what, c := range map[string]struct {
		d    Decision
		want error
	}{
		"the same version again":           {addVersion("/a"), nil},
		"the same rollback again":          {promote("r", registry.RolledBack, 2, 8), nil},
		"a promotion during that rollback": {promote("p4", registry.Promoted, 1, 8), ErrConflict},
		"a second rollback during it":      {promote("r2", registry.RolledBack, 1, 8), ErrConflict},
		"a rollback forwards":              {promote("r2", registry.RolledBack, 3, 9), ErrConflict},
		"a removed version":                {promote("p4", registry.Promoted, 4, 9), ErrUnknown},
		"a name with markup":               {markup, ErrConflict},
		"a note that steers the terminal":  {escape, ErrConflict},
		"a folder twice":                   {folder, ErrConflict},
		"removing what is in use":          {&RemoveVersion{"m", 2}, ErrConflict},
		"removing what replicas hold":      {&RemoveVersion{"m", 3}, ErrConflict},
		"an evaluation without scores":     {&Evaluate{"m", 1, registry.Evaluation{Metric: "exact", Questions: "q", Asked: 2}}, ErrConflict},
	} {
		s := withModels(t)
		before := s.Clone()
		before.Index++
		if r := s.Apply(before.Index, Entry{Decision: c.d}); !errors.Is(r.Err, c.want) || !bytes.Equal(bytesOf(t, s), bytesOf(t, before)) {
			t.Errorf("%s: %v, want %v and no change", what, r.Err, c.want)
		}
	}
}

func TestReplicasKeepTheVersionThatWasInUseAndRollbacksGoFurtherBack(t *testing.T) {
	unload := promote("r2", registry.RolledBack, 1, 9)
	unload.Unload = true
	for want, s := range map[string]*State{
		"[{m@2 /b } {m@3 /c }]": withModels(t).Restored(1),
		"[{m@1 /a } {m@2 /b }]": withModels(t, promote("r2", registry.RolledBack, 1, 9)),
		"[{m@1 /a }]":           withModels(t, unload),
		"[{m@5 /e } {m@2 /b }]": withModels(t, addVersion("/e"), promote("p5", registry.Promoted, 5, 9)),
	} {
		if got := fmt.Sprint(s.Served(s.Services["s"])); got != want {
			t.Errorf("replicas hold %s, want %s", got, want)
		}
	}
}

func TestAChangeOfAModelLeavesClonesAlone(t *testing.T) {
	s := withModels(t)
	clone := s.Clone()
	before := bytesOf(t, clone)
	for _, d := range []Decision{&Evaluate{"m", 1, registry.NewEvaluation("exact", "d", "q", []float64{0, 0})}, promote("p", registry.Promoted, 1, 9), &RemoveVersion{"m", 3}} {
		if r := s.Apply(s.Index+1, Entry{Decision: d}); r.Err != nil || !bytes.Equal(bytesOf(t, clone), before) {
			t.Errorf("%s has changed a clone, or failed: %v", d.Kind(), r.Err)
		}
	}
}
