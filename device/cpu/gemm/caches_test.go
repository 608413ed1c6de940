package gemm

import (
	"math/rand/v2"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

func TestCachesChangeBlocksAndNeitherBitsNorWorkspace(t *testing.T) {
	const both = device.FormForward | device.FormDX
	for _, path := range testPaths(t) {
		if path != "avx2" && path != "avx512" {
			continue
		}
		for _, dt := range types {
			// The sequence of 800 rows has a second block that fits at once where the first does not.
			for _, s := range []shape{{270, 40, 1300}, {800, 270, 40}, {170, 800, 300}} {
				r := rand.New(rand.NewPCG(11, uint64(s.m)))
				x, dy, src := newMat(t, dt, s.m, s.k, normals(r)), newMat(t, dt, s.m, s.n, normals(r)), newMat(t, dt, s.n, s.k, normals(r))
				var want [3]mat
				var need int64
				cuts := map[cut]bool{}
				for i, l2 := range []int{64 << 20, 1280 << 10, 1 << 20, 512 << 10, 256 << 10, 0} {
					h := newHost(t, path, 2)
					h.g.f32, h.g.bf16 = withCache(h.g.f32, l2), withCache(h.g.bf16, l2)
					w := h.weight(src, [...]device.Forms{both, both | device.FormRows | device.FormFrugal}[i%2])
					got := [3]mat{newMat(t, dt, s.m, s.n, zeros), newMat(t, dt, s.m, s.k, zeros), newMat(t, device.F32, s.n, s.k, zeros)}
					h.linear(got[0], x, w, kernel.Matrix{}, kernel.Matrix{})
					cuts[h.g.task.cut] = true
					h.linearDX(got[1], dy, w, kernel.Matrix{})
					h.linearDW(got[2], dy, x, s.m)
					n := h.g.Need(device.OpLinear, device.Shape{Rows: s.m, Seq: s.m, In: s.k, Out: s.n, DT: dt}, 2)
					if i == 0 {
						want, need = got, n
					}
					if n != need {
						t.Errorf("%s %v %v: a workspace of %d bytes with L2 of %d, and of %d with the largest", path, dt, s, n, l2, need)
					}
					for j, name := range []string{"y", "dx", "dw"} {
						if err := got[j].equalBits(want[j]); err != nil {
							t.Errorf("%s %v %v, L2 of %d bytes: %s%v", path, dt, s, l2, name, err)
						}
					}
				}
				if len(cuts) < 4 {
					t.Errorf("%s %v %v: %d kinds of blocks for five sizes of L2", path, dt, s, len(cuts))
				}
			}
		}
	}
}

func TestTheLeftOperandOfAPieceFitsIntoL2(t *testing.T) {
	for _, l2 := range []int{256 << 10, 512 << 10, 1 << 20, 1280 << 10, 2 << 20} {
		for _, s := range []shape{{512, 3072, 576}, {512, 576, 49152}, {49152, 576, 512}, {1, 4096, 14336}, {128, 576, 1536}} {
			c := newCut(vector{l2: l2}, s.m, s.n, s.k, 2)
			if _, terms, _ := c.g.chunk(s.k); 4*terms*c.groupRows > l2*5/8 {
				t.Errorf("%v: %d rows of %d terms are packed for an L2 of %d bytes", s, c.groupRows, terms, l2)
			}
		}
	}
}
