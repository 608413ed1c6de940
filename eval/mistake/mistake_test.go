package mistake

import (
	"reflect"
	"strings"
	"testing"

	"github.com/skein-ml/skein/eval/metric"
)

func TestAWrongAnswerIsNamedByItsKind(t *testing.T) {
	const object = `{"label": "4", "why": "fine"}`
	for _, c := range []struct {
		metric string
		answer Answer
		want   string
	}{
		{"exact_match", Answer{Text: " Rome ", Want: "Rome"}, ""},
		{"match", Answer{Text: "rome.", Want: "Rome"}, ""},
		{"bleu", Answer{Text: "Rome", Want: "Rome"}, ""},
		{"json", Answer{Text: "{}", Want: object}, ""},
		{"exact_match", Answer{Text: "rome.", Want: "Rome"}, "other case or punctuation"},
		{"match", Answer{Want: "Rome"}, "empty"},
		{"match", Answer{Text: "Rome"}, "another answer"},
		{"match", Answer{Want: "Rome", NoRoom: true}, "question longer than --sequence-length"},
		{"match", Answer{Text: "It is " + strings.Repeat("very ", 6) + "ve", Want: "Rome", CutOff: true}, "repeats itself"},
		{"match", Answer{Text: "The capital of", Want: "Rome", CutOff: true}, "cut off at --max-new-tokens"},
		{"match", Answer{Text: "Rome, which is", Want: "Rome", CutOff: true}, "right answer with extra text"},
		{"match", Answer{Text: "Romeo", Want: "Rome"}, "close to the answer"},
		{"match", Answer{Text: "Rome", Want: "Rome, Italy"}, "only a part of the answer"},
		{"match", Answer{Text: "Paris", Want: "Rome"}, "another answer"},
		{"match", Answer{Text: "It costs 12 euros.", Want: "It costs 13 euros."}, "wrong number"},
		{"exact_match", Answer{Text: "-4", Want: "4"}, "wrong number"},
		{"match", Answer{Text: "That is 41.", Want: "42"}, "wrong number"},
		{"words=1", Answer{Text: "It is Rome", Want: "Rome"}, "fails words=1"},
		{"json_equal", Answer{Text: "four", Want: object}, "not JSON"},
		{"json_equal", Answer{Text: "```json\n" + object + "\n```", Want: object}, "text around the JSON"},
		{"json_equal", Answer{Text: `{"label": "3"}`, Want: object}, `JSON without "why"`},
		{"json_equal", Answer{Text: `{"label": "3", "why": "fine"}`, Want: object}, `wrong value of "label"`},
		{"json_equal", Answer{Text: `{"label": "4", "why": "fine", "x": 1}`, Want: object}, "JSON with extra keys"},
		{"json_equal", Answer{Text: `[1]`, Want: object}, "other JSON"},
		{"exact_match", Answer{Text: `{"why":"fine","label":"4"}`, Want: object}, "JSON in another order or spacing"},
	} {
		if got := Kinds([]metric.Metric{named(c.metric)}, []Answer{c.answer})[0]; got != c.want {
			t.Errorf("%s of %+v: %q, want %q", c.metric, c.answer, got, c.want)
		}
	}
}

func TestMistakesAmongClassesAreGroupedByWhatIsTakenForWhat(t *testing.T) {
	var answers []Answer
	for _, pair := range [][2]string{{"bug", "bug"}, {"maybe", "bug"}, {"Bill.", "bug"}, {"bill", "bug"}, {"bug", "bill"}, {"bill", "bill"}} {
		answers = append(answers, Answer{Text: pair[0], Want: pair[1]})
	}
	want := []Group{{`"bug" taken for "bill"`, []int{2, 3}}, {`"bill" taken for "bug"`, []int{4}}, {"none of the classes", []int{1}}}
	if got := Groups(Kinds(nil, answers)); !reflect.DeepEqual(got, want) {
		t.Errorf("%+v", got)
	}
}
