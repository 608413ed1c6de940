// Package mistake says which answers of a model are wrong, and sorts them by what is wrong with them.
package mistake

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/internal/console"
)

// Answer is what a model has said, with the reference.
type Answer struct {
	Text, Want string
	CutOff     bool // it reached the limit of tokens
	NoRoom     bool // the question alone fills the sequence
}

// scoreMin is the score of a single answer below which it is wrong.
const scoreMin = 50

// Kinds names the mistake in each answer; "" for an answer that is right. An answer is wrong if it differs from its reference and one
// of the metrics scores it below 50. Without metrics, every difference is a mistake.
func Kinds(metrics []metric.Metric, answers []Answer) []string {
	if len(metrics) == 0 {
		metrics = []metric.Metric{named("exact_match")}
	}
	classes, kinds := classesOf(metrics, answers), make([]string, len(answers))
	for i, a := range answers {
		a.Text, a.Want = strings.TrimSpace(a.Text), strings.TrimSpace(a.Want)
		if at := slices.IndexFunc(metrics, func(m metric.Metric) bool { return fails(m, a.Text, a.Want) }); at >= 0 && a.Text != a.Want {
			kinds[i] = cmp.Or(ofOutput(a), ofFormat(metrics[at], a), ofJSON(a), ofText(a, classes))
		}
	}
	return kinds
}

func named(name string) metric.Metric {
	m, err := metric.Find(name)
	if err != nil {
		panic(err) // the names are those of package metric
	}
	return m
}

var match, equalJSON, chrF = named("match"), named("json_equal"), named("chrf")

func fails(m metric.Metric, answer, want string) bool {
	return m.Score(m.Count(answer, []string{want})) < scoreMin
}

// classBytesMax is the length of the longest reference that is taken for a class.
const classBytesMax = 48

// classesOf are the classes of a metric, or the references if they are few and short and most of them repeat; nil otherwise.
func classesOf(metrics []metric.Metric, answers []Answer) []string {
	for _, m := range metrics {
		if m.Classes != nil {
			return m.Classes
		}
	}
	var wanted []string
	for _, a := range answers {
		if len(a.Want) > classBytesMax {
			return nil
		}
		wanted = append(wanted, strings.TrimSpace(a.Want))
	}
	classes, err := metric.Classes(wanted)
	if err != nil || 2*len(classes) > len(wanted) {
		return nil
	}
	return classes
}

// ofOutput is a mistake that shows without the reference.
func ofOutput(a Answer) string {
	switch {
	case a.NoRoom:
		return "question longer than --sequence-length"
	case a.Text == "":
		return "empty"
	case loops(a.Text) && !loops(a.Want):
		return "repeats itself"
	case a.CutOff && !strings.HasPrefix(a.Text, a.Want):
		return "cut off at --max-new-tokens"
	}
	return ""
}

// loops tells whether a text ends in at least three copies of the same piece, over at least 24 bytes.
func loops(text string) bool {
	const periodMax, bytesMin = 200, 24
	for period := 1; period <= min(periodMax, len(text)/3); period++ {
		if span := max(3*period, bytesMin); span <= len(text) && text[len(text)-span:len(text)-period] == text[len(text)-span+period:] {
			return true
		}
	}
	return false
}

// ofFormat is the rule that an answer breaks, of a metric that checks its form: schema=, regex=, words= or characters=.
func ofFormat(m metric.Metric, a Answer) string {
	switch {
	case m.Why != nil:
		return "breaks the schema: " + m.Why(a.Text)
	case strings.Contains(m.Name, "="):
		return "fails " + m.Name
	}
	return ""
}

// ofJSON is the mistake in an answer whose reference is a JSON object or array.
func ofJSON(a Answer) string {
	if !json.Valid([]byte(a.Want)) || !strings.ContainsAny(a.Want[:1], "{[") {
		return ""
	}
	if !json.Valid([]byte(a.Text)) {
		if from, to := strings.IndexAny(a.Text, "{["), strings.LastIndexAny(a.Text, "}]"); 0 <= from && from < to && json.Valid([]byte(a.Text[from:to+1])) {
			return "text around the JSON"
		}
		return "not JSON"
	}
	if !fails(equalJSON, a.Text, a.Want) {
		return "JSON in another order or spacing"
	}
	var got, want map[string]json.RawMessage
	if json.Unmarshal([]byte(a.Text), &got) != nil || json.Unmarshal([]byte(a.Want), &want) != nil {
		return "other JSON"
	}
	keys := slices.Sorted(maps.Keys(want))
	for _, key := range keys {
		if got[key] == nil {
			return "JSON without " + quoted(key)
		}
	}
	for _, key := range keys {
		if fails(equalJSON, string(got[key]), string(want[key])) {
			return "wrong value of " + quoted(key)
		}
	}
	return "JSON with extra keys"
}

var number = regexp.MustCompile(`-?\d+(?:[.,]\d+)*`)

// ofText is the mistake in any other answer.
func ofText(a Answer, classes []string) string {
	said, right := metric.ClassOf(classes, a.Text), metric.ClassOf(classes, a.Want)
	words := func(text string) string {
		return " " + strings.Join(strings.FieldsFunc(strings.ToLower(text), func(r rune) bool { return strings.ContainsRune(" \t\n.,;:!?\"()", r) }), " ") + " "
	}
	got, want := words(a.Text), words(a.Want)
	switch {
	case said >= 0 && right >= 0 && said != right:
		return fmt.Sprintf("%s taken for %s", quoted(classes[right]), quoted(classes[said]))
	case got != want && number.ReplaceAllString(got, "0") == number.ReplaceAllString(want, "0"), number.FindString(a.Want) == a.Want && !strings.Contains(got, want) && number.MatchString(a.Text):
		return "wrong number"
	case got == want || !fails(match, a.Text, a.Want):
		return "other case or punctuation"
	case strings.Contains(got, want):
		return "right answer with extra text"
	case classes != nil:
		return "none of the classes"
	case strings.Contains(want, got):
		return "only a part of the answer"
	case !fails(chrF, a.Text, a.Want):
		return "close to the answer"
	}
	return "another answer"
}

func quoted(text string) string { return fmt.Sprintf("%q", console.Clip(text, 40)) }

// Group is the answers with one kind of mistake, by their places in the list.
type Group struct {
	Kind    string
	Answers []int
}

// Groups sorts the result of [Kinds], the largest group first.
func Groups(kinds []string) (groups []Group) {
	of := map[string][]int{}
	for i, kind := range kinds {
		if kind != "" {
			of[kind] = append(of[kind], i)
		}
	}
	for kind, answers := range of {
		groups = append(groups, Group{kind, answers})
	}
	slices.SortFunc(groups, func(a, b Group) int { return cmp.Or(len(b.Answers)-len(a.Answers), strings.Compare(a.Kind, b.Kind)) })
	return groups
}
