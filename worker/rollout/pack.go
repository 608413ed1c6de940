package rollout

import (
	"math"
	"slices"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/model/loss"
)

// rankBatch is the sequences of a rank, with what the loss has counted of its answers.
type rankBatch struct {
	data.Batch
	sums  loss.Sums
	shown *group // its first one
}

// pack counts the answers of some groups, and packs those that have a gradient into sequences, in their order.
func (s *Sampler) pack(groups []*group, seqLen int) *rankBatch {
	b := &rankBatch{Batch: data.Batch{SeqLen: seqLen, CuDocs: []int32{0}}}
	for _, g := range groups {
		if s.Scorer != nil {
			for i, given := range s.GRPO.Group(g.scored(), g.draws-1, &b.sums) {
				g.answers[i].given = given
			}
		}
		for _, a := range g.answers {
			if s.Scorer == nil {
				loss.Distill{}.Count(a.Answer, &b.sums)
			}
			if a.given != 0 || a.teacher != nil && !slices.ContainsFunc(a.teacher, math.IsNaN) {
				b.add(g.prompt, a)
			}
		}
	}
	for b.Rows == 0 || len(b.Tokens) > b.Rows*seqLen || b.Rows%max(1, s.Multiple) != 0 {
		b.pad()
	}
	if s.Scorer != nil {
		b.Teacher = nil
	}
	return b
}

// add appends a document. Its last token predicts nothing, so it is left out.
func (b *rankBatch) add(prompt []int32, a answer) {
	text := slices.Concat(prompt, a.ids)
	if len(b.Tokens)+len(text)-1 > (b.Rows+1)*b.SeqLen {
		b.pad()
	}
	b.Tokens = append(b.Tokens, text[:len(text)-1]...)
	b.Targets = append(append(b.Targets, slices.Repeat([]int32{data.NoTarget}, len(prompt)-1)...), a.ids...)
	b.Teacher = append(b.Teacher, make([]float32, len(text)-1)...)
	for i, x := range a.teacher {
		b.Teacher[len(b.Teacher)-len(a.ids)+i] = float32(x)
	}
	b.CuDocs, b.Given = append(b.CuDocs, int32(len(b.Tokens))), append(b.Given, a.given)
	b.TargetCount += int64(len(a.ids))
}

// pad ends the sequence under way.
func (b *rankBatch) pad() {
	b.Rows++
	n := b.Rows*b.SeqLen - len(b.Tokens)
	if b.Padding = append(b.Padding, int32(n)); n == 0 {
		return
	}
	b.Tokens, b.Teacher = append(b.Tokens, make([]int32, n)...), append(b.Teacher, make([]float32, n)...)
	b.Targets = append(b.Targets, slices.Repeat([]int32{data.NoTarget}, n)...)
	b.CuDocs, b.Given = append(b.CuDocs, int32(len(b.Tokens))), append(b.Given, 0)
}
