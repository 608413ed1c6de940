//go:build cuda

package cuda

import (
	"testing"

	"github.com/skein-ml/skein/device"
)

// GPUs 8.6, 8.9 and 12.x give a block no more. The kernels of attention have no other shared memory.
func TestAttentionFitsIn99KBOfSharedMemory(t *testing.T) {
	for _, dt := range []device.DType{device.F32, device.BF16} {
		for dim := 1; dim <= device.HeadDimMax; dim++ {
			if got := attendOf(dt, dim).shared(2); got > 99<<10 {
				t.Fatalf("heads of %d in %v need %d bytes", dim, dt, got)
			}
		}
	}
}
