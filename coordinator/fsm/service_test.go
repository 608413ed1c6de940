package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// serviceKinds have files of their own, in testdata/v1-services.
var serviceKinds = map[string]bool{"deploy": true, "scale-service": true, "undeploy": true, "place": true, "retire": true, "release": true}

// serviceHistory ends with service a on w1, and with b, which is removed, draining on w2.
func serviceHistory() []Decision {
	return []Decision{
		register("w1"), register("w2"), register("w3"),
		&Deploy{Name: "a", Type: "model", Replicas: 2, Priority: 10, Class: "generic", Memory: 1, Settings: []byte(`{"path":"/m"}`)},
		&Deploy{Name: "b", Type: "model", Model: "b", Replicas: 1, Shared: true},
		&PlaceReplica{"a", 4, 1, "w1", "w1-1"}, &PlaceReplica{"a", 4, 2, "w2", "w2-1"}, &ScaleService{"a", 1}, &RetireReplica{"a", 2}, &ReleaseReplica{"a", 2},
		&PlaceReplica{"b", 5, 3, "w2", "w2-1"}, &Undeploy{"b"},
	}
}

func withServices(t *testing.T, more ...Decision) *State {
	t.Helper()
	s := New()
	for _, d := range append(serviceHistory(), more...) {
		if r := s.Apply(s.Index+1, Entry{Reason: d.Kind(), Decision: d}); r.Err != nil {
			t.Fatalf("%+v: %v", d, r.Err)
		}
	}
	return s
}

func TestServicesOfVersion1AreStillRead(t *testing.T) {
	file := func(name string, write []byte) []byte {
		path := filepath.Join("testdata", "v1-services", name)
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
	for i, d := range serviceHistory() {
		raw, _ := Entry{Reason: d.Kind(), Decision: d}.Encode()
		e, err := Decode(file(fmt.Sprintf("entry-%02d.bin", i+1), raw))
		if err != nil {
			t.Fatal(err)
		}
		s.Apply(uint64(i+1), e)
	}
	restored, err := Restore(bytes.NewReader(file("snapshot.bin", bytesOf(t, s))))
	if want := bytesOf(t, withServices(t)); err != nil || !bytes.Equal(bytesOf(t, restored), want) || !bytes.Equal(bytesOf(t, s), want) {
		t.Errorf("entries and snapshot give another state than they did: %v", err)
	}
}

func TestWhatDoesNotFitChangesNoService(t *testing.T) {
	job := New().newID("pronounce", "job")
	for what, c := range map[string]struct {
		d    Decision
		want error
	}{
		"the same deployment again":        {&withServices(t).Services["a"].Deploy, nil},
		"the same removal again":           {&Undeploy{"b"}, nil},
		"another kind":                     {&Deploy{Name: "a", Type: "other"}, ErrConflict},
		"too many replicas":                {&ScaleService{"a", ReplicasMax + 1}, ErrConflict},
		"scaling what is removed":          {&ScaleService{"b", 1}, ErrConflict},
		"a number that was used":           {&PlaceReplica{"a", 4, 3, "w2", "w2-1"}, ErrFenced},
		"earlier settings":                 {&PlaceReplica{"a", 3, 4, "w2", "w2-1"}, ErrFenced},
		"another process":                  {&PlaceReplica{"a", 4, 4, "w2", "w2-0"}, ErrFenced},
		"two on a worker":                  {&PlaceReplica{"a", 4, 4, "w1", "w1-1"}, ErrConflict},
		"a worker of a job":                {&PlaceReplica{"a", 4, 4, "w3", "w3-1"}, ErrConflict},
		"a replica of what is removed":     {&PlaceReplica{"b", 5, 4, "w3", "w3-1"}, ErrConflict},
		"releasing a replica that answers": {&ReleaseReplica{"a", 1}, ErrConflict},
		"a job on a replica's worker":      {prepare(job, 2, "w1"), ErrConflict},
	} {
		s := withServices(t, submit("job"), prepare(job, 1, "w3"))
		before := s.Clone()
		before.Index++
		if r := s.Apply(before.Index, Entry{Decision: c.d}); !errors.Is(r.Err, c.want) || !bytes.Equal(bytesOf(t, s), bytesOf(t, before)) {
			t.Errorf("%s: %v, want %v and no change", what, r.Err, c.want)
		}
	}
}

func TestARemovedServiceGoesWithItsLastReplica(t *testing.T) {
	if s := withServices(t, &ReleaseReplica{"b", 3}); s.Services["b"] != nil || s.BusyWith("w1") != "service a" || s.BusyWith("w2") != "" {
		t.Errorf("%+v, busy are %v", s.Services, s.Busy())
	}
}

func TestARestoredClusterHasItsServicesAndReusesNoReplicaNumber(t *testing.T) {
	s := withServices(t).Restored(1)
	if a := s.Services["a"]; len(s.Services) != 1 || a.Replicas != 1 || len(a.Placed) != 0 || s.LastReplica <= restoreGap {
		t.Errorf("%+v, last replica %d", s.Services, s.LastReplica)
	}
}
