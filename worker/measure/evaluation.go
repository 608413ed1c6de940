package measure

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/eval"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/model"
)

// Evaluation is the measurement of a model at one step, as far as it has come. After each round all workers of a team have
// the same, so if one is lost the others go on from there.
type Evaluation struct {
	Step    int64    `json:"step"`
	Batches int      `json:"batches"` // measured batches of held-out sequences
	Loss    uint64   `json:"loss"`    // the sum of their losses, as bits because JSON has no NaN
	Targets int64    `json:"targets"`
	Answers []string `json:"answers,omitempty"` // to the first questions
	Parts   []part   `json:"parts,omitempty"`   // the same losses by parts of the data, see [Evaluation.Above]
	Sums    sumBits  `json:"sums,omitzero"`     // of a job with train.loss

	Documents []part `json:"documents,omitempty"` // and by [DocumentParts], with [Sequences.ByDocument]
}

// further tells whether this evaluation has come further than another one of the same step.
func (e *Evaluation) further(o *Evaluation) bool {
	return e.Step == o.Step && (e.Batches > o.Batches || e.Batches == o.Batches && len(e.Answers) > len(o.Answers))
}

// Begin makes this the evaluation of a step, as far as any worker of the team has come with it. over tells whether the step
// was measured before; the known of worker 0 decides that.
func (e *Evaluation) Begin(ctx context.Context, t Team, step int64, known bool) (over bool, err error) {
	if e.Step != step {
		*e = Evaluation{Step: step}
	}
	type state struct {
		Evaluation
		Known bool `json:"known"`
	}
	all, err := gather(ctx, t, state{*e, known})
	if err != nil {
		return false, err
	}
	for i := range all {
		if all[i].further(e) {
			*e = all[i].Evaluation
		}
	}
	return all[0].Known, nil
}

// worthSaying is the longest measurement that is not announced.
const worthSaying = 3 * time.Second

// Sequences are held-out data and the model to measure. The weights of the model are in their packed form and up to
// date, or the hooks make them so.
type Sequences struct {
	Data     *data.Dataset
	Device   device.Device
	Model    *model.Model
	Stream   device.Stream
	Hooks    model.Hooks
	Rows     int  // sequences of one forward
	SeqLen   int  // tokens of a sequence
	OnDemand bool // weights come from the other workers, so all workers must run the model equally often
	Limit    int  // target tokens after which a worker that measures alone stops; 0: at the end of the data
	// ByDocument keeps the losses by [DocumentParts] too.
	ByDocument bool
	// Say tells people how long the measurement will take; nil: nobody listens.
	Say func(format string, args ...any)

	batch data.Batch
	meter *eval.Meter
	seen  int64 // targets
}

// run measures batch i; beyond the end of the data there are no targets.
func (q *Sequences) run(ctx context.Context, i int) (losses, error) {
	if err := ctx.Err(); err != nil || q.Limit > 0 && q.seen >= int64(q.Limit) {
		return losses{}, err
	}
	indices := make([]int64, q.Rows)
	for j := range indices {
		if indices[j] = int64(i*q.Rows + j); indices[j] >= q.Data.Len() {
			indices[j] = -1
		}
	}
	if err := q.Data.Batch(ctx, indices, &q.batch); err != nil {
		return losses{}, err
	}
	l, err := q.meter.Measure(model.Batch{IDs: q.batch.Tokens, Targets: q.batch.Targets, CuDocs: q.batch.CuDocs})
	q.seen += l.Targets
	found := losses{Targets: l.Targets}
	for _, v := range l.Blocks {
		found.Blocks = append(found.Blocks, math.Float64bits(v))
	}
	if q.ByDocument && err == nil {
		found.Documents = q.documents(i, q.meter.LastRows())
	}
	return found, err
}

// losses are [eval.Losses] as workers exchange them: as bits, because JSON has no NaN.
type losses struct {
	Blocks  []uint64 `json:"blocks"`
	Targets int64    `json:"targets"`

	Documents []document `json:"documents,omitempty"`
}

// add adds the losses of the next batch.
func (e *Evaluation) add(l losses) {
	sum := eval.Sum{Loss: math.Float64frombits(e.Loss), Targets: e.Targets}
	next := eval.Losses{Targets: l.Targets}
	for _, v := range l.Blocks {
		next.Blocks = append(next.Blocks, math.Float64frombits(v))
	}
	sum.Add(next)
	e.addDocuments(l.Documents)
	e.Batches, e.Loss, e.Targets = e.Batches+1, math.Float64bits(sum.Loss), sum.Targets
}

// HeldOut measures the loss over held-out data.
func (e *Evaluation) HeldOut(ctx context.Context, t Team, q Sequences) (eval.Result, error) {
	var err error
	if q.meter, err = eval.NewMeter(q.Device, q.Stream, q.Model, q.Hooks, q.Rows, q.SeqLen); err != nil {
		return eval.Result{}, err
	}
	defer q.meter.Close()
	first, n := e.Batches, int((q.Data.Len()+int64(q.Rows)-1)/int64(q.Rows))
	work := items[losses]{
		n: n, even: q.OnDemand, took: func(l losses) { e.addPart(e.Batches, n, l); e.add(l) },
		do: func(i int) (losses, error) { return q.run(ctx, i) },
		ahead: func(done int, each float64, of int) {
			takes := each * math.Ceil(float64(n-first)/float64(of))
			if done <= first+of && q.Say != nil && takes > worthSaying.Seconds() {
				q.Say("the held-out loss is being measured: about %s for %s on %s", console.Duration(takes),
					console.Plural(int(q.Data.Len())-first*q.Rows, "sequence"), console.Plural(of, "worker"))
			}
		},
	}
	if err := work.share(ctx, t, first); err != nil {
		return eval.Result{}, fmt.Errorf("held-out loss: %w", err)
	}
	return eval.Sum{Loss: math.Float64frombits(e.Loss), Targets: e.Targets}.Result()
}

// Answer has the team answer those of the first n questions that have no answer yet.
func (e *Evaluation) Answer(ctx context.Context, t Team, n int, answer func(i int) (string, error)) error {
	work := items[string]{n: n, do: answer, took: func(text string) { e.Answers = append(e.Answers, text) }}
	return work.share(ctx, t, len(e.Answers))
}
