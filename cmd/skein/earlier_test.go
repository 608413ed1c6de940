package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/device/cpu"
)

// A job keeps the revision of the kernels with which it was begun. Workers offer it, and nobody gets it by the name.
func TestEarlierRevisionsOfKernelsAreOpenedByTheirClassAlone(t *testing.T) {
	t.Setenv(cpu.PathVariable, "") // it narrows what auto offers
	for _, p := range cpu.EarlierPaths() {
		if !p.Available {
			t.Logf("SKIPPED: %s: this machine lacks %s", p.Class, p.Why)
			continue
		}
		for ask, want := range map[string]bool{p.Class: true, p.Name: false} {
			dev, err := openDevice(ask, 1, 0)
			if err != nil {
				t.Fatal(err)
			}
			if got := dev.Info().Class; (got == p.Class) != want {
				t.Errorf("%s opens %s", ask, got)
			}
			if err := dev.Close(); err != nil {
				t.Error(err)
			}
		}
		for _, ask := range []string{"auto", p.Name} {
			if offered, _, err := classes(ask, 0); err != nil || slices.Index(offered, p.Class) <= 0 {
				t.Errorf("a worker with kernels %s offers %q, error %v; %s has to be there, and not first", ask, offered, err, p.Class)
			}
		}
		_, err := openDevice(p.Name+" r0", 1, 0)
		if err == nil || !strings.Contains(err.Error(), "install the version that has it") {
			t.Errorf("a revision that is not in the program: %v", err)
		}
	}
}
