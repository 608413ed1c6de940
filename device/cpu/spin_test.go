package cpu

import (
	"math"
	"runtime"
	"sync/atomic"
	"testing"
	"time"
)

func TestAThreadThatLostItsProcessorStopsSpinningForAWhile(t *testing.T) {
	var s spinner
	var clock time.Duration
	s.now = func() time.Duration { return clock }
	polls := func(gap time.Duration) (n int) {
		s.spin(func() bool {
			if n++; n == 40 {
				clock += gap
			}
			clock += time.Microsecond
			return false
		})
		return n
	}
	if n := polls(0); n < int(awakeTime/time.Microsecond) {
		t.Errorf("%d polls of a microsecond on a processor of its own, want those of %v", n, awakeTime)
	}
	for range 3 {
		clock += 17 * time.Millisecond
		if polls(2 * time.Millisecond); s.contended() {
			t.Fatal("a gap of 2 ms in 19 starts a backoff")
		}
	}
	clock += 15 * time.Millisecond
	polls(2 * time.Millisecond)
	clock += 7 * time.Millisecond
	if n := polls(0); n != 1 {
		t.Errorf("%d polls 7 ms after another thread ran for 2 ms again, want 1", n)
	}
	clock += 2 * time.Millisecond
	if n := polls(time.Hour); n < 40 {
		t.Errorf("%d polls after the backoff", n)
	}
	if clock += backoffMax; s.contended() {
		t.Errorf("a process that was stopped for an hour backs off for more than %v", backoffMax)
	}
}

func TestMoreThreadsThanProcessorsNeverSpin(t *testing.T) {
	var s spinner
	if s.init(runtime.GOMAXPROCS(0)); s.contended() {
		t.Error("a thread for each processor does not spin")
	}
	if s.init(runtime.GOMAXPROCS(0) + 1); !s.contended() {
		t.Error("more threads than processors spin")
	}
}

type pieceFunc func(i, worker int)

func (f pieceFunc) Piece(i, worker int) { f(i, worker) }

func TestOnAQuietMachineATaskReadsNoClock(t *testing.T) {
	p := &pool{workers: make([]poolWorker, 2)}
	reads := 0
	p.spinner.now = func() time.Duration { reads++; return time.Second }
	p.spinner.until.Store(int64(time.Millisecond))
	for range 10 {
		p.Run(8, pieceFunc(func(int, int) {}))
	}
	if reads != 1 {
		t.Errorf("the clock is read %d times, want once, to see that the backoff has ended", reads)
	}
}

func TestOnABusyMachineWorkersAreWokenForLongTasksOnly(t *testing.T) {
	var clock atomic.Int64
	p := &pool{workers: []poolWorker{{}, {wake: make(chan struct{}, 1)}}, done: make(chan struct{}, 1)}
	p.spinner.now = func() time.Duration { return time.Duration(clock.Load()) }
	p.spinner.until.Store(math.MaxInt64)
	wakes := func(piece time.Duration) bool { // worker 1 is parked and never runs
		p.workers[1].parked.Store(true)
		p.Run(8, pieceFunc(func(int, int) { clock.Add(int64(piece)) }))
		select {
		case <-p.workers[1].wake:
			return true
		default:
			return false
		}
	}
	for i := range 2 * shortTasksMin {
		if got, want := wakes(time.Microsecond), i < shortTasksMin; got != want {
			t.Errorf("short task %d wakes the worker: %t, want %t", i+1, got, want)
		}
	}
	if !wakes(shortTask / 2) {
		t.Error("a long task after short ones is left to the caller")
	}
	if !wakes(time.Microsecond) {
		t.Error("the task after a long one is begun alone")
	}
}
