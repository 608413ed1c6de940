package inference

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/eval/judge"
	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
)

// preferred is the metric of pairs: the share of a model's answers that a judge prefers, a tie being half.
var preferred = metric.Share("preferred", "answers that the judge prefers")

// verdictBytesMax is the most that a kept verdict has.
const verdictBytesMax = 16

// Remember keeps the verdicts of a judge beside prepared data.
func Remember(fsys vfs.FS, cacheDir string, j *judge.Judge) error {
	dir := filepath.Join(cacheDir, "verdicts")
	j.Known = func(name string) (string, bool) {
		b, err := vfs.ReadFile(fsys, filepath.Join(dir, name), verdictBytesMax)
		return string(b), err == nil
	}
	j.Keep = func(name, verdict string) error {
		return vfs.ReplaceFile(fsys, filepath.Join(dir, name), []byte(verdict))
	}
	return fsys.MkdirAll(dir)
}

// ask has a judge compare the answers of the tuned model with those of its rivals.
func (x *comparison) ask(ctx context.Context, tuned *contestant, rivals []*contestant) error {
	j := x.Judge
	if j == nil {
		return nil
	}
	if err := Remember(x.env.FS, x.env.CacheDir, j); err != nil {
		return err
	}
	pairs := make([][]judge.Pair, len(rivals))
	requests, tokens := 0, judge.Usage{}
	for i, r := range rivals {
		for k, q := range x.asked {
			pairs[i] = append(pairs[i], judge.Pair{Question: q.question(), Want: q.want, One: tuned.answers[k], Other: r.answers[k]})
		}
		n, t := j.Ahead(pairs[i])
		requests, tokens.In, tokens.Out = requests+n, tokens.In+t.In, tokens.Out+t.Out
	}
	x.env.Note("%s gets %s of about %s tokens, and writes at most %s; verdicts of an earlier run are kept. Ctrl-C ends it, and the same command goes on there",
		j.Model, console.Plural(requests, "request"), console.Count(int64(tokens.In)), console.Count(int64(tokens.Out)))
	for i, r := range rivals {
		result, err := j.Compare(ctx, pairs[i])
		if err != nil {
			return err
		}
		x.tellJudged(r.name, result)
	}
	return nil
}

// question is a question as a judge reads it: of a chat, all that was said before the answer.
func (a asked) question() string {
	if len(a.msgs) == 1 {
		return a.msgs[0].Content
	}
	var b strings.Builder
	for _, m := range a.msgs {
		fmt.Fprintf(&b, "%s: %s\n\n", m.Role, m.Content)
	}
	return cmp.Or(strings.TrimSuffix(b.String(), "\n\n"), a.Prompt)
}

// tellJudged tells what the judge has said. Pairs without both verdicts are left out.
func (x *comparison) tellJudged(rival string, r *judge.Result) {
	ev := console.Judged{Judge: x.Judge.Model, Model: "tuned", With: rival, Flipped: r.Flipped, Missing: r.Missing}
	if r.Decided > 0 {
		first := float64(r.First) / float64(r.Decided)
		ev.First = &first
	}
	var mine, theirs [][]float64
	for _, s := range r.Scores {
		switch s {
		case 1:
			ev.Won++
		case 0:
			ev.Lost++
		case 0.5:
			ev.Tied++
		default:
			continue
		}
		mine, theirs = append(mine, []float64{s, 1}), append(theirs, []float64{1 - s, 1})
	}
	x.env.Tell(ev)
	if len(mine) > 0 {
		x.tell(rival, "the judgement of "+x.Judge.Model, compare.Paired(preferred, mine, theirs), len(mine), x.known != "")
	}
}
