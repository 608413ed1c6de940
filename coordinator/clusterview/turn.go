package clusterview

import (
	"maps"
	"time"

	"github.com/skein-ml/skein/coordinator/fsm"
	"github.com/skein-ml/skein/coordinator/membership"
	"github.com/skein-ml/skein/coordinator/recovery"
	"github.com/skein-ml/skein/coordinator/scheduler"
)

// Config is what a leader decides by.
type Config struct {
	Membership membership.Config
	Recovery   recovery.Config
	Scheduler  scheduler.Config
	// StorePatience is how long a worker may take to read a job's store.
	StorePatience time.Duration
}

// Leader is the coordinator that takes turns, or a test's.
type Leader interface {
	// State is what the log has decided so far. It is read only.
	State() *fsm.State
	// Decide puts a decision into the log, and tells whether it holds.
	Decide(e fsm.Entry) bool
	// Leads asks the other coordinators whether this one still leads.
	Leads() bool
	// Hear calls use with the leader's view. use tells whether it has changed something in the view
	// that decisions or orders depend on.
	Hear(use func(h *View) (changed bool))
}

// Turn is one round of state → decide → propose: which workers are given up, then how jobs go on that
// run or have their state in memory, then which jobs get the workers that are left. It returns what
// jobs wait for; nil if the state has changed under way, and another turn has to follow.
func Turn(now time.Time, l Leader, c Config) (waiting map[string]string) {
	var contacts membership.Seen
	l.Hear(func(h *View) bool {
		h.Forget(now, l.State())
		contacts = h.ForMembership()
		return false
	})
	lost, _ := membership.Decide(now, l.State(), contacts, c.Membership)
	for _, e := range lost {
		d, ok := e.Decision.(*fsm.Remove)
		if !ok {
			continue
		}
		if was := l.State().Workers[d.Worker]; was != nil && l.Decide(e) {
			l.Hear(func(h *View) bool {
				h.GivenUp(now, was, e.Reason)
				return false
			})
		}
	}
	s := l.State()
	var seen recovery.Seen
	var free scheduler.Seen
	l.Hear(func(h *View) bool {
		seen, free = h.ForPlacement(now, s, c.StorePatience, c.Recovery)
		return false
	})
	again := recovery.Decide(now, s, seen, c.Recovery)
	if !follow(now, l, s, again) || decideAll(l, again.Entries) > 0 {
		return nil // recovery looks at the new state first
	}
	free.Hold, free.Joining, free.Keeps = again.Hold, again.Joining, again.Keeps
	for _, e := range again.Entries { // refused: the state has moved on, and the job may still go on live
		if d, ok := e.Decision.(*fsm.Generate); ok {
			free.Hold[d.Job] = true
		}
	}
	work := scheduler.Decide(now, s, free, c.Scheduler)
	l.Hear(func(h *View) bool { return h.Queued(work) })
	decideAll(l, work.Entries)
	waiting = maps.Clone(work.Waiting) // the view has the scheduler's
	maps.Copy(waiting, again.Notes)
	return waiting
}

// follow has workers do what recovery decided. A coordinator that orders workers to stop must still
// lead: a leader that was replaced could stop a generation that the next leader has begun.
func follow(now time.Time, l Leader, s *fsm.State, d recovery.Decision) bool {
	seals := false
	l.Hear(func(h *View) bool {
		seals = h.seals(d)
		return false
	})
	if seals && !l.Leads() {
		return false
	}
	l.Hear(func(h *View) bool { return h.Follow(now, s, d) })
	return true
}

// decideAll proposes decisions, and tells how many hold.
func decideAll(l Leader, entries []fsm.Entry) int {
	for i, e := range entries {
		if !l.Decide(e) {
			return i // the decisions after this one assume that it holds
		}
	}
	return len(entries)
}
