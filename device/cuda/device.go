//go:build cuda

package cuda

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cuda/kernels"
	"github.com/skein-ml/skein/internal/nf4"
)

// Built tells whether this program can use GPUs.
const Built = true

// Device is one GPU.
type Device struct {
	card
	lib     *library
	ctx     uintptr
	self    []int // further numbers of this process in NVML, see [ownPIDs]
	streams [device.Streams]stream
	setup   uintptr // a stream for work that is waited for at once
	modules []uintptr

	fault    *uint64 // in host memory, where kernels report wrong numbers
	faulty   uintptr // its address
	table    uintptr // the values of nf4's codes
	class    string
	products *products // nil: own kernels compute them
	failed   atomic.Pointer[failure]

	pins   sync.RWMutex
	pinned []span // what HostAlloc has returned, in the order of addresses; pins protects it

	mu        sync.Mutex
	functions map[string]uintptr
	events    []uintptr // that nobody uses
	staging   staging
	live      map[*allocation]struct{}
	allocated [len(device.Info{}.Allocated)]int64
	limit     int64
	peak      int64
	closed    bool
}

var _ device.Device = (*Device)(nil)

type failure struct{ err error }

// New opens a GPU.
func New(o Options) (device.Device, error) {
	d, err := open(o)
	if err != nil {
		return nil, err
	}
	if err := d.on(d.prepare); err != nil {
		return nil, d.abandon(err)
	}
	return d, nil
}

// open makes the context, chooses the numeric class, and measures the free memory.
func open(o Options) (*Device, error) {
	lib, err := openLibrary(o.Driver)
	if err != nil {
		return nil, err
	}
	g, err := lib.card(o.GPU)
	if err != nil {
		return nil, err
	}
	d := &Device{lib: lib, card: g, functions: map[string]uintptr{}, live: map[*allocation]struct{}{}}
	if err := lib.call(lib.PrimaryCtxRetain, uintptr(unsafe.Pointer(&d.ctx)), uintptr(g.number)); err != nil {
		noteFault(err)
		return nil, g.explain(err)
	}
	d.self = ownPIDs(g.Others, lib.nvml.usage(&g.GPU).processes)
	var free, total int64
	if err := d.on(func() error {
		d.choose(o)
		return lib.call(lib.MemGetInfo, uintptr(unsafe.Pointer(&free)), uintptr(unsafe.Pointer(&total)))
	}); err != nil {
		return nil, d.abandon(err)
	}
	d.limit = min(usableBytes(free), cmp.Or(o.MemoryBytes, free))
	return d, nil
}

// abandon closes a device that could not be opened, and words the reason.
func (d *Device) abandon(err error) error {
	_ = d.Close() // err says more
	return d.explain(err)
}

// choose finds the numeric class, and the library that it names.
func (d *Device) choose(o Options) {
	c, advice := findCublas(o.Library)
	var handle uintptr
	if c != nil {
		if err := c.call(c.Create, uintptr(unsafe.Pointer(&handle))); err != nil {
			c, advice = nil, withoutCublas(fmt.Errorf("%s cannot use this GPU (%w): install the version of cuBLAS that fits the driver", c.path, err))
		}
	}
	d.setProducts(c, advice)
	d.class = d.card.Class
	for _, class := range d.card.Classes {
		if path, _, _ := strings.Cut(class, " "); o.Class == class || o.Class == path {
			d.class, d.Advice = class, "" // as it was asked for
		}
	}
	switch {
	case c == nil:
	case d.class == d.card.Class:
		d.products = &products{cublas: c, handle: handle, plans: map[product]*plan{}}
	default:
		_ = c.call(c.Destroy, handle) // nothing has used it
	}
}

// prepare makes streams, loads the kernels, and reserves the memory that operations need besides their workspaces.
func (d *Device) prepare() error {
	c, images := d.lib, kernels.Images()
	if err := cmp.Or(
		c.call(c.MemHostAlloc, uintptr(unsafe.Pointer(&d.faulty)), 8, hostPortableMapped),
		c.call(c.StreamCreate, uintptr(unsafe.Pointer(&d.setup)), streamNonBlocking)); err != nil {
		return err
	}
	d.fault = (*uint64)(pointer(d.faulty))
	*d.fault = 0
	for _, image := range images {
		var module uintptr
		if err := c.call(c.ModuleLoadData, uintptr(unsafe.Pointer(&module)), uintptr(unsafe.Pointer(&image[0]))); err != nil {
			return fmt.Errorf("loading kernels: %w", err)
		}
		d.modules = append(d.modules, module)
	}
	for i := range d.streams {
		s := &d.streams[i]
		s.dev = d
		if err := cmp.Or(
			c.call(c.StreamCreate, uintptr(unsafe.Pointer(&s.handle)), streamNonBlocking),
			c.call(c.MemAlloc, uintptr(unsafe.Pointer(&s.sums)), sqNormBlocks*8)); err != nil {
			return err
		}
	}
	values := append(nf4.Scales()[:len(nf4.Scales()):len(nf4.Scales())], nf4.Levels[:]...)
	if err := c.call(c.MemAlloc, uintptr(unsafe.Pointer(&d.table)), uintptr(len(values)*4)); err != nil {
		return err
	}
	return cmp.Or(c.call(c.CopyIn, d.table, uintptr(unsafe.Pointer(&values[0])), uintptr(len(values)*4), d.setup), c.call(c.StreamSynchronize, d.setup))
}

