package advise

import (
	"math"
	"math/rand/v2"
	"slices"

	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/eval/metric"
)

// Projection is the score that an adapter is expected to reach on more rows than it was tried on.
type Projection struct {
	Rows   int              `json:"rows"`
	Score  float64          `json:"score"`
	Within compare.Interval `json:"within"`
}

// reach is how many times the rows of the largest trial a projection may have.
const reach = 16

// draws is the number of resamplings behind a projection's interval.
const draws = 1000

// curve is a learning curve: the error, which is the loss or what a score lacks of 100, falls as a power of the rows.
type curve struct {
	metric metric.Metric
	points []Trial // by ascending rows
}

// logError is the logarithm of the error of a trial on the given questions. A perfect score counts as half an answer wrong.
func (c curve) logError(t Trial, drawn []int) float64 {
	score := c.metric.Of(t.counts, drawn)
	if c.metric.Open {
		return math.Log(max(score, 1e-6))
	}
	return math.Log(max(100-score, 50/float64(len(t.counts))))
}

// line fits the logarithms of errors by least squares. The slope is between -1 and 0: more rows do no harm, and no task is
// known whose error falls faster for long. scatter is the standard deviation of the points around the line.
func (c curve) line(y []float64) (slope, scatter float64) {
	n := float64(len(y))
	var meanX, meanY, xx, xy, yy float64
	for i, t := range c.points {
		meanX, meanY = meanX+math.Log(float64(t.Rows))/n, meanY+y[i]/n
	}
	for i, t := range c.points {
		dx, dy := math.Log(float64(t.Rows))-meanX, y[i]-meanY
		xx, xy, yy = xx+dx*dx, xy+dx*dy, yy+dy*dy
	}
	return min(0, max(-1, xy/xx)), math.Sqrt(max(0, yy-xy*xy/xx) / max(1, n-2))
}

// at projects the curve from its last point. The interval has the chance in the choice of questions, and the scatter of the
// trials around the curve; not the chance that the curve has another shape.
func (c curve) at(rows int) Projection {
	last := len(c.points) - 1
	y := make([]float64, len(c.points))
	score := func(drawn []int, noise func() float64) float64 {
		for i, t := range c.points {
			y[i] = c.logError(t, drawn) + noise()
		}
		slope, _ := c.line(y)
		left := math.Exp(y[last] + slope*math.Log(float64(rows)/float64(c.points[last].Rows)))
		if c.metric.Open {
			return left
		}
		return max(0, 100-left)
	}
	p := Projection{Rows: rows, Score: score(nil, func() float64 { return 0 })}
	_, scatter := c.line(y)
	rng := rand.New(rand.NewPCG(1, 0))
	scores, drawn := make([]float64, draws), make([]int, len(c.points[last].counts))
	for i := range scores {
		for j := range drawn {
			drawn[j] = rng.IntN(len(drawn))
		}
		scores[i] = score(drawn, func() float64 { return scatter * rng.NormFloat64() })
	}
	slices.Sort(scores)
	p.Within = compare.Interval{Low: min(p.Score, scores[draws/40]), High: max(p.Score, scores[draws-1-draws/40])}
	if !c.metric.Open { // resampling cannot vary answers that are all wrong or all right
		measured := c.points[last]
		p.Within.Low, p.Within.High = min(p.Within.Low, max(p.Score-(measured.Score-measured.Within.Low), measured.Within.Low)), max(p.Within.High, measured.Within.High)
	}
	return p
}

// projections are for all rows that there are, and for twice and four times as many, as far as the curve reaches.
func (e evidence) projections() []Projection {
	c, list := curve{e.metric, e.of(WayAdapter)}, []Projection{}
	if len(c.points) < 2 {
		return list
	}
	tried := c.points[len(c.points)-1].Rows
	sizes := []int{e.rows, 2 * e.rows, 4 * e.rows}
	if e.rows > reach*tried {
		sizes = []int{reach / 4 * tried, reach * tried}
	}
	for _, rows := range sizes {
		if 2*rows >= 3*tried && rows <= reach*tried {
			list = append(list, c.at(rows))
		}
	}
	return list
}
