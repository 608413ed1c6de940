package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-ml/skein/coordinator/fsm"
	"github.com/skein-ml/skein/internal/console"
)

// short notes why a job waits that needs so many workers: what the workers must have, which are free,
// and why the others are not. why stands before that text.
func (d *decision) short(j *fsm.Job, need int, why string) {
	var free []string
	for _, w := range d.free(j) {
		free = append(free, w.Name)
	}
	text := why + d.behind(j, need, len(free)) + "needs " + requirement(j, need)
	switch len(free) {
	case 0:
		text += "; none is free"
	case 1:
		text += fmt.Sprintf("; 1 is free (%s)", free[0])
	default:
		text += fmt.Sprintf("; %d are free (%s)", len(free), strings.Join(limited(free, namesShown), ", "))
	}
	if len(d.s.Workers) == 0 {
		text += ", because the cluster has no workers yet"
	}
	d.wait(j, "%s", strings.Join(append([]string{text}, limited(d.others(j), othersShown)...), "; "))
	if d.enough(j) { // the workers will be free some day
		d.promise(j)
	}
}

// behind names the job that keeps this one waiting although enough workers have nothing to do; empty if
// there is no such job.
func (d *decision) behind(j *fsm.Job, need, free int) string {
	first := ""
	for _, w := range d.fit(j) {
		if other := d.promised[w.Name]; other != "" && d.taken(j, w) == promisedTo(other) {
			if free++; first == "" {
				first = other
			}
		}
	}
	if first == "" || free < need {
		return ""
	}
	return "waits behind " + first + ", which comes before it; "
}

// requirement is what a job needs: 4 workers of class avx512 r1 with 3.1 GB each.
func requirement(j *fsm.Job, need int) string {
	text := "1 worker"
	if need != 1 {
		text = fmt.Sprintf("%d workers", need)
	}
	if j.Class != "" && j.Class != "auto" {
		text += " of class " + j.Class
	}
	if j.Memory > 0 {
		text += " with " + console.Bytes(j.Memory)
		if need != 1 {
			text += " each"
		}
	}
	return text
}

// others says why workers are not free; workers with the same reason share a text.
func (d *decision) others(j *fsm.Job) []string {
	return d.grouped(func(w *fsm.Worker) string { return cmp.Or(d.unfit(j, w), d.taken(j, w)) })
}

// grouped says what why says of workers; workers with the same reason share a text.
func (d *decision) grouped(why func(*fsm.Worker) string) []string {
	var reasons []string
	names := map[string][]string{}
	for _, w := range d.s.ByName() {
		reason := why(w)
		if reason == "" {
			continue
		}
		if names[reason] == nil {
			reasons = append(reasons, reason)
		}
		names[reason] = append(names[reason], w.Name)
	}
	for i, reason := range reasons {
		is := " is "
		if len(names[reason]) > 1 {
			is = " are "
		}
		reasons[i] = strings.Join(limited(names[reason], namesShown), ", ") + is + reason
	}
	return reasons
}

// How much of a long list is shown.
const (
	namesShown  = 6
	othersShown = 4
)

// limited keeps a list readable.
func limited(list []string, shown int) []string {
	if len(list) <= shown {
		return list
	}
	return append(slices.Clone(list[:shown]), fmt.Sprintf("and %d more", len(list)-shown))
}
