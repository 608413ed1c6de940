package jobspec

import "math"

// While a job trains, it is measured on its held-out data in at most these shares of its time.
const (
	lossShare    = 0.03 // for the held-out loss
	answersShare = 0.02 // for the questions of eval.exactMatch
)

// measurementsMax is the largest number of measurements on the way that a job makes by itself.
const measurementsMax = 20

// tokenCost is about how many tokens are trained in the time in which one is generated, and answered the share of
// eval.maxNewTokens that a usual answer has.
const (
	tokenCost = 24
	answered  = 0.25
)

// MeasureCost is about how many training steps take as long as one measurement of the held-out loss over a number of
// sequences.
func (r *Resolved) MeasureCost(sequences int64) float64 {
	forward := 1. / 3 // share of a training step, whose backward computes two products for each of the forward
	if r.Job.Method != MethodFull {
		forward = 1. / 2 // the backward computes no gradients of the model's own weights
	}
	if r.Job.Train.Loss.Samples() { // sampling takes most of the time of both
		forward = 2. / 3
	}
	return forward * float64(sequences) / float64(r.Job.Train.GlobalBatch)
}

// askCost is about how many training steps take as long as the questions of eval.exactMatch.
func (r *Resolved) askCost() float64 {
	tokens := float64(r.Job.Eval.ExactMatch) * float64(r.Job.Eval.MaxNewTokens) * answered * tokenCost
	return tokens / (float64(r.Job.Train.GlobalBatch) * float64(r.Job.Data.SequenceLength))
}

// MeasureEvery returns after how many steps the held-out loss is measured if the job file does not say so, for a
// number of held-out sequences; 0: only before and after the training. The weights do not depend on it.
func (r *Resolved) MeasureEvery(sequences int64) int64 {
	steps := float64(r.Job.Train.Steps)
	every := math.Ceil(max(1, steps/measurementsMax, r.MeasureCost(sequences)/lossShare))
	if sequences == 0 || every >= steps {
		return 0
	}
	return int64(every)
}

// AskEvery returns after how many steps the questions of eval.exactMatch are asked on the way, for a job that measures
// its held-out loss every so many steps; 0: only before and after the training.
func (r *Resolved) AskEvery(every int64) int64 {
	if r.Job.Eval.ExactMatch == 0 || every == 0 {
		return 0
	}
	times := math.Ceil(max(1, r.askCost()/(answersShare*float64(every))))
	if times*float64(every) >= float64(r.Job.Train.Steps) {
		return 0
	}
	return int64(times) * every
}

// MeasureShare is about the share of the job's time that measuring takes on the way, for a number of held-out
// sequences.
func (r *Resolved) MeasureShare(every, sequences int64) float64 {
	var cost float64 // of a step
	if every > 0 {
		cost = r.MeasureCost(sequences) / float64(every)
	}
	if asks := r.AskEvery(every); asks > 0 {
		cost += r.askCost() / float64(asks)
	}
	return cost / (1 + cost)
}

// LossNoise is about how much of a difference between the held-out losses of two steps may be chance, for a number of
// target tokens.
func LossNoise(targets int64) float64 { return 1 / math.Sqrt(float64(max(targets, 1))) }
