package compare

import "math"

// Wins compares two models that were judged question by question: the first has won and lost so many of all, and the rest are ties.
// The interval is that of Bonett and Price (2012), which adds a win and a loss, so three wins of three do not look certain. The
// test is the sign test.
func Wins(won, lost, of int) Difference {
	if of == 0 {
		return Difference{Within: Interval{-100, 100}, Chance: 1, Verdict: Unclear}
	}
	n := float64(of + 2)
	up, down := float64(won+1)/n, float64(lost+1)/n
	half := quantile95 * math.Sqrt((up+down-(up-down)*(up-down))/n)
	d := Difference{
		By: 100 * float64(won-lost) / float64(of), Within: Interval{100 * max(-1, up-down-half), 100 * min(1, up-down+half)},
		Chance: signTest(won, lost),
	}
	d.decide()
	return d
}

// Tally counts the questions that the first model alone answers rightly, and those of the second. ok is false unless each answer is
// either right or wrong.
func Tally(one, other [][]float64) (won, lost int, ok bool) {
	if _, ok := rightOnes(append(append([][]float64{}, one...), other...)); !ok {
		return 0, 0, false
	}
	for i := range one {
		switch {
		case one[i][0] > other[i][0]:
			won++
		case one[i][0] < other[i][0]:
			lost++
		}
	}
	return won, lost, true
}

// Agreement is how alike several judges sort the same items.
type Agreement struct {
	Items int     `json:"items"` // that at least two have judged
	Share float64 `json:"share"` // of the pairs of verdicts on one item that are equal, from 0 to 100
	// Alpha is Krippendorff's α for nominal data: 1 is full agreement, 0 that of chance. It is nil where it has no value, because all
	// verdicts are the same.
	Alpha *float64 `json:"alpha,omitempty"`
}

// Agree measures agreement. counts has for each item how many judges chose each category.
func Agree(counts [][]int) (a Agreement) {
	var totals []float64
	all, equal := 0.0, 0.0
	for _, item := range counts {
		judges := 0
		for _, n := range item {
			judges += n
		}
		if judges < 2 {
			continue
		}
		a.Items++
		all += float64(judges)
		for category, n := range item {
			if category == len(totals) {
				totals = append(totals, 0)
			}
			totals[category] += float64(n)
			equal += float64(n*(n-1)) / float64(judges-1)
		}
	}
	if a.Items == 0 {
		return a
	}
	a.Share = 100 * equal / all
	expected := all * all
	for _, n := range totals {
		expected -= n * n
	}
	if expected > 0 {
		a.Alpha = new(1 - (all-1)*(all-equal)/expected)
	}
	return a
}
