package cpu

import (
	"sync"
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
	"github.com/skein-ml/skein/optim"
)

// Operations on files go through them in blocks:
//
//	read     0 1 2 3 4 …
//	compute    0 1 2 3 …
//	write        0 1 2 …
//
// Only the blocks of one column are in memory. Elements do not depend on each other, so no bit depends on the cut.

// operandsMax is how many operands of an operation may lie in files.
const operandsMax = 3

// operands are the addresses of an operation's operands, or of a block of them; nil for those that it does not have.
type operands [operandsMax]unsafe.Pointer

// filed are the operands of an operation of which some lie in files.
type filed struct {
	any   bool
	in    [operandsMax]*allocation // nil: the operand is in memory
	off   [operandsMax]int64       // of the operand in its file
	at    operands                 // of operands in memory
	use   use
	start int64 // of all operands that are in files, in a page
	apart bool  // their starts differ, so that no cut is between pages of all of them
}

// use says what an operation does with operands in files.
type use uint8

const (
	changes use = iota
	reads
	fills
)

// block is memory for a block of each operand.
type block struct {
	mem    [operandsMax][]byte
	lo, hi int
	at     operands
	err    error
}

// files finds out which operands lie in files.
func (d *Device) files(u use, list ...device.Tensor) (f filed) {
	f.use = u
	for i, x := range list {
		if x.IsZero() {
			continue
		}
		a, off := d.own(x.Buf)
		if a.file == nil {
			f.at[i] = d.ptr(x)
			continue
		}
		start := off % device.FilePage
		f.apart = f.apart || f.any && start != f.start || x.Rows > 1
		f.any, f.start, f.in[i], f.off[i] = true, start, a, off
	}
	return f
}

// cut tells whether an operation can go through its operands in blocks. Else it uses the mapped files, and calls leave.
func (f *filed) cut() bool { return f.any && !f.apart }

// leave writes what an operation has changed in mapped files, and takes them out of memory.
func (f *filed) leave() {
	for _, a := range f.in {
		if a == nil {
			continue
		}
		if err := a.leave(); err != nil {
			panic(err)
		}
	}
}

// inBlocks runs an operation on n elements of F32, block after block. It panics with the first error of a disk.
func (d *Device) inBlocks(n int, f *filed, run func(lo, hi int, at operands)) {
	free, err := d.freeBlocks()
	if err != nil {
		panic(err)
	}
	ready, done := make(chan *block, device.FileBlocks), make(chan *block, device.FileBlocks)
	var both sync.WaitGroup
	both.Go(func() {
		defer close(ready)
		for lo := 0; lo < n; {
			b := <-free // every block comes back, with the error that it has met
			b.lo, b.hi = lo, min(lo+device.FileBlockElems, n)
			if lo == 0 {
				b.hi = min(device.FileBlockElems-int(f.start/4), n) // later blocks begin with a page
			}
			lo = b.hi
			if b.err == nil {
				b.err = f.load(b)
			}
			ready <- b
		}
	})
	both.Go(func() {
		for b := range done {
			if b.err == nil && f.use != reads {
				b.err = f.store(b)
			}
			if err == nil {
				err = b.err
			}
			free <- b
		}
	})
	defer func() {
		for b := range ready { // there are some only if run has panicked
			done <- b
		}
		close(done)
		both.Wait()
		if err != nil {
			panic(err)
		}
	}()
	for b := range ready {
		if b.err == nil {
			run(b.lo, b.hi, b.at)
		}
		done <- b
	}
}

