//go:build cuda

package cuda

import (
	"fmt"
	"runtime"
	"unsafe"

	"github.com/skein-ml/skein/device"
)

// stream is a stream of the driver's.
type stream struct {
	dev    *Device
	handle uintptr
	sums   uintptr // memory for the partial sums of SqNorm
}

// Stream returns the stream of kind k.
func (d *Device) Stream(k device.StreamKind) device.Stream { return &d.streams[k] }

func (d *Device) stream(s device.Stream) *stream {
	own, ok := s.(*stream)
	if !ok || own == nil || own.dev != d {
		panic(fmt.Sprintf("cuda: a stream of another device (%T)", s))
	}
	return own
}

// queue calls f, which adds work to s, unless the device has failed.
func (s *stream) queue(f func() error) {
	if s.dev.failed.Load() == nil {
		s.dev.fail(s.dev.on(f))
	}
}

// event is an event of the driver's. Its handle is used again when nobody has the event any more.
type event struct {
	dev    *Device
	handle uintptr
}

// newEvent returns the handle of an event. The caller has the device's lock and context.
func (d *Device) newEvent() (handle uintptr, err error) {
	if n := len(d.events); n > 0 {
		handle, d.events = d.events[n-1], d.events[:n-1]
		return handle, nil
	}
	err = d.lib.call(d.lib.EventCreate, uintptr(unsafe.Pointer(&handle)), eventBlockingNoTiming)
	return handle, err
}

// Record implements [device.Stream].
func (s *stream) Record() device.Event {
	d, e := s.dev, &event{dev: s.dev}
	s.queue(func() (err error) {
		d.mu.Lock()
		defer d.mu.Unlock()
		if e.handle, err = d.newEvent(); err != nil {
			return err
		}
		return d.lib.call(d.lib.EventRecord, e.handle, s.handle)
	})
	if e.handle != 0 {
		runtime.AddCleanup(e, d.unused, e.handle)
	}
	return e
}

func (d *Device) unused(handle uintptr) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed {
		d.events = append(d.events, handle)
	}
}

// After implements [device.Stream].
func (s *stream) After(e device.Event) {
	own, ok := e.(*event)
	if !ok || own.dev != s.dev {
		s.dev.fail(e.Wait())
		return
	}
	if own.handle != 0 {
		s.queue(func() error { return s.dev.lib.call(s.dev.lib.StreamWaitEvent, s.handle, own.handle, 0) })
	}
	runtime.KeepAlive(own)
}

// Wait implements [device.Event]. Downloads that have run are in their host memory when it returns.
func (e *event) Wait() error {
	d := e.dev
	if e.handle != 0 {
		d.fail(d.on(func() error { return d.lib.call(d.lib.EventSynchronize, e.handle) }))
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed {
		d.fail(d.on(func() error { return d.staging.reap(d) }))
	}
	runtime.KeepAlive(e)
	return d.error()
}
