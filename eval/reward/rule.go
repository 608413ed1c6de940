// Package reward says what sampled answers are worth: by rules, by a program behind a URL, or by a judging model. It also
// asks a teacher how likely their tokens are. What a server has answered is kept in a [Journal], and never asked again.
package reward

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"

	"github.com/skein-ml/skein/eval/metric"
)

// Rule is a reward that needs no program.
type Rule struct {
	Name   string
	Factor float64
	Needs  bool                               // whether it compares with the row's right answer
	score  func(answer, right string) float64 // from 0 to 1
}

// Score is the reward of an answer.
func (r Rule) Score(answer, right string) float64 { return float64(r.Factor * r.score(answer, right)) }

// factored is a rule behind a factor.
var factored = regexp.MustCompile(`(?s)^\s*(-?[0-9.]+(?:[eE][-+]?[0-9]+)?)\s*\*\s*(.*)$`)

// ParseRule reads a rule, such as "number" or "0.2*words=..20".
func ParseRule(text string) (r Rule, err error) {
	r = Rule{Name: text, Factor: 1}
	if m := factored.FindStringSubmatch(text); m != nil {
		if r.Factor, err = strconv.ParseFloat(m[1], 64); err != nil || math.Abs(r.Factor) > 1e6 {
			return r, fmt.Errorf("%.60q: its factor is no number of at most a million", text)
		}
		r.Name = m[2]
	}
	if r.score, r.Needs, err = scorer(r.Name); err != nil {
		return r, fmt.Errorf("%.60q: %w", text, err)
	}
	return r, nil
}

func scorer(name string) (score func(answer, right string) float64, needs bool, err error) {
	kind, argument, _ := strings.Cut(name, "=")
	var m metric.Metric
	switch kind {
	case "exact":
		return func(answer, right string) float64 {
			return worth(strings.TrimSpace(answer) == strings.TrimSpace(right))
		}, true, nil
	case "contains":
		return func(answer, right string) float64 {
			return worth(strings.Contains(strings.ToLower(answer), strings.ToLower(strings.TrimSpace(right))))
		}, true, nil
	case "number":
		return func(answer, right string) float64 {
			a, b := lastNumber(answer), lastNumber(right)
			return worth(a != nil && b != nil && a.Cmp(b) == 0)
		}, true, nil
	case "brevity":
		most, err := strconv.Atoi(argument)
		if err != nil || most < 1 {
			return nil, false, errors.New("write the words at which it is 0, as brevity=50")
		}
		return func(answer, _ string) float64 { return max(0, 1-float64(len(strings.Fields(answer)))/float64(most)) }, false, nil
	case "schema":
		m, err = metric.Schema("schema", []byte(argument))
	case "regex", "words", "characters", "json":
		m, err = metric.Find(name)
	default:
		if m, err = metric.Find(name); err != nil || m.Count == nil || m.For != nil {
			return nil, false, errors.New("known are exact, contains, number, brevity=WORDS, regex=PATTERN, words=RANGE, characters=RANGE, json, schema=JSON, and metrics of single answers, such as match, f1 and chrf")
		}
		needs = true
	}
	return func(answer, right string) float64 { return m.Score(m.Count(answer, []string{right})) / 100 }, needs, err
}

func worth(right bool) float64 {
	if right {
		return 1
	}
	return 0
}

// number is a decimal number, with or without commas between thousands.
var number = regexp.MustCompile(`-?(?:\d{1,3}(?:,\d{3})+\b|\d+)(?:\.\d+)?`)

// lastNumber is the last number of a text; nil if it has none. A dash behind a letter or a digit is no sign.
func lastNumber(text string) *big.Rat {
	all := number.FindAllStringIndex(text, -1)
	if len(all) == 0 {
		return nil
	}
	lo, hi := all[len(all)-1][0], all[len(all)-1][1]
	if text[lo] == '-' && lo > 0 && !strings.ContainsRune(" \t\n=:({[$*", rune(text[lo-1])) {
		lo++
	}
	x, _ := new(big.Rat).SetString(strings.ReplaceAll(text[lo:min(hi, lo+400)], ",", ""))
	return x
}