// on runs f on a thread that has the device's context. Contexts belong to threads of the operating system, and a
// goroutine may change its own between any two calls unless it is locked.
func (d *Device) on(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	err := d.lib.call(d.lib.CtxSetCurrent, d.ctx)
	if err == nil {
		err = f()
	}
	if _, ok := errors.AsType[*cublasError](err); ok { // the library does not tell that a kernel before it has failed
		err = cmp.Or(d.lib.call(d.lib.StreamSynchronize, d.setup), err)
	}
	noteFault(err)
	return err
}

// fail keeps the first error. All operations that are called afterwards are skipped.
func (d *Device) fail(err error) {
	if err != nil {
		d.failed.CompareAndSwap(nil, &failure{err})
	}
}

// error returns the first error, if work that has run has failed.
func (d *Device) error() error {
	if word := atomic.LoadUint64(d.fault); word != 0 {
		d.fail(faultError(word))
	}
	if f := d.failed.Load(); f != nil {
		return f.err
	}
	return nil
}

// faults are the numbers that kernels report, in the order of Fault in kernels/lane.h.
var faults = [...]string{"", "Embed: token %d of row %d is outside of the table", "Rope: position %d of row %d is outside of the table",
	"EmbedGrad: the tokens of a slot do not ascend, or the slots do not fit them: %d at %d", "HeadLoss: target %d of row %d is outside of the vocabulary",
	"slot %d of row %d does not exist", "the experts' slots end at %d for expert %d, which does not fit", "AddRows: id %d of row %d is below zero"}

func faultError(word uint64) error {
	return fmt.Errorf("cuda: "+faults[int(word>>56)%len(faults)], int32(word), word>>32&0xffffff)
}

// ownPath is the numeric class of own kernels, without its revision. Machine code is compiled for each architecture, and
// newer ones translate the intermediate code themselves, so each is a class.
func ownPath(major, minor int32) string { return fmt.Sprintf("cuda-sm%d%d", major, minor) }

// classes are the numeric classes of a GPU, the best first. With cuBLASLt, the bits depend on the library's version, and
// on the algorithms that it chooses by the number of multiprocessors.
func classes(major, minor int32, processors int, c *cublas) []string {
	own := ownPath(major, minor)
	all := []string{fmt.Sprintf("%s r%d", own, kernels.Revision)}
	if c != nil {
		all = append([]string{fmt.Sprintf("%sx%d-lt%s r%d", own, processors, c.version, kernels.Revision)}, all...)
	}
	return all
}

// Info describes the GPU and its memory in use.
func (d *Device) Info() device.Info {
	d.mu.Lock()
	defer d.mu.Unlock()
	path, _, _ := strings.Cut(d.class, " ")
	info := device.Info{Name: d.Name, Path: path, Class: d.class, Threads: 1,
		MemoryBytes: d.limit, Offloads: true, Allocated: d.allocated, Peak: d.peak, Advice: d.Advice}
	if d.products != nil {
		info.WholeSequences, info.Align = true, cublasAlign
	}
	return info
}

// Close waits for all work and frees all memory. Closing twice is harmless.
func (d *Device) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil
	}
	d.closed = true
	_ = d.on(d.destroy) // its errors are those that events have returned
	if err := d.lib.call(d.lib.PrimaryCtxRelease, uintptr(d.number)); Fault() == nil {
		return err
	}
	return nil
}

// destroy frees all that the device has made, which may be only a part of what [Device.prepare] makes. It returns the error of
// work that was under way.
func (d *Device) destroy() (err error) {
	c := d.lib
	free := func(f, handle uintptr) {
		if handle != 0 {
			_ = c.call(f, handle) // what is left goes with the context
		}
	}
	for i := range d.streams {
		if handle := d.streams[i].handle; handle != 0 {
			err = cmp.Or(err, c.call(c.StreamSynchronize, handle))
		}
	}
	d.staging.close(d)
	for a := range d.live {
		a.freed = true
		_ = d.release(a)
	}
	clear(d.live)
	if d.products != nil {
		d.products.close()
	}
	for i := range d.streams {
		free(c.MemFree, d.streams[i].sums)
		free(c.StreamDestroy, d.streams[i].handle)
	}
	for _, e := range d.events {
		free(c.EventDestroy, e)
	}
	d.events = nil
	for _, m := range d.modules {
		free(c.ModuleUnload, m)
	}
	free(c.MemFree, d.table)
	free(c.StreamDestroy, d.setup)
	return err
}
