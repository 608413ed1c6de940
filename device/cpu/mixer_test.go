package cpu_test

import (
	"testing"

	"github.com/skein-ml/skein/device/devicetest"
)

// All native paths compute mixers with the same operations in fp32.
func TestMixersKeepTheirBits(t *testing.T) {
	for _, p := range allClasses() {
		t.Run(p.Class, func(t *testing.T) {
			if !p.Available {
				t.Skipf("SKIPPED: this machine lacks %s", p.Why)
			}
			d := opener(t, p.Class, 2)()
			defer d.Close()
			want := "c7ca34ad3e1f97dd43533596"
			if p.Name == "generic" {
				want = "28237e2ccdde5e0c6e35d757"
			}
			if got := devicetest.MixerDigest(t, d); got != want {
				t.Errorf("class %q has digest %s for mixers, want %s", p.Class, got, want)
			}
		})
	}
}
