package coordinator

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/skein-ml/skein/coordinator/clusterview"
	"github.com/skein-ml/skein/coordinator/fsm"
)

// proposeTimeout bounds one turn's wait for the log.
const proposeTimeout = 5 * time.Second

// errRemoved is the error of a coordinator that was away when the others removed it.
var errRemoved = errors.New("this coordinator was removed; its folder is of no use any more: stop it, and start a new one under another id")

// loop takes turns until the coordinator ends: one for each tick, and one as soon as the state has
// changed or a worker has reported something new.
func (c *Coordinator) loop() {
	tick := time.NewTicker(c.config.Tick)
	defer tick.Stop()
	defer c.stepDown()
	c.turned = time.Now()
	leader, removed := "", false
	for {
		if !removed && c.node.Removed() {
			removed = true
			c.config.Logger.Error(errRemoved.Error(), "id", c.config.ID)
		}
		if l := c.node.Leader().ID; l != "" && l != leader {
			leader = l
			c.metrics.leaderChanges.Inc()
		}
		changed := c.node.Changed()
		var heard <-chan struct{} // nil while somebody else leads
		if r := c.leading(); r != nil {
			heard = r.changed()
		}
		c.turn(time.Now())
		select {
		case <-c.ctx.Done():
			return
		case <-c.node.Failed():
			c.config.Logger.Error("this coordinator cannot go on", "err", c.node.Err())
			c.end()
			return
		case <-tick.C:
		case <-changed:
		case <-heard:
		}
	}
}

// leading is the leadership of this coordinator; nil if another one leads.
func (c *Coordinator) leading() *leadership {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leadership
}

// stepDown ends the leadership, and with it all sessions of workers.
func (c *Coordinator) stepDown() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leadership != nil {
		c.leadership.end()
		c.leadership = nil
	}
}

// lead begins a leadership once the state has everything that was acknowledged.
func (c *Coordinator) lead(term uint64) *leadership {
	ctx, cancel := context.WithTimeout(c.ctx, proposeTimeout)
	defer cancel()
	if _, err := c.node.Read(ctx); err != nil {
		return nil
	}
	r := &leadership{term: term, memory: newMemory(time.Now())} // the read may have taken its time
	r.ctx, r.end = context.WithCancel(c.ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leadership = r
	c.config.Logger.Info("this coordinator leads", "id", c.config.ID, "term", term)
	return r
}

// turn is one round of state → decide → propose.
func (c *Coordinator) turn(now time.Time) {
	away := now.Sub(c.turned) // since the last turn began: this process may have been stopped within it
	c.turned = now
	term, leads := c.node.Leads()
	r := c.leading()
	if r != nil && (!leads || r.term != term) {
		c.stepDown()
		r = nil
	}
	if !leads {
		return
	}
	if r == nil {
		if r = c.lead(term); r == nil {
			return
		}
	} else if away > c.config.Membership.Lease/2 { // this process was stopped or starved: it has heard nobody
		r.missed(now)
	}
	c.keepHistories(now, r.memory)
	c.advanceSweeps(r)
	r.forget(c.node.State())
	waiting := clusterview.Turn(now, leadingCoordinator{c, r}, clusterview.Config{
		Membership: c.config.Membership, Recovery: c.config.Recovery, Scheduler: c.config.Scheduler, StorePatience: c.config.StorePatience,
	})
	if waiting != nil {
		c.explain(r, waiting)
	}
}

// leadingCoordinator is a coordinator while it leads.
type leadingCoordinator struct {
	c *Coordinator
	r *leadership
}

// State implements clusterview.Leader.
func (l leadingCoordinator) State() *fsm.State { return l.c.node.State() }

// Decide implements clusterview.Leader.
func (l leadingCoordinator) Decide(e fsm.Entry) bool { return l.c.decide(l.r, e) }

// Leads implements clusterview.Leader.
func (l leadingCoordinator) Leads() bool {
	ctx, cancel := context.WithTimeout(l.r.ctx, proposeTimeout)
	defer cancel()
	_, err := l.c.node.Read(ctx)
	return err == nil
}

// Hear implements clusterview.Leader.
func (l leadingCoordinator) Hear(use func(*clusterview.View) bool) {
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	l.r.wake(use(l.r.heard))
}

// explain keeps what jobs wait for, and logs it when it changes.
func (c *Coordinator) explain(r *leadership, waiting map[string]string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for job, why := range waiting {
		if r.waiting[job] != why {
			c.config.Logger.Info("waits", "job", job, "reason", why)
		}
	}
	if !maps.Equal(r.waiting, waiting) {
		r.wakeWatchers() // they show the reasons
	}
	r.waiting = waiting
}

// decide proposes a decision, and tells whether it holds.
func (c *Coordinator) decide(r *leadership, e fsm.Entry) bool {
	ctx, cancel := context.WithTimeout(r.ctx, proposeTimeout)
	defer cancel()
	result, err := c.propose(ctx, e)
	if err == nil {
		err = result.Err
	}
	if err != nil {
		c.config.Logger.Warn("a decision did not hold", "kind", e.Decision.Kind(), "reason", e.Reason, "err", err)
		return false
	}
	c.config.Logger.Info("decided", "kind", e.Decision.Kind(), "job", result.Job, "reason", e.Reason)
	return true
}

// propose stamps an entry and puts it into the log.
func (c *Coordinator) propose(ctx context.Context, e fsm.Entry) (fsm.Result, error) {
	began := time.Now()
	e.At, e.Spent = began.UnixMilli(), c.spent(e.Decision)
	result, err := c.node.Propose(ctx, e)
	c.metrics.proposed(began, e.Decision.Kind(), result, err)
	return result, err
}
