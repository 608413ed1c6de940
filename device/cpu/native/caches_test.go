package native

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestL2IsReadFromTheLeafThatAProcessorHas(t *testing.T) {
	type leaves map[[2]uint32][4]uint32
	cache := func(kind, level, ways, sets uint32) [4]uint32 {
		return [4]uint32{level<<5 | kind, (ways-1)<<22 | 63, sets - 1}
	}
	for name, c := range map[string]struct {
		leaves leaves
		want   int
	}{
		"Intel, whose extended leaf says less": {leaves{{0}: {13}, {4, 0}: cache(1, 1, 8, 64), {4, 1}: cache(2, 1, 8, 64), {4, 2}: cache(3, 2, 16, 1024),
			{leafExtended}: {leafL2 + 2}, {leafL2}: {2: 256 << 16}}, 1 << 20},
		"AMD":                             {leaves{{0}: {13}, {leafExtended}: {leafAMDCaches}, {leafAMDCaches, 0}: cache(1, 1, 8, 64), {leafAMDCaches, 1}: cache(3, 2, 8, 1024)}, 512 << 10},
		"AMD in a guest without topology": {leaves{{0}: {13}, {leafExtended}: {leafL2}, {leafL2}: {2: 512 << 16}}, 512 << 10},
		"leaves beyond the last":          {leaves{{0}: {1}, {4, 0}: cache(3, 2, 8, 64), {leafL2}: {2: 512 << 16}}, 0},
	} {
		if got := l2Bytes(func(leaf, subleaf uint32) [4]uint32 { return c.leaves[[2]uint32{leaf, subleaf}] }); got != c.want {
			t.Errorf("%s: %d bytes, want %d", name, got, c.want)
		}
	}
}

func TestL2IsWhatLinuxSays(t *testing.T) {
	const dir = "/sys/devices/system/cpu/cpu0/cache/index2/"
	size, err := os.ReadFile(dir + "size")
	if _, hybrid := os.Stat("/sys/devices/cpu_atom"); err != nil || hybrid == nil || !Features().AVX2 {
		t.Skip("SKIPPED: no AVX2, no size of L2 in /sys, or cores of two kinds")
	}
	if got := fmt.Sprintf("%dK", L2Bytes()>>10); got != strings.TrimSpace(string(size)) {
		t.Errorf("L2 has %s, and Linux says %s", got, size)
	}
}
