package cpu

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/skein-ml/skein/device/cpu/kernel"
)

// While other threads want the processors, a run of shortTasksMin tasks that took less than shortTask each makes the
// caller begin the next one alone. It wakes the workers when that task turns out to be longer.
const (
	shortTask     = 150 * time.Microsecond
	shortTasksMin = 4
)

// pool runs the pieces of one task at a time on the caller (worker 0) and on
// workers 1 to n−1, goroutines that live as long as the pool.
type pool struct {
	task  kernel.Task // the current task; it is written before left
	count int64
	left  atomic.Int64 // number of pieces that no worker has taken yet; a worker takes piece left−1
	open  atomic.Int64 // number of pieces that are not done

	workers []poolWorker // [0] is the caller
	done    chan struct{}
	waiting atomic.Bool // whether the caller sleeps until done
	closed  atomic.Bool
	ended   sync.WaitGroup

	failure atomic.Pointer[failure] // first panic in the task

	spinner    spinner
	shortTasks int           // short tasks in a row; the caller's
	wakeAt     time.Duration // when the caller wakes the workers for the current task; 0: it has
}

type poolWorker struct {
	parked atomic.Bool
	wake   chan struct{} // capacity 1, because only the goroutine that sets parked to false sends
	_      [40]byte      // fills the cache line, so that workers do not share one
}

// failure is the value of a panic in a piece.
type failure struct{ value any }

func newPool(workers int) *pool {
	p := &pool{workers: make([]poolWorker, workers), done: make(chan struct{}, 1)}
	p.spinner.init(workers)
	for i := 1; i < workers; i++ {
		p.workers[i].wake = make(chan struct{}, 1)
		p.ended.Add(1)
		go p.live(i)
	}
	return p
}

func (p *pool) Workers() int { return len(p.workers) }

// Run computes pieces [0, n) of t and returns when all are done.
func (p *pool) Run(n int, t kernel.Task) {
	if n <= 0 {
		return
	}
	if n == 1 || len(p.workers) == 1 {
		for i := range n {
			t.Piece(i, 0)
		}
		return
	}
	p.task, p.count = t, int64(n)
	p.open.Store(int64(n))
	p.left.Store(int64(n))
	var long time.Duration // from when on the task is a long one; 0: it is not timed
	if p.spinner.contended() {
		long = p.spinner.now() + shortTask
	}
	if long != 0 && p.shortTasks >= shortTasksMin {
		p.wakeAt = long
	} else {
		p.wakeUp(n - 1)
	}
	p.drain(0)
	p.await()
	if p.shortTasks++; long == 0 || p.spinner.now() > long {
		p.shortTasks = 0
	}
	p.task, p.wakeAt = nil, 0
	if f := p.failure.Swap(nil); f != nil {
		panic(f.value)
	}
}

func (p *pool) wakeUp(n int) {
	for i := 1; i < len(p.workers) && n > 0; i++ {
		if w := &p.workers[i]; w.parked.CompareAndSwap(true, false) {
			w.wake <- struct{}{}
			n--
		}
	}
}

// await returns when all pieces are done. It first spins and then sleeps. A worker that is late in leaving an
// earlier task may wake it too early, so it checks again.
func (p *pool) await() {
	for {
		if p.spinner.spin(func() bool { return p.open.Load() == 0 }) {
			return
		}
		p.waiting.Store(true)
		if p.open.Load() == 0 && p.waiting.CompareAndSwap(true, false) {
			return
		}
		<-p.done // the goroutine that sets waiting to false sends once
	}
}

// drain computes pieces until all are taken.
func (p *pool) drain(worker int) {
	for p.take(worker) {
	}
}

// take computes pieces. again is true if a piece panicked: the panic is kept for Run, and the other pieces still
// have to be computed.
func (p *pool) take(worker int) (again bool) {
	defer func() {
		if v := recover(); v != nil {
			p.failure.CompareAndSwap(nil, &failure{v})
			p.finish()
			again = true
		}
	}()
	for {
		n := p.left.Load()
		if n == 0 {
			return false
		}
		// A worker that has taken a piece keeps the task from ending, so it is safe to read the task after that,
		// even if n was loaded during an older task.
		if p.left.CompareAndSwap(n, n-1) {
			if worker == 0 && p.wakeAt != 0 && p.spinner.now() > p.wakeAt {
				p.wakeAt = 0
				p.wakeUp(int(n - 1))
			}
			p.task.Piece(int(p.count-n), worker)
			p.finish()
		}
	}
}

func (p *pool) finish() {
	if p.open.Add(-1) == 0 && p.waiting.CompareAndSwap(true, false) {
		p.done <- struct{}{}
	}
}

// live is the main loop of worker i.
func (p *pool) live(i int) {
	defer p.ended.Done()
	w := &p.workers[i]
	ready := func() bool { return p.left.Load() > 0 || p.closed.Load() }
	for {
		if !p.spinner.spin(ready) {
			w.parked.Store(true)
			if !ready() || !w.parked.CompareAndSwap(true, false) {
				<-w.wake
			}
		}
		if p.closed.Load() {
			return
		}
		p.drain(i)
	}
}

// close ends the workers. No task may run then or later.
func (p *pool) close() {
	p.closed.Store(true)
	p.wakeUp(len(p.workers))
	p.ended.Wait()
}
