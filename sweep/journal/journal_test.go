package journal

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/sweep"
)

func open(t *testing.T, dir string, settings ...string) (*Journal, error) {
	t.Helper()
	text := "name: a\nmodel: {base: m}\ndata: {train: t, validation: 5%}\nmethod: lora\ntrain: {steps: 9}\nsweep: {keys: {adapter.rank: [4, 8]}}"
	job, err := jobspec.Read("job.yaml", strings.NewReader(text), settings...)
	if err != nil {
		t.Fatal(err)
	}
	j, err := Open(vfs.OS, job.In(dir))
	if err == nil {
		t.Cleanup(j.Close)
	}
	return j, err
}

func TestASweepFindsItsOwnFolderAndRefusesADamagedOne(t *testing.T) {
	dir := t.TempDir()
	j, err := open(t, dir)
	if err != nil {
		t.Fatal(err)
	}
	j.Inputs, j.State.Trials = Inputs{1, "<hash>"}, []sweep.Trial{{Values: []string{"4"}, Scores: []sweep.Score{{Loss: 1. / 3}}}}
	if err := j.Save(); err != nil {
		t.Fatal(err)
	}
	if _, err := open(t, dir); err == nil || !strings.Contains(err.Error(), "another run sweeps") {
		t.Errorf("a second run: %v", err)
	}
	j.Close()
	if same, err := open(t, dir, "resources.threads=3", "output.export=./b"); err != nil || !reflect.DeepEqual(same.State, j.State) {
		t.Errorf("with other resources: %+v, %v", same, err)
	}
	if other, err := open(t, dir, "train.steps=10"); err != nil || other.Dir != j.Dir+"-2" || len(other.State.Trials) != 0 {
		t.Errorf("with other steps: %+v, %v", other, err)
	}
	path := filepath.Join(j.Dir, FileName)
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		string(whole[:len(whole)/2]): "is damaged", strings.Replace(string(whole), "0.333", "0.334", 1): "is damaged",
		strings.Replace(string(whole), `"version":1`, `"version":2`, 1): "has version 2",
	} {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		if _, err := open(t, dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestVersion1IsStillRead(t *testing.T) {
	j, err := Read(vfs.OS, "testdata/v1")
	if err != nil {
		t.Fatal(err)
	}
	if r := sweep.NewReport("v1", j.Spec, j.State); r.Phase != sweep.Done || r.Trials[0].Within == nil || !strings.Contains(r.Winner.JobFile, "learningRate") {
		t.Error(r.Text())
	}
}
