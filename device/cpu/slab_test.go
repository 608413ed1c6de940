package cpu

import (
	"bytes"
	"testing"

	"github.com/skein-ml/skein/device"
)

func TestPartsOfSlabsAreZeroAndApartAndFreedOneByOne(t *testing.T) {
	d, err := New(Options{Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	const size = slabPartMax - 100
	for range 2 { // the second time after the last slab was freed
		var parts []*allocation
		for i := range slabBytes/size + 2 {
			a, err := d.allocate(size, device.KindWeights, true)
			if err != nil || a.slab == nil || bytes.Count(a.mem.used, []byte{0}) != size {
				t.Fatalf("part %d is not zero, or of no slab: %v", i, err)
			}
			copy(a.mem.used, bytes.Repeat([]byte{byte(i + 1)}, size))
			parts = append(parts, a)
		}
		for i, a := range parts {
			if bytes.Count(a.mem.used, []byte{byte(i + 1)}) != size {
				t.Errorf("part %d has changed", i)
			}
			d.release(a)
		}
		if n := d.Info().Allocated[device.KindWeights]; n != 0 || parts[0].slab == d.slab || parts[0].slab.parts != 0 {
			t.Errorf("%d bytes are left, and %d parts of the first slab", n, parts[0].slab.parts)
		}
	}
}
