// Package delta describes how far training has moved a model's weights, and what that suggests for the next run.
package delta

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Report is how the weights of a step differ from those of the base model.
type Report struct {
	Step int64 `json:"step"`
	Rank int   `json:"rank,omitempty"` // of the job's LoRA adapter; 0: it has none
	// Ranks are those of which parts say how much they hold.
	Ranks   []int    `json:"ranks,omitempty"`
	All     Part     `json:"all"`
	Layers  []Part   `json:"layers"`            // in the model's order, with embedding and head; frozen ones are left out
	Modules []Part   `json:"modules,omitempty"` // the same matrices by kind, such as q_proj
	Sampled bool     `json:"sampled,omitempty"` // the model is so large that samples of its rows were read
	Advice  []string `json:"advice"`
}

// Part is some of the trained matrices.
type Part struct {
	Name   string  `json:"name"`   // of a layer: layer.N
	Change float64 `json:"change"` // ‖ΔW‖ / ‖W‖, in the Frobenius norm
	// Held is, for each of the report's ranks, the share of ‖ΔW‖² that the nearest matrices of that rank have; empty: not measured.
	Held []float64 `json:"held,omitempty"`
}

// Thresholds of the advice. They are rules of thumb.
const (
	muchChange   = 0.15 // of all weights
	littleChange = 1e-4
	outlier      = 4    // times the median layer's change, or that part of it
	heldByLoRA   = 0.8  // an adapter of that rank is worth trying
	heldByLess   = 0.9  // a lower rank would do
	heldByHalf   = 0.75 // below it, an adapter uses its whole rank
)

// Percent writes a share with two or three digits.
func Percent(share float64) string {
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(100*share, 'g', 2, 64), 64)
	if share >= 0.995 {
		return fmt.Sprintf("%.0f %%", 100*share)
	}
	return strconv.FormatFloat(rounded, 'f', -1, 64) + " %"
}

// Advise says what a report suggests about the learning rate, the layers and the rank. adapter tells whether the job has
// trained one.
func (r *Report) Advise(adapter bool) []string {
	return slices.DeleteFunc([]string{r.rate(), r.freeze(adapter), r.rank(adapter)}, func(s string) bool { return s == "" })
}

// numbered are the layers proper, with their numbers and the median of their changes.
func (r *Report) numbered() (layers []Part, numbers []int, median float64) {
	var changes []float64
	for _, p := range r.Layers {
		if n, err := strconv.Atoi(strings.TrimPrefix(p.Name, "layer.")); err == nil {
			layers, numbers, changes = append(layers, p), append(numbers, n), append(changes, p.Change)
		}
	}
	if slices.Sort(changes); len(changes) > 0 {
		median = changes[len(changes)/2]
	}
	return layers, numbers, median
}

func (r *Report) rate() string {
	moved := "The trained weights have moved by " + Percent(r.All.Change)
	switch {
	case r.All.Change > muchChange:
		return moved + ", enough to forget what the model knew. Try a third of train.optimizer.learningRate, or check with skein eval compare."
	case r.All.Change < littleChange:
		return moved + ", next to nothing. If the loss has not fallen enough, raise train.optimizer.learningRate or train longer."
	}
	layers, numbers, median := r.numbered()
	if len(layers) > 2 {
		most := slices.MaxFunc(layers, func(a, b Part) int { return cmp.Compare(a.Change, b.Change) })
		if n := numbers[slices.IndexFunc(layers, func(p Part) bool { return p.Name == most.Name })]; median > 0 && most.Change > outlier*median {
			return fmt.Sprintf("Layer %d has moved %.0f times as far as the median layer. Try a lower rate there: train.optimizer.rateFactors: [layers %[1]d=0.3].", n, most.Change/median)
		}
	}
	return moved + ", which does not call for another learning rate."
}

func (r *Report) freeze(adapter bool) string {
	layers, numbers, _ := r.numbered()
	if len(layers) < 3 {
		return ""
	}
	changes := make([]float64, len(layers))
	for i, p := range layers {
		changes[i] = p.Change
	}
	slices.Sort(changes)
	upper := changes[min(3*len(changes)/4, len(changes)-2)] // not the one that has moved most
	still := slices.IndexFunc(layers, func(p Part) bool { return p.Change >= upper/outlier })
	if still <= 0 {
		return fmt.Sprintf("The layers have moved by %s to %s, and the first ones no less than a quarter as far as most: nothing suggests freezing them.", Percent(changes[0]), Percent(changes[len(changes)-1]))
	}
	text := fmt.Sprintf("The layers up to %d have moved less than a quarter as far as the others. Leaving them out saves time and memory: ", numbers[still-1])
	if adapter {
		return text + fmt.Sprintf("adapter.layers: %d-%d.", numbers[still], numbers[len(numbers)-1])
	}
	return text + fmt.Sprintf("train.freeze: [embedding, layers 0-%d].", numbers[still-1])
}

func (r *Report) rank(adapter bool) string {
	held := r.All.Held
	if len(held) == 0 {
		return ""
	}
	holding := func(share float64) int { return slices.IndexFunc(held, func(h float64) bool { return h >= share }) }
	if !adapter {
		if i := holding(heldByLoRA); i >= 0 {
			return fmt.Sprintf("Rank %d holds %s of the change, so an adapter may do as well: method: lora with adapter.rank: %[1]d.", r.Ranks[i], Percent(held[i]))
		}
		last := len(held) - 1
		return fmt.Sprintf("Rank %d holds only %s of the change. An adapter cannot make this change, though it may find another that is as good: a sweep over method shows.", r.Ranks[last], Percent(held[last]))
	}
	if i := holding(heldByLess); i >= 0 && r.Ranks[i] < r.Rank {
		return fmt.Sprintf("Rank %d holds %s of what the adapter of rank %d has changed: try adapter.rank: %[1]d.", r.Ranks[i], Percent(held[i]), r.Rank)
	}
	if i := slices.IndexFunc(r.Ranks, func(rank int) bool { return 2*rank >= r.Rank }); i >= 0 && r.Ranks[i] < r.Rank && held[i] < heldByHalf {
		return fmt.Sprintf("The adapter uses its whole rank: rank %d holds only %s of the change. Try adapter.rank: %d.", r.Ranks[i], Percent(held[i]), 2*r.Rank)
	}
	return fmt.Sprintf("No lower rank holds %s of the change: nothing suggests another than %d.", Percent(heldByLess), r.Rank)
}
