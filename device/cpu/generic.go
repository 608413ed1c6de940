package cpu

import (
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// genericTable has every entry in plain Go, which is the specification.
func genericTable() kernel.Table {
	const f, b = device.F32, device.BF16
	return kernel.Table{
		Scratch: int64(unsafe.Sizeof(tileScratch{})),

		RMSNorm:     [2]func(*kernel.RMSNorm, int, int){f: rmsNorm(f), b: rmsNorm(b)},
		RMSNormGrad: [2]func(*kernel.RMSNormGrad, int, int, unsafe.Pointer){f: rmsNormGrad(f), b: rmsNormGrad(b)},
		Rope:        [2]func(*kernel.Rope, int, int){f: rope(f, 1, 0), b: rope(b, 1, 0)},
		GLU:         [2]func(*kernel.GLU, int, int){f: glu(f), b: glu(b)},
		GLUGrad:     [2]func(*kernel.GLUGrad, int, int){f: gluGrad(f), b: gluGrad(b)},

		LayerNorm:     [2]func(*kernel.LayerNorm, int, int){f: layerNorm(f), b: layerNorm(b)},
		LayerNormGrad: [2]func(*kernel.LayerNormGrad, int, int, unsafe.Pointer){f: layerNormGrad(f), b: layerNormGrad(b)},
		Activate:      [2]func(y, x unsafe.Pointer, n int, act device.Act){f: activate(f), b: activate(b)},
		ActivateGrad:  [2]func(dx, dy, x unsafe.Pointer, n int, act device.Act){f: activateGrad(f), b: activateGrad(b)},

		Add:   [2]func(dst, a, b unsafe.Pointer, n int){f: addElements(f), b: addElements(b)},
		Cast:  [2]func(dst, src unsafe.Pointer, n int){f: castElements(f), b: castElements(b)},
		Scale: [2]func(dst, a, b unsafe.Pointer, n int, factor float32){f: scaleF32, b: scaleBF16},

		Attention:      [2]func(*kernel.Attention, kernel.Tile, unsafe.Pointer){f: attention(f), b: attention(b)},
		AttentionDelta: [2]func(*kernel.AttentionGrad, int, int){f: attentionDelta(f), b: attentionDelta(b)},
		AttentionGrad:  [2]func(*kernel.AttentionGrad, kernel.Pair, unsafe.Pointer){f: attentionGrad(f), b: attentionGrad(b)},
		AttentionRow:   [2]func(*kernel.Attention, kernel.Tile, unsafe.Pointer){f: attention(f), b: attention(b)},

		SmallProduct: smallProduct, SmallMulAdd: smallMulAdd, SmallDots: smallDots, SmallGate: smallGate, SmallTranspose: smallTranspose,

		CodeRows:     [2]func(*kernel.CodeRows, int, int){f: codeRows(f), b: codeRows(b)},
		CodedProduct: codedProduct,
		StoreSums:    storeSums,

		CrossEntropy: [2]func(*kernel.CrossEntropy, int, int){f: crossEntropy(f), b: crossEntropy(b)},
		ColumnSum:    [2]func(*kernel.ColumnSum, int, int){f: columnSum(f), b: columnSum(b)},
		ScaleColumns: [2]func(*kernel.ScaleColumns, int, int){f: scaleColumns(f), b: scaleColumns(b)},
		EmbedGrad:    [2]func(*kernel.EmbedGrad, int, int, unsafe.Pointer){f: embedGradSlots(f), b: embedGradSlots(b)},

		ScaleColumnsGrad: [2]func(*kernel.ScaleColumnsGrad, int, int){f: scaleColumnsGrad(f), b: scaleColumnsGrad(b)},

		AdamW:  [2]func(*kernel.AdamW, int, int){f: adamW(f), b: adamW(b)},
		SqNorm: sumSquares64,
	}
}
