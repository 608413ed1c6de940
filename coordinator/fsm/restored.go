package fsm

import (
	"fmt"
	"maps"
)

// restoreGap is how far generations and the log's index jump when a backup is restored: decisions since the
// backup are forgotten, and no other decision may get the number of a forgotten one. A client that watches
// a job asks for the events after the last index that it has seen. The gap is more than a cluster decides
// between two backups. Preparations need no gap: two workers that prepare the same job under the same
// number do the same, and workers forget their tasks of another epoch.
const restoreGap = 1_000_000

// Restored makes the state of a backup that of a new cluster; the moment is for people. The list of workers
// is not taken over: they come by themselves. A running job is queued and goes on from the newest checkpoint
// in the backup; a job that was being prepared is prepared anew.
func (s *State) Restored(at int64) *State {
	out := New()
	out.Epoch = uint64(max(at, int64(s.Epoch)+1, 1))
	out.Index, out.Sweeps = s.Index+restoreGap, maps.Clone(s.Sweeps)
	out.Models = maps.Clone(s.Models)
	e := Entry{At: at, Reason: "the coordinators were restored from a backup"}
	out.restoreServices(s, e)
	for id, old := range s.Jobs {
		j := *old
		switch j.Phase {
		case Preparing:
			j.Preparation = Preparation{Number: j.Preparation.Number}
			j.tell(out.Index, e, "restored")
		case Queued:
			j.Generation += restoreGap
			j.Parked = Parked{}
			j.tell(out.Index, e, "restored")
		case Running:
			j.Phase, j.Changed, j.Placement, j.Live = Queued, at, nil, nil
			newest, _ := j.Newest()
			j.Reason = fmt.Sprintf("%s; goes on from step %d", e.Reason, newest.Step)
			j.Generation += restoreGap
			j.tell(out.Index, Entry{At: at, Reason: j.Reason}, "restored")
		case Done, Failed, Canceled: // nothing acts on them
		}
		if !j.Phase.Final() {
			j.Ledger.Lose(at)
		}
		out.Jobs[id] = &j
		out.requests[j.Request] = id
	}
	return out
}
