package native

import (
	"sync"
	"unsafe"
)

// L2Bytes is the size of a core's second cache, as the processor names it; 0 if it does not, or has no AVX2.
var L2Bytes = sync.OnceValue(func() int {
	if !Features().AVX2 {
		return 0
	}
	return l2Bytes(func(leaf, subleaf uint32) (r [4]uint32) {
		Identify(&IdentifyArgs{Out: unsafe.Pointer(&r), Leaf: int64(leaf), Subleaf: int64(subleaf)})
		return r
	})
})

// Leaves of CPUID. The two that list caches have one format.
const (
	leafIntelCaches = 4
	leafExtended    = 0x80000000
	leafL2          = 0x80000006 // says 256 KB on some of Intel's processors that have more, so it comes last
	leafAMDCaches   = 0x8000001d
)

func l2Bytes(cpuid func(leaf, subleaf uint32) [4]uint32) int {
	has := func(leaf uint32) bool { return cpuid(leaf&leafExtended, 0)[0] >= leaf }
	for _, leaf := range []uint32{leafIntelCaches, leafAMDCaches} {
		for i := uint32(0); i < 8 && has(leaf); i++ {
			r := cpuid(leaf, i)
			kind, level := r[0]&31, r[0]>>5&7
			if kind == 0 { // the end of the list
				break
			}
			if level == 2 {
				ways, partitions, line, sets := r[1]>>22+1, r[1]>>12&1023+1, r[1]&4095+1, r[2]+1
				return int(ways) * int(partitions) * int(line) * int(sets)
			}
		}
	}
	if has(leafL2) {
		return int(cpuid(leafL2, 0)[2]>>16) << 10
	}
	return 0
}
