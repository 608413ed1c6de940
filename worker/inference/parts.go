package inference

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/internal/console"
)

// item is a row of the data that is asked or read.
type item struct {
	Question // without IDs: the row is a text
	row      data.Example
	number   int      // of the row among all, from 0
	part     string   // of the data; "": it is not parted
	choices  []string // of the row; nil: it names none
}

// byFile is the value of EvalConfig.By that makes each file a part.
const byFile = "file"

// items are the first n rows of the data, or of each of its parts.
func (x *evaluation) items(ctx context.Context, n int) (list []item, err error) {
	counts, columns, rows := map[string]int{}, map[string]bool{}, 0
	failed := data.Rows(ctx, x.env.FS, x.spec, func(raw []byte, e data.Example, rowErr error) bool {
		if err = rowErr; err != nil {
			return false
		}
		it := item{row: e, number: rows}
		rows++
		if it.part, err = x.partOf(raw, e, columns); err != nil {
			return false
		}
		if counts[it.part] == n {
			return x.By != ""
		}
		if it.Question, err = asQuestion(e, x.m.Language); err != nil {
			return false
		}
		if it.IDs == nil && e.Schema != data.SchemaText {
			return true
		}
		var more struct{ Choices []string }
		if json.Unmarshal(raw, &more) == nil {
			it.choices = more.Choices
		}
		counts[it.part]++
		list = append(list, it)
		return x.By != "" || len(list) < n
	})
	if err = errors.Join(err, failed); err == nil && len(columns) > 0 && !columns[x.By] {
		err = fmt.Errorf("no row has a column %q, which --by names; there are %s", x.By, strings.Join(slices.Sorted(maps.Keys(columns)), ", "))
	}
	return list, err
}

// noPart is the part of rows that have nothing in the column, such as an empty cell.
const noPart = "(empty)"

// partOf is the part of the data to which a row belongs. It notes the columns of the row.
func (x *evaluation) partOf(raw []byte, e data.Example, columns map[string]bool) (string, error) {
	switch x.By {
	case "":
		return "", nil
	case byFile:
		return filepath.Base(e.File), nil
	}
	var row map[string]json.RawMessage
	if err := json.Unmarshal(raw, &row); err != nil {
		return "", err
	}
	for name := range row {
		columns[name] = true
	}
	text := ""
	if v, ok := row[x.By]; ok && json.Unmarshal(v, &text) != nil {
		text = string(v) // a number as it is written
	}
	return cmp.Or(text, noPart), nil
}

// byPart is the score of all counts, and of those of each part.
func byPart(m metric.Metric, items []item, rows [][]float64) []console.Event {
	events := []console.Event{scored(m, "", rows)}
	var parts []string
	of := map[string][][]float64{}
	for i, it := range items {
		if it.part == "" {
			return events
		}
		if of[it.part] == nil {
			parts = append(parts, it.part)
		}
		of[it.part] = append(of[it.part], rows[i])
	}
	for _, p := range parts {
		events = append(events, scored(m, p, of[p]))
	}
	return events
}

func scored(m metric.Metric, part string, rows [][]float64) console.Scored {
	around := compare.Around(m, rows)
	return console.Scored{Part: part, Metric: m.Name, Means: m.Is, Score: m.Of(rows, nil), Low: around.Low, High: around.High, Answers: len(rows), Open: m.Open}
}

// brokenMost is how many rules are told that answers break.
const brokenMost = 3

// broken tells which rules of a metric most answers break.
func broken(m metric.Metric, answers []string) (events []console.Event) {
	counts := map[string]int{}
	for _, a := range answers {
		if why := m.Why(a); why != "" {
			counts[why]++
		}
	}
	var rules []string
	for r := range counts {
		rules = append(rules, r)
	}
	slices.SortFunc(rules, func(a, b string) int { return cmp.Or(counts[b]-counts[a], strings.Compare(a, b)) })
	for _, r := range rules[:min(len(rules), brokenMost)] {
		events = append(events, console.Broken{Metric: m.Name, Rule: r, Answers: counts[r], Of: len(answers)})
	}
	return events
}

// confused tells of each class for what the model takes it.
func confused(m metric.Metric, answers []string, qs []Question) (events []console.Event) {
	table := make([][]int, len(m.Classes))
	for i := range table {
		table[i] = make([]int, len(m.Classes)+1)
	}
	for i, q := range qs {
		said := metric.ClassOf(m.Classes, answers[i])
		if said < 0 {
			said = len(m.Classes)
		}
		table[metric.ClassOf(m.Classes, q.Want)][said]++
	}
	for i, row := range table {
		c := console.Confused{Class: m.Classes[i], Taken: map[string]int{}}
		for j, n := range row {
			c.Of += n
			switch {
			case j == i:
				c.Right = n
			case j == len(m.Classes):
				c.None = n
			case n > 0:
				c.Taken[m.Classes[j]] = n
			}
		}
		events = append(events, c)
	}
	return events
}
