package devicetest

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/skein-ml/skein/device"
)

// source makes random data that depends only on the source's name.
type source struct {
	*rand.Rand
	name string
}

func newSource(name string) source {
	h := fnv.New64a()
	h.Write([]byte(name))
	return source{rand.New(rand.NewPCG(h.Sum64(), 1)), name}
}

// memos are the models' results, by the name of the data, because many devices and layouts are compared with the
// same numbers.
var memos sync.Map

func memo[T any](key string, f func() T) T {
	if v, ok := memos.Load(key); ok {
		return v.(T)
	}
	v := f()
	memos.Store(key, v)
	return v
}

func (s source) normal(rows, cols int) mat {
	m := newMat(rows, cols)
	for i := range m.v {
		m.v[i] = s.NormFloat64()
	}
	return m
}

// integers returns whole numbers that are so small that every product and sum of a test is exact.
func (s source) integers(rows, cols int) mat {
	m := newMat(rows, cols)
	for i := range m.v {
		m.v[i] = float64(s.IntN(7) - 3)
	}
	return m
}

// uniform integers in [lo, hi).
func (s source) ids(n, lo, hi int) []int32 {
	ids := make([]int32, n)
	for i := range ids {
		ids[i] = int32(lo + s.IntN(hi-lo))
	}
	return ids
}

func ropeTable(positions, dim int) mat {
	m := newMat(positions, dim)
	for p := range positions {
		for j := range dim / 2 {
			angle := float64(p) / math.Pow(100, float64(j)/float64(dim/2))
			m.v[p*dim+j], m.v[p*dim+dim/2+j] = math.Cos(angle), math.Sin(angle)
		}
	}
	return roundMat(m, device.F32)
}

// roundTo returns x as it is stored in type dt.
func roundTo(x float64, dt device.DType) float64 {
	switch dt {
	case device.F64, device.I32:
		return x
	case device.F32:
		return float64(float32(x))
	}
	f := float32(x)
	if f != f || math.IsInf(float64(f), 0) {
		return float64(f)
	}
	u := math.Float32bits(f)
	low := u & 0xffff
	u -= low
	if low > 0x8000 || (low == 0x8000 && u&0x10000 != 0) {
		u += 0x10000
	}
	return float64(math.Float32frombits(u))
}

func roundMat(m mat, dt device.DType) mat {
	for i, x := range m.v {
		m.v[i] = roundTo(x, dt)
	}
	return m
}

// layout is the way in which a rig places tensors in memory. No result may depend on it.
type layout struct {
	name string
	pad  int  // elements before the first one and between rows
	fill byte // value of all bytes that were not written, also in workspaces
}

var layouts = []layout{{"dense", 0, 0xff}, {"padded", 3, 0x41}}

// layoutsOn are those with which d has to give the same bits.
func layoutsOn(d device.Device) []layout {
	all := slices.Clone(layouts)
	if align := d.Info().Align; align > 0 {
		all[1].pad = int(align) / 2 // elements of BF16, so that rows lie as they do without padding
	}
	return all
}

// garbageMax is how much of a workspace gets garbage.
const garbageMax = 1 << 20

// rig is a device with the tensors of one test.
type rig struct {
	t testing.TB
	d device.Device
	s device.Stream
	layout
	slack   float64 // a trial of many operations in a row adds so many times the tolerance of F32
	bufs    []device.Buf
	weights []device.Weight
	guards  []guard
}

// guard is a buffer with a copy of its first content. Bytes outside of the tensor must not change.
type guard struct {
	t     device.Tensor
	buf   device.Buf
	first int64 // offset of the tensor
	image []byte
}

func newRig(t testing.TB, d device.Device, l layout) *rig {
	return &rig{t: t, d: d, s: d.Stream(device.StreamCompute), layout: l}
}

// close frees the rig's memory.
func (r *rig) close() {
	r.wait()
	for _, b := range r.bufs {
		r.d.Free(b)
	}
	for _, w := range r.weights {
		r.d.FreeWeight(w)
	}
	r.bufs, r.weights, r.guards = nil, nil, nil
}

func (r *rig) wait() {
	r.t.Helper()
	if err := r.s.Record().Wait(); err != nil {
		r.t.Fatalf("the device failed: %v", err)
	}
}

func (r *rig) alloc(n int64) device.Buf {
	r.t.Helper()
	b, err := r.d.Alloc(n, device.KindStaging)
	if err != nil {
		r.t.Fatal(err)
	}
	r.bufs = append(r.bufs, b)
	return b
}

// make returns a tensor with the rig's padding. Its elements and the padding are garbage, unless there is data.
func (r *rig) make(dt device.DType, rows, cols, ld int, data []byte) device.Tensor {
	r.t.Helper()
	size := int(dt.Size())
	image := bytes.Repeat([]byte{r.fill}, (r.pad+rows*ld+1)*size)
	first := r.pad * size
	for i := range rows {
		if data != nil {
			copy(image[first+i*ld*size:], data[i*cols*size:(i+1)*cols*size])
		}
	}
	b := r.alloc(int64(len(image)))
	r.d.Upload(r.s, b, image)
	t := device.Tensor{Buf: b.Slice(int64(first), int64(len(image)-first)), DT: dt, Rows: rows, Cols: cols, Ld: ld}
	r.guards = append(r.guards, guard{t, b, int64(first), image})
	return t
}

