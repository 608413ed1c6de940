package inference

import (
	"context"
	"slices"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/eval/mistake"
	"github.com/skein-ml/skein/internal/console"
)

// Mistakes are the wrong answers of an evaluation, kind by kind, the most frequent kind first.
type Mistakes struct {
	Spec data.Spec // by which the rows were read
	List []Mistake
}

// Mistake is a wrong answer.
type Mistake struct {
	Row                          int // number of its row among those of [data.Rows], from 0
	Kind, Question, Answer, Want string
}

// kindsMax is how many kinds of mistakes are told.
const kindsMax = 12

// mistakes groups the wrong answers, and hands them to whoever will review them.
func (x *evaluation) mistakes(metrics []metric.Metric, of []item) (events []console.Event) {
	found := Mistakes{Spec: x.spec}
	groups := mistake.Groups(mistake.Kinds(metrics, x.answers))
	for n, g := range groups {
		for _, i := range g.Answers {
			found.List = append(found.List, Mistake{Row: of[i].number, Kind: g.Kind, Question: of[i].Text, Answer: x.answers[i].Text, Want: of[i].Want})
		}
		if n < kindsMax {
			first := found.List[len(found.List)-len(g.Answers)]
			events = append(events, console.Wrong{Kind: g.Kind, Answers: len(g.Answers), Of: len(of), Prompt: first.Question, Answer: first.Answer, Want: first.Want})
		}
	}
	if len(groups) > kindsMax {
		events = append(events, console.Note{Text: console.Plural(len(groups)-kindsMax, "rarer kind") + " of mistakes are not listed; --page shows all"})
	}
	if x.Mistakes != nil {
		x.Mistakes(found)
	}
	return events
}

// answerEach is [Model.AnswerAll] that also tells how each answer ended.
func (m Model) answerEach(ctx context.Context, qs []Question, tokensMax int, over func(i int, a mistake.Answer)) error {
	for from := 0; from < len(qs); {
		n, err := m.some(ctx, qs[from:], tokensMax, func(i int, ids []int32) {
			cut := len(ids) > 0 && !slices.Contains(m.Language.Stop, ids[len(ids)-1])
			over(from+i, mistake.Answer{Text: m.text(ids), Want: qs[from+i].Want, CutOff: cut, NoRoom: len(ids) == 0})
		})
		if err != nil {
			return err
		}
		from += n
	}
	return nil
}

// noteLeak tells how many of the questions the model was trained on, although their file was not among its training data.
func (x *evaluation) noteLeak(ctx context.Context, items []item) {
	if x.known {
		return
	}
	trained, leaked := originOf(x.env.FS, x.Model, x.m.base.Model).questions(ctx, x.env.FS), 0
	for _, it := range items {
		if question, _ := it.row.Keys(); trained[question] {
			leaked++
		}
	}
	if leaked > 0 {
		x.env.Note("the model's training data has %d of these %s, so its scores may be too good; evaluate it on rows that it has not seen", leaked, console.Plural(len(items), "question"))
	}
}
