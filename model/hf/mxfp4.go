package hf

import (
	"fmt"
	"math"
	"slices"

	"github.com/skein-ml/skein/model/config"
)

// The published files of gpt-oss keep each stack of experts in MXFP4 (OCP Microscaling Formats, 1.0), as two tensors of bytes:
//
//	NAME_blocks [E, out, in/32, 16]  two elements in a byte, the first in its low half
//	NAME_scales [E, out, in/32]      32 elements are multiplied by 2^(scale − 127)

const mxBlock = 32

// mxValues are the values of four bits: a sign, two bits of exponent and one of mantissa.
var mxValues = [16]float32{0, 0.5, 1, 1.5, 2, 3, 4, 6, float32(math.Copysign(0, -1)), -0.5, -1, -1.5, -2, -3, -4, -6}

// mxfp4 is one matrix of such a stack.
type mxfp4 struct {
	blocks, scales stored
	first          int64 // block of the stack
}

// unstackMXFP4 replaces a stack in MXFP4 by its experts' matrices, if the files have it so.
func (f *Folder) unstackMXFP4(stack config.Stack) error {
	blocksName, scalesName := stack.Name+"_blocks", stack.Name+"_scales"
	blocks, hasBlocks := f.tensors[blocksName]
	scales, hasScales := f.tensors[scalesName]
	first := stack.Experts[0][0]
	want := []int64{int64(len(stack.Experts)), int64(len(stack.Experts[0]) * first.Rows), int64(first.Cols / mxBlock), mxBlock / 2}
	switch {
	case !hasBlocks && !hasScales:
		return nil
	case !hasBlocks || !hasScales:
		return fmt.Errorf("of the MXFP4 tensors %q and %q, one is missing; fetch the model again", blocksName, scalesName)
	case first.Cols%mxBlock != 0 || blocks.dtype != "U8" || !slices.Equal(blocks.shape, want):
		return fmt.Errorf("tensor %q is %v of %s, but config.json asks for %d matrices of %d × %d, in MXFP4 blocks of %d elements in 16 of U8",
			blocksName, blocks.shape, blocks.dtype, want[0], want[1], first.Cols, mxBlock)
	case scales.dtype != "U8" && scales.dtype != "F8_E8M0" || !slices.Equal(scales.shape, want[:3]):
		return fmt.Errorf("the MXFP4 scales %q are %v of %s and do not fit their blocks, which need %v of U8; fetch the model again", scalesName, scales.shape, scales.dtype, want[:3])
	}
	delete(f.tensors, blocksName)
	delete(f.tensors, scalesName)
	for i, t := range slices.Concat(stack.Experts...) {
		if _, twice := f.tensors[t.Name]; twice {
			return fmt.Errorf("tensor %q is there by itself and in %q; remove one", t.Name, blocksName)
		}
		one := blocks
		one.shape, one.dtype, one.packed = t.Shape(), BF16, mxfp4{blocks, scales, int64(i) * t.Elements() / mxBlock}
		f.tensors[t.Name] = one
	}
	return nil
}

func (m mxfp4) read(off int64, dst []float32) error {
	const most = chunkElements / mxBlock
	codes, scales := make([]byte, most*mxBlock/2), make([]byte, most)
	for len(dst) > 0 {
		block, skip := m.first+off/mxBlock, int(off%mxBlock)
		n := min(len(dst), chunkElements-skip)
		count := (skip + n + mxBlock - 1) / mxBlock
		if _, err := m.blocks.file.ReadAt(codes[:count*mxBlock/2], m.blocks.begin+block*mxBlock/2); err != nil {
			return err
		}
		if _, err := m.scales.file.ReadAt(scales[:count], m.scales.begin+block); err != nil {
			return err
		}
		if at := slices.Index(scales[:count], 0xff); at >= 0 {
			return fmt.Errorf("MXFP4 scale %d of %q is 255, which stands for no number; the weights are damaged", block+int64(at), m.scales.name)
		}
		for i := range dst[:n] {
			at := skip + i
			scale := math.Float32frombits(max(uint32(scales[at/mxBlock])<<23, 1<<22)) // 2^−127 is subnormal
			dst[i] = mxValues[codes[at/2]>>(at%2*4)&15] * scale
		}
		dst, off = dst[n:], off+int64(n)
	}
	return nil
}
