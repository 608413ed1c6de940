package cpu

import (
	"math"
	"runtime"
	"sync/atomic"
	"time"
)

// A thread polls for spinTime, then lets other threads run between two polls, and sleeps after awakeTime. To be
// woken takes as long as a small operation: with an adapter, a step of SmolLM2 took a quarter longer when workers slept
// after 20 µs.
const (
	spinTime  = 20 * time.Microsecond
	awakeTime = 200 * time.Microsecond
)

// A gap of more than gapMin between two polls means that another thread had the processor. Its backoff is backoffFactor times
// as long, backoffMax at most. A single gap, as heartbeats and hypervisors make them, has none. Nobody spins during the backoff of a gap
// that follows another within twice that one's backoff, so a busy neighbour ends all spinning.
const (
	gapMin        = 250 * time.Microsecond
	backoffFactor = 4
	backoffMax    = 50 * time.Millisecond
)

// spinner is how the threads of a pool wait for short times. They spin only on processors that nobody else wants.
type spinner struct {
	now   func() time.Duration // a monotonic clock
	until atomic.Int64         // the time of that clock at which the backoff ends; 0: there is none
	wary  atomic.Int64         // a gap that begins before this time starts a backoff
}

func (s *spinner) init(threads int) {
	epoch := time.Now()
	s.now = func() time.Duration { return time.Since(epoch) }
	if threads > runtime.GOMAXPROCS(0) { // a thread that spins would hold up one that has work
		s.until.Store(math.MaxInt64)
	}
}

// contended tells whether other threads have wanted the processors lately. It reads the clock only during a backoff.
func (s *spinner) contended() bool {
	until := s.until.Load()
	if until == 0 {
		return false
	}
	if int64(s.now()) < until {
		return true
	}
	s.until.CompareAndSwap(until, 0)
	return false
}

// lost notes that a thread had no processor from one time to another.
func (s *spinner) lost(from, to time.Duration) {
	backoff := min(backoffFactor*(to-from), backoffMax)
	if int64(from) < s.wary.Swap(int64(to+2*backoff)) {
		s.until.Store(int64(to + backoff))
	}
}

// spin calls ready until it returns true, for up to awakeTime, and tells whether it did.
func (s *spinner) spin(ready func() bool) bool {
	if done := ready(); done || s.contended() {
		return done
	}
	start := s.now()
	for last := start; ; {
		done := false
		for i := 0; i < 32 && !done; i++ {
			done = ready()
		}
		now := s.now()
		if now-last > gapMin {
			s.lost(last, now)
			return done
		}
		if done || now-start > awakeTime {
			return done
		}
		if now-start > spinTime {
			yield()
		}
		last = now
	}
}
