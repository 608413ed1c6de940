package delta

import (
	"fmt"
	"strings"
	"testing"
)

func TestAdviceFollowsFromTheChanges(t *testing.T) {
	even, low, flat := []float64{0.01, 0.012, 0.011, 0.01, 0.013}, []float64{0.5, 0.85, 0.95, 0.99}, []float64{0.1, 0.2, 0.35, 0.6}
	for _, c := range []struct {
		all     float64
		changes []float64
		held    []float64
		rank    int
		want    string
	}{
		{0.3, even, nil, 0, "moved by 30 %, enough to forget"},
		{2e-5, even, nil, 0, "moved by 0.002 %, next to nothing"},
		{0.01, even, nil, 0, "does not call for another learning rate"},
		{0.01, even, nil, 0, "nothing suggests freezing"},
		{0.01, []float64{0.01, 0.01, 0.01, 0.01, 0.08}, nil, 0, "Layer 4 has moved 8 times as far as the median layer. Try a lower rate there: train.optimizer.rateFactors: [layers 4=0.3]"},
		{0.01, []float64{0.01, 0.01, 0.01, 0.01, 0.08}, nil, 0, "nothing suggests freezing"},
		{0.01, []float64{0.001, 0.002, 0.01, 0.01, 0.012}, nil, 0, "train.freeze: [embedding, layers 0-1]"},
		{0.01, []float64{0.001, 0.002, 0.01, 0.01, 0.012}, nil, 8, "adapter.layers: 2-4"},
		{0.01, even, low, 0, "Rank 2 holds 85 % of the change, so an adapter may do as well"},
		{0.01, even, flat, 0, "Rank 8 holds only 60 %"},
		{0.01, even, low, 16, "try adapter.rank: 4."},
		{0.01, even, flat, 16, "Try adapter.rank: 32."},
		{0.01, even, []float64{0.3, 0.5, 0.6, 0.8}, 16, "nothing suggests another than 16"},
	} {
		r := Report{Rank: c.rank, Ranks: []int{1, 2, 4, 8}, All: Part{Change: c.all, Held: c.held}, Layers: []Part{{Name: "embedding", Change: 0.5}}}
		for i, change := range c.changes {
			r.Layers = append(r.Layers, Part{Name: fmt.Sprint("layer.", i), Change: change})
		}
		if got := strings.Join(r.Advise(c.rank > 0), "\n"); !strings.Contains(got, c.want) {
			t.Errorf("%+v:\n%s", c, got)
		}
	}
}
