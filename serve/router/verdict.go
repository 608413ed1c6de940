package router

import (
	"fmt"
	"math"
	"slices"
	"time"
)

const (
	windowMax   = 1000 // answers of a version that are compared
	samplesMin  = 30   // of the version in use, and for latency of the canary too
	failuresMin = 5
	sigmas      = 3 // wide intervals, because they are looked at after every answer
)

// sample is how one request was answered.
type sample struct {
	request uint64 // hash of its body
	failed  bool
	took    time.Duration
}

// window has the newest samples. The zero value is empty.
type window struct {
	samples []sample
	next    int // the oldest, once it is full
}

// add adds a sample unless it repeats one: a client that retries a bad request is no evidence.
func (w *window) add(s sample) bool {
	switch {
	case slices.ContainsFunc(w.samples, func(o sample) bool { return o.request == s.request && o.failed == s.failed }):
		return false
	case len(w.samples) < windowMax:
		w.samples = append(w.samples, s)
	default:
		w.samples[w.next], w.next = s, (w.next+1)%windowMax
	}
	return true
}

// judge says why a canary is worse than the version in use; "": that is not shown.
func judge(own, control []sample, slowdownMax float64) string {
	if len(control) < samplesMin {
		return ""
	}
	times, usual := durations(own), durations(control)
	failures, expected := len(own)-len(times), len(control)-len(usual)
	low, _ := wilson(failures, len(own))
	if _, high := wilson(expected, len(control)); failures >= failuresMin && low > high {
		return fmt.Sprintf("%d of its %d answers failed, against %d of %d of the version in use", failures, len(own), expected, len(control))
	}
	if slowdownMax == 0 || min(len(times), len(usual)) < samplesMin {
		return ""
	}
	fastest, _ := medianWithin(times)
	if _, slowest := medianWithin(usual); float64(fastest) > slowdownMax*float64(slowest) {
		return fmt.Sprintf("its median answer took %v, against %v of the version in use: more than %v times as long",
			times[len(times)/2].Round(100*time.Microsecond), usual[len(usual)/2].Round(100*time.Microsecond), slowdownMax)
	}
	return ""
}

// durations are those of the answers that did not fail, ascending.
func durations(samples []sample) (list []time.Duration) {
	for _, s := range samples {
		if !s.failed {
			list = append(list, s.took)
		}
	}
	slices.Sort(list)
	return list
}

// wilson is Wilson's score interval for k of n.
func wilson(k, n int) (low, high float64) {
	const z2 = sigmas * sigmas
	x, all := float64(k), float64(n)
	half := sigmas * math.Sqrt(x*(all-x)/all+z2/4.0)
	return (x + z2/2.0 - half) / (all + z2), (x + z2/2.0 + half) / (all + z2)
}

// medianWithin is an interval for the median, by order statistics. sorted has at least samplesMin values.
func medianWithin(sorted []time.Duration) (low, high time.Duration) {
	n := len(sorted)
	i := int((float64(n) - sigmas*math.Sqrt(float64(n))) / 2)
	return sorted[i], sorted[n-1-i]
}