// in uploads m as a tensor of type dt.
func (r *rig) in(dt device.DType, m mat) device.Tensor {
	r.t.Helper()
	return r.make(dt, m.rows, m.cols, m.cols+r.pad, encode(dt, m.v))
}

// column uploads m [rows, 1] as a tensor without padding.
func (r *rig) column(m mat) device.Tensor {
	r.t.Helper()
	return r.make(device.F32, m.rows, 1, 1, encode(device.F32, m.v))
}

func (r *rig) ints(v []int32) device.Tensor {
	r.t.Helper()
	return r.make(device.I32, 1, len(v), len(v), device.HostBytes(v))
}

func (r *rig) bytes(b []byte) device.Buf {
	r.t.Helper()
	buf := r.alloc(int64(len(b)))
	r.d.Upload(r.s, buf, b)
	return buf
}

// out returns a tensor of garbage, which an operation has to overwrite.
func (r *rig) out(dt device.DType, rows, cols int) device.Tensor {
	r.t.Helper()
	return r.make(dt, rows, cols, cols+r.pad, nil)
}

func (r *rig) weight(dt device.DType, m mat, forms device.Forms) device.Weight {
	r.t.Helper()
	return r.weightOf(r.in(dt, m), forms)
}

// weightOf returns a packed weight with the source src.
func (r *rig) weightOf(src device.Tensor, forms device.Forms) device.Weight {
	r.t.Helper()
	w, err := r.d.NewWeight(src, forms)
	if err != nil {
		r.t.Fatal(err)
	}
	r.weights = append(r.weights, w)
	for lo, n := 0, 1; lo < src.Rows; lo, n = lo+n, 2*n+1 { // in pieces of odd size
		r.d.Pack(r.s, device.WeightRows{W: w, Lo: lo, Hi: min(lo+n, src.Rows)})
	}
	return w
}

// workspace returns garbage of exactly the size that op needs, the zero Buf for 0.
func (r *rig) workspace(op device.Op, sh device.Shape) device.Buf {
	r.t.Helper()
	n := r.d.Need(op, sh)
	if n == 0 {
		return device.Buf{}
	}
	b := r.alloc(n)
	garbage := bytes.Repeat([]byte{r.fill}, int(min(n, garbageMax)))
	r.d.Upload(r.s, b.Slice(0, int64(len(garbage))), garbage)
	return b
}

// raw returns the bytes of t's elements. It fails if the bytes around them have changed.
func (r *rig) raw(t device.Tensor) []byte {
	r.t.Helper()
	for _, g := range r.guards {
		if g.t != t {
			continue
		}
		now := make([]byte, len(g.image))
		r.d.Download(r.s, now, g.buf)
		r.wait()
		size := int(t.DT.Size())
		data := make([]byte, 0, t.Rows*t.Cols*size)
		for i := range t.Rows {
			lo := int(g.first) + i*t.Ld*size
			data = append(data, now[lo:lo+t.Cols*size]...)
			copy(now[lo:lo+t.Cols*size], g.image[lo:])
		}
		if !bytes.Equal(now, g.image) {
			r.t.Errorf("memory around %v was written", t)
		}
		return data
	}
	panic("devicetest: not a tensor of this rig")
}

func (r *rig) read(t device.Tensor) []float64 {
	r.t.Helper()
	return decode(t.DT, r.raw(t))
}

func encode(dt device.DType, v []float64) []byte {
	b := make([]byte, 0, len(v)*int(dt.Size()))
	for _, x := range v {
		switch dt {
		case device.F64:
			b = binary.LittleEndian.AppendUint64(b, math.Float64bits(x))
		case device.F32:
			b = binary.LittleEndian.AppendUint32(b, math.Float32bits(float32(x)))
		case device.BF16:
			b = binary.LittleEndian.AppendUint16(b, uint16(math.Float32bits(float32(roundTo(x, dt)))>>16))
		default:
			panic(fmt.Sprintf("devicetest: encode %v", dt))
		}
	}
	return b
}

func decode(dt device.DType, b []byte) []float64 {
	v := make([]float64, len(b)/int(dt.Size()))
	for i := range v {
		switch dt {
		case device.F64:
			v[i] = math.Float64frombits(binary.LittleEndian.Uint64(b[8*i:]))
		case device.F32:
			v[i] = float64(math.Float32frombits(binary.LittleEndian.Uint32(b[4*i:])))
		case device.BF16:
			v[i] = float64(math.Float32frombits(uint32(binary.LittleEndian.Uint16(b[2*i:])) << 16))
		case device.I32:
			v[i] = float64(int32(binary.LittleEndian.Uint32(b[4*i:])))
		default:
			panic(fmt.Sprintf("devicetest: decode %v", dt))
		}
	}
	return v
}
