package sim

import (
	"strings"
	"testing"

	"github.com/skein-ml/skein/internal/short"
)

func TestAServiceEndsWithItsReplicasAndTheJobWithItsBits(t *testing.T) {
	all := Counts{}
	for seed := range short.Or[uint64](100, 600) {
		r, err := Run(Config{Seed: seed, Services: true})
		if err != nil {
			t.Fatalf("%v; again with: make sim SEED=%d SERVICES=1", err, seed)
		}
		for what, n := range r.Counts {
			all[what] += n
		}
	}
	for _, what := range []string{"replica placed", "replica drains", "replica lost", "fault: clock", "leader lost", "suspended"} {
		if all[what] == 0 {
			t.Errorf("no schedule: %s", what)
		}
	}
}

func TestASeedWithAServiceIsTheSameRunEveryTime(t *testing.T) {
	for seed := range uint64(10) {
		var a, b strings.Builder
		_, _ = Run(Config{Seed: seed, Services: true, Trace: &a})
		_, _ = Run(Config{Seed: seed, Services: true, Trace: &b})
		if a.String() != b.String() {
			t.Fatalf("seed %d gave two different runs", seed)
		}
	}
}
