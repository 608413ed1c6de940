package clusterview

import (
	"fmt"
	"maps"
	"time"

	"github.com/skein-ml/skein/coordinator/fsm"
	"github.com/skein-ml/skein/coordinator/membership"
	"github.com/skein-ml/skein/coordinator/recovery"
	"github.com/skein-ml/skein/coordinator/scheduler"
)

// strays lists the tasks that the log does not order any more, by worker.
func (h *View) strays(s *fsm.State) map[string]recovery.Stray {
	strays := map[string]recovery.Stray{}
	for name, c := range h.contacts {
		if c.connected && !c.strayed.IsZero() && s.Is(name, c.incarnation) {
			strays[name] = recovery.Stray{Task: c.runs.String(), Since: c.strayed}
		}
	}
	return strays
}

// alive lists the workers whose session stands.
func (h *View) alive(s *fsm.State) map[string]bool {
	alive := map[string]bool{}
	for name, c := range h.contacts {
		alive[name] = c.connected && s.Is(name, c.incarnation)
	}
	return alive
}

// ForMembership is the view that membership decides by.
func (h *View) ForMembership() membership.Seen {
	seen := membership.Seen{Since: h.since, Contacts: map[string]membership.Contact{}, Accused: map[string]membership.Accusation{}}
	for name, c := range h.contacts {
		seen.Contacts[name] = membership.Contact{Incarnation: c.incarnation, Process: c.process, Connected: c.connected, Heard: c.heard, Pinged: c.pinged, Broke: c.broke}
	}
	for name, a := range h.accused {
		seen.Accused[name] = a.Accusation
	}
	return seen
}

// ForPlacement is the view that recovery and the scheduler decide by, of one state and one moment: a
// worker that only one of them knew of could be given away with steps in its memory that no other
// worker has. The scheduler's view lacks the decision that recovery makes of that moment. patience is
// how long a worker may take to read a job's store.
func (h *View) ForPlacement(now time.Time, s *fsm.State, patience time.Duration, c recovery.Config) (recovery.Seen, scheduler.Seen) {
	again, work := h.forRecovery(s), h.forScheduler(now, s, patience, c)
	again.Unreachable = c.Unreachable(now, s, again)
	work.Unreachable = again.Unreachable
	return again, work
}

func (h *View) forRecovery(s *fsm.State) recovery.Seen {
	seen := recovery.Seen{
		Alive: h.alive(s), Lost: maps.Clone(h.lost), LostAt: maps.Clone(h.lostAt), LostFrom: maps.Clone(h.lostFrom), Broken: map[string]recovery.Broken{}, Draining: maps.Clone(h.draining),
		Reads: map[string]map[string]bool{}, GaveUp: map[string]map[string]recovery.GaveUp{}, Strays: h.strays(s), Connected: map[string]time.Time{},
		LastJoin: h.lastJoin, Sealed: map[string]map[string]recovery.Sealed{}, Ending: map[string]time.Time{}, Protected: map[string]bool{},
		Warm: map[string]string{}, Promised: h.queue.Promised, Preempt: h.queue.Preempt,
	}
	for job, b := range h.broken {
		if b.preparation == 0 {
			seen.Broken[job] = b.Broken
		}
	}
	for job, reads := range h.reads {
		seen.Reads[job] = map[string]bool{}
		for worker, r := range reads {
			if by := s.BusyWith(worker); by != "" && by != job { // it cannot enter
				continue
			}
			seen.Reads[job][worker] = !r.answered.IsZero() && r.err == "" && s.Is(worker, r.incarnation)
		}
	}
	for job, gaveUp := range h.gaveUp {
		seen.GaveUp[job] = map[string]recovery.GaveUp{}
		for worker, g := range gaveUp {
			seen.GaveUp[job][worker] = *g
		}
	}
	for job, reports := range h.sealed {
		seen.Sealed[job] = maps.Clone(reports)
	}
	for job, e := range h.ending {
		seen.Ending[job] = e.at
	}
	for job, p := range h.progress {
		if j := s.Jobs[job]; j != nil && j.Generation == p.GetGeneration() {
			seen.Protected[job] = p.GetProtected()
		}
	}
	for name, c := range h.contacts {
		if c.connected {
			seen.Warm[name], seen.Connected[name] = c.warm, c.began
		}
	}
	return seen
}

func (h *View) forScheduler(now time.Time, s *fsm.State, patience time.Duration, c recovery.Config) scheduler.Seen {
	seen := scheduler.Seen{Alive: h.alive(s), LastJoin: h.lastJoin, Broken: map[string]scheduler.Broken{}, Reads: map[string]map[string]scheduler.Read{},
		Backoff: map[string]map[string]string{}, Quarantined: map[string]map[string]scheduler.Quarantine{}, Strays: map[string]scheduler.Stray{}, Promised: h.queue.Promised,
		Replicas: h.forReplicas(s)}
	for worker, stray := range h.strays(s) {
		seen.Strays[worker] = scheduler.Stray(stray)
	}
	for job, gaveUp := range h.gaveUp {
		seen.Backoff[job] = map[string]string{}
		for worker, g := range gaveUp {
			if c.Rests(now, *g) {
				seen.Backoff[job][worker] = fmt.Sprintf("left out for %s, because it gave up %d times: %s", c.GiveUpRest, g.Times, g.Reason)
			}
		}
	}
	for _, j := range s.Waiting() {
		quarantined := map[string]scheduler.Quarantine{}
		for _, d := range j.Mismatches {
			if times := c.Mismatches(now, j, d.Worker); times > 0 {
				quarantined[d.Worker] = scheduler.Quarantine{Times: times, Why: c.LeftOut(times)}
			}
		}
		seen.Quarantined[j.ID] = quarantined
	}
	for job, b := range h.broken {
		if b.preparation != 0 {
			seen.Broken[job] = scheduler.Broken{Number: b.preparation, Reason: b.Reason}
		}
	}
	for job, reads := range h.reads {
		if j := s.Jobs[job]; j == nil || j.Phase == fsm.Running { // it has its workers
			continue
		}
		seen.Reads[job] = map[string]scheduler.Read{}
		for worker, r := range reads {
			switch {
			case !s.Is(worker, r.incarnation): // the worker's new process has to be asked
			case !r.answered.IsZero():
				seen.Reads[job][worker] = scheduler.Read{Err: r.err}
			case now.Sub(r.asked) > patience:
				seen.Reads[job][worker] = scheduler.Read{Err: fmt.Sprintf("no answer for %s", patience)}
			}
		}
	}
	return seen
}
