package scheduler

import (
	"slices"
	"strings"

	"github.com/skein-ml/skein/coordinator/fsm"
)

// preempts chooses running jobs of lower priority whose workers would do for a job that needs more
// workers than are free: the lowest priority first, of equals the youngest job, and none if the workers of
// all of them would not be enough. The chosen jobs stop at a step boundary with a checkpoint, and wait in
// the queue. The text says which they are; it is empty if there are none, or ends with "; ". Where jobs are not
// enough, replicas of services of lower priority drain.
func (d *decision) preempts(j *fsm.Job, free, need int) string {
	var victims []string
	if len(d.serving) > 0 {
		for _, w := range d.fit(j) {
			free += oneIf(d.vacates(w) && d.promised[w.Name] == "")
		}
	}
	for _, v := range d.running() {
		if free >= need || v.Priority >= j.Priority {
			break
		}
		n := 0
		for _, w := range d.fit(j) {
			if d.busy[w.Name] == v.ID {
				n++
			}
		}
		if d.preempt[v.ID] == "" && n > 0 {
			free += n
			victims = append(victims, v.ID)
		}
	}
	var replicas []yield
	if free < need && len(d.serving) > 0 {
		replicas = d.yielding(j.Priority, d.fit(j))
		replicas = replicas[:min(len(replicas), need-free)]
	}
	if free+len(replicas) < need {
		return ""
	}
	for _, y := range replicas {
		d.retire(y.service, y.replica, j.ID+" has a higher priority and needs its worker")
	}
	if len(victims) == 0 {
		return ""
	}
	for _, v := range victims {
		d.preempt[v] = j.ID
	}
	return "gets the workers of " + strings.Join(victims, ", ") + ", of lower priority, after their next step; "
}

// running lists the jobs that run, the lowest priority first and of equals the youngest. The list is made
// once for all jobs of a queue, which may be long.
func (d *decision) running() []*fsm.Job {
	if d.runs == nil {
		d.runs = slices.DeleteFunc(slices.Clone(d.s.Waiting()), func(j *fsm.Job) bool { return j.Phase != fsm.Running })
		slices.Reverse(d.runs)
		slices.SortStableFunc(d.runs, func(a, b *fsm.Job) int { return a.Priority - b.Priority })
	}
	return d.runs
}
