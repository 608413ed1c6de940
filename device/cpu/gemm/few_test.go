package gemm

import (
	"math/rand/v2"
	"testing"

	"github.com/skein-ml/skein/device"
)

// The weights have a last panel that is not full, a shorter last slice, several chunks, and lanes with unequal pieces.
func TestFewRowsHaveTheBitsOfMany(t *testing.T) {
	for _, path := range testPaths(t) {
		if high(path) || quick() {
			continue
		}
		for _, s := range []shape{{40, 32, 16}, {40, 600, 32}, {40, 100, 560}, {40, 170, 1568}, {40, 70, 3296}} {
			r := rand.New(rand.NewPCG(11, uint64(s.k)))
			x, src := newMat(t, device.BF16, s.m, s.k, normals(r)), newMat(t, device.BF16, s.n, s.k, normals(r))
			bias, add := newMat(t, device.BF16, 1, s.n, normals(r)), newMat(t, device.F32, s.m, s.n, normals(r))
			h := newHost(t, path, 1)
			w, want := h.weight(src, device.FormForward), newMat(t, device.F32, s.m, s.n, zeros)
			h.linear(want, x, w, bias.Matrix, add.Matrix)
			for _, workers := range []int{1, 2, 3} {
				h = newHost(t, path, workers)
				for _, rows := range []int{1, 2, 3, 4, 5, 7, 11, 12, 13, 16, 29, fewRows} {
					got := newMat(t, device.F32, rows, s.n, zeros)
					h.linear(got, newMat(t, device.BF16, rows, s.k, x.get), w, bias.Matrix, rowsOf(add.Matrix, 0, rows, 0))
					got.checkGuards(t, path)
					if err := got.equalBits(newMat(t, device.F32, rows, s.n, want.get)); err != nil {
						t.Fatalf("%s, %d rows of %+v, %d workers: %v", path, rows, s, workers, err)
					}
				}
			}
		}
	}
}