// freeBlocks returns the blocks of the device, which are made when they are needed first.
func (d *Device) freeBlocks() (chan *block, error) {
	const bytes = 4*device.FileBlockElems + 2*device.FilePage
	if d.blocks == nil {
		a, err := d.allocate(device.FileBlocks*operandsMax*bytes, device.KindStaging, false)
		if err != nil {
			return nil, err
		}
		d.blocks = make([]block, device.FileBlocks)
		for i := range d.blocks {
			for j := range d.blocks[i].mem {
				at := (i*operandsMax + j) * bytes
				d.blocks[i].mem[j] = a.mem.used[at : at+bytes]
			}
		}
	}
	free := make(chan *block, len(d.blocks))
	for i := range d.blocks {
		d.blocks[i].err = nil
		free <- &d.blocks[i]
	}
	return free, nil
}

// pages are the pages of operand i that a block touches, and where they begin in the file.
func (f *filed) pages(b *block, i int) (pages []byte, from int64) {
	from, to := pagesOf(f.off[i]+4*int64(b.lo), f.off[i]+4*int64(b.hi))
	return b.mem[i][:to-from], from
}

// load brings a block of each operand to memory.
func (f *filed) load(b *block) error {
	for i, a := range f.in {
		if a == nil {
			if b.at[i] = f.at[i]; f.at[i] != nil {
				b.at[i] = unsafe.Add(f.at[i], 4*b.lo)
			}
			continue
		}
		pages, from := f.pages(b, i)
		begin := f.off[i] + 4*int64(b.lo) - from
		b.at[i] = unsafe.Pointer(&pages[begin])
		if f.use == fills && begin == 0 && len(pages) == 4*(b.hi-b.lo) {
			continue
		}
		if err := a.file.load(pages, from); err != nil {
			return err
		}
	}
	return nil
}

// store writes a block of each operand back.
func (f *filed) store(b *block) error {
	for i, a := range f.in {
		if a == nil {
			continue
		}
		pages, from := f.pages(b, i)
		if err := a.file.store(pages, from); err != nil {
			return err
		}
	}
	return nil
}

// adamWInFiles is AdamW on n elements, where some operands lie in files. work is the type of the working weights.
func (d *Device) adamWInFiles(a kernel.AdamW, work device.DType, n int, f filed) {
	d.inBlocks(n, &f, func(lo, hi int, at operands) {
		part := a
		part.Master, part.M, part.V, part.Grad = at[0], at[1], at[2], unsafe.Add(a.Grad, 4*lo)
		if a.Work != nil {
			part.Work = unsafe.Add(a.Work, int64(lo)*work.Size())
		}
		d.jobs.adamW.a = part
		d.jobs.adamW.run(d.pool, d.kernels.AdamW[work], hi-lo, 2)
	})
}

// updateInFiles is a step of a rule that updates each weight by itself.
func (d *Device) updateInFiles(r *optim.Rule, whole optim.Step, f filed) {
	words := func(p unsafe.Pointer, n int) []float32 {
		if p == nil {
			return nil
		}
		return f32s(p, 0, n)
	}
	d.inBlocks(len(whole.Master), &f, func(lo, hi int, at operands) {
		n, t := hi-lo, &d.jobs.update
		t.step, t.coded = whole, nil
		t.step.Elems, t.step.Cols = int64(n), int64(n)
		t.step.Master, t.step.Grad = words(at[0], n), whole.Grad[lo:hi]
		t.step.M, t.step.V = words(at[1], n), words(at[2], n)
		t.passes(d, r)
	})
}

// castFromFile is Cast of a row in a file.
func (d *Device) castFromFile(whole elements, dst device.DType, f filed) {
	d.inBlocks(whole.dst.Cols, &f, func(lo, hi int, at operands) {
		t := whole
		t.dst.P, t.a.P = unsafe.Add(whole.dst.P, int64(lo)*dst.Size()), at[0]
		t.dst.Cols, t.a.Cols = hi-lo, hi-lo
		d.elementwise(t)
	})
}

// fillFile is Fill of a row in a file.
func (d *Device) fillFile(n int, v float32, f filed) {
	d.inBlocks(n, &f, func(lo, hi int, at operands) {
		x := f32s(at[0], 0, hi-lo)
		for i := range x {
			x[i] = v
		}
	})
}
