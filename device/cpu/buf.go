package cpu

import (
	"fmt"
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// allocation is the memory that one call of Alloc or NewWeight has returned.
type allocation struct {
	dev   *Device
	mem   mapping
	file  *file // where the memory lies, if it is on a disk
	slab  *slab // of which it is a part, if any
	kind  device.Kind
	freed bool
}

// Bytes implements [device.Memory].
func (a *allocation) Bytes() int64 { return int64(len(a.mem.used)) }

// Alloc returns zeroed memory outside of the Go heap.
func (d *Device) Alloc(bytes int64, k device.Kind) (device.Buf, error) {
	if bytes < 0 || bytes > 1<<46 {
		return device.Buf{}, fmt.Errorf("cpu: %d bytes of %v memory is not a size", bytes, k)
	}
	a, err := d.allocate(bytes, k, false)
	if err != nil {
		return device.Buf{}, err
	}
	return device.Whole(a), nil
}

// allocate maps memory, or with inSlab takes it from a slab if it has the size for that.
func (d *Device) allocate(bytes int64, k device.Kind, inSlab bool) (_ *allocation, err error) {
	d.memory.Lock()
	defer d.memory.Unlock()
	used := d.used()
	if d.closed {
		return nil, fmt.Errorf("cpu: %d bytes of %v memory asked of a closed device", bytes, k)
	}
	if d.limit > 0 && used+bytes > d.limit {
		return nil, fmt.Errorf("cpu: %d bytes of %v memory asked for, %d of %d free: lower the micro-batch or the sequence length, or use more workers",
			bytes, k, max(0, d.limit-used), d.limit)
	}
	a := &allocation{dev: d, kind: k}
	if inSlab && slabPartMin <= bytes && bytes < slabPartMax {
		err = a.carve(bytes)
	} else {
		a.mem, err = mapMemory(bytes)
	}
	if err != nil {
		return nil, fmt.Errorf("cpu: %v memory, %d bytes in use: %w", k, used, err)
	}
	d.live[a] = struct{}{}
	d.allocated[k] += bytes
	d.peak = max(d.peak, used+bytes)
	return a, nil
}

// used is how much of the machine's memory is in use.
func (d *Device) used() (sum int64) {
	for kind, n := range d.allocated {
		if device.Kind(kind) != device.KindFiles {
			sum += n
		}
	}
	return sum
}

// Free returns b's memory to the system.
func (d *Device) Free(b device.Buf) {
	a, off := d.own(b)
	if off != 0 || b.Bytes() != a.Bytes() {
		panic("cpu: Free of a slice")
	}
	d.release(a)
}

// Discard gives the memory behind b back to the system, where the system takes part of a mapping.
func (d *Device) Discard(s device.Stream, b device.Buf) {
	host := d.Host(b)
	if st := d.begin(s); st != nil {
		defer st.end()
		discard(host)
	}
}

func (d *Device) release(a *allocation) {
	d.memory.Lock()
	defer d.memory.Unlock()
	a.freed = true
	delete(d.live, a)
	d.allocated[a.kind] -= int64(len(a.mem.used))
	a.unmap()
}

func (a *allocation) unmap() {
	if a.slab != nil {
		a.slab.free(a.mem.used)
		return
	}
	a.mem.unmap()
	if a.file != nil {
		a.dev.shared.free(a.file)
	}
}

// own returns the allocation of b and the offset of b in it. It panics if b belongs to another device or was freed.
func (d *Device) own(b device.Buf) (*allocation, int64) {
	m, off := b.Memory()
	a, ok := m.(*allocation)
	if !ok || a.dev != d {
		panic(fmt.Sprintf("cpu: a buffer of another device (%T)", m))
	}
	if a.freed {
		panic(fmt.Sprintf("cpu: use of a freed buffer of %d bytes", b.Bytes()))
	}
	return a, off
}

// Host is the memory behind b.
func (d *Device) Host(b device.Buf) []byte {
	a, off := d.own(b)
	return a.mem.used[off : off+b.Bytes() : off+b.Bytes()]
}

// ptr returns the address of t's first element, nil for the zero Tensor.
func (d *Device) ptr(t device.Tensor) unsafe.Pointer {
	if t.IsZero() {
		return nil
	}
	a, off := d.own(t.Buf)
	return unsafe.Add(unsafe.Pointer(unsafe.SliceData(a.mem.used)), off)
}

func (d *Device) matrix(t device.Tensor) kernel.Matrix {
	return kernel.Matrix{P: d.ptr(t), DT: t.DT, Rows: t.Rows, Cols: t.Cols, Ld: t.Ld}
}

// workspace returns the memory of ws, and panics if it has less than need bytes.
func (d *Device) workspace(op string, ws device.Buf, need int64) []byte {
	if need == 0 && ws.IsZero() {
		return nil
	}
	if ws.Bytes() < need {
		panic(fmt.Sprintf("cpu: %s needs %d bytes of workspace, was given %d", op, need, ws.Bytes()))
	}
	return d.Host(ws)
}

func addressOf(b []byte) uintptr { return uintptr(unsafe.Pointer(unsafe.SliceData(b))) }

// weight is a packed weight. Its allocation holds the packed forms.
type weight struct {
	*allocation
	src device.Tensor
	k   kernel.Weight
}

func (w *weight) Shape() (out, in int) { return w.k.Out, w.k.In }
func (w *weight) DType() device.DType  { return w.k.DT }
func (w *weight) Forms() device.Forms  { return w.k.Forms }

// NewWeight makes a weight of src.
func (d *Device) NewWeight(src device.Tensor, forms device.Forms) (device.Weight, error) {
	device.CheckNewWeight(src, forms)
	k := kernel.Weight{Out: src.Rows, In: src.Cols, DT: src.DT, Forms: forms, Src: d.matrix(src)}
	bytes := codedBytes(src.Rows, src.Cols, forms)
	if bytes == 0 {
		bytes = d.products.PackedBytes(src.Rows, src.Cols, src.DT, forms)
	}
	a, err := d.allocate(bytes, device.KindWeights, forms&device.FormDX == 0)
	if err != nil {
		return nil, err
	}
	k.Mem = a.mem.used
	return &weight{a, src, k}, nil
}

// FreeWeight returns w's memory to the system.
func (d *Device) FreeWeight(w device.Weight) { d.release(d.weight(w).allocation) }

// weight returns w as this device's own type, and panics if it belongs to another device or was freed.
func (d *Device) weight(w device.Weight) *weight {
	c, ok := w.(*weight)
	if !ok || c == nil || c.dev != d {
		panic(fmt.Sprintf("cpu: a weight of another device (%T)", w))
	}
	if c.freed {
		panic(fmt.Sprintf("cpu: use of a freed weight [%d, %d]", c.k.Out, c.k.In))
	}
	return c
}

// operand returns w for a product. Its source must not have been freed either.
func (d *Device) operand(w device.Weight) *kernel.Weight {
	own := d.weight(w)
	d.own(own.src.Buf)
	return &own.k
}
