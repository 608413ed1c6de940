package advise

import (
	"fmt"
	"math"
	"strings"

	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/internal/console"
)

// Widths, in characters.
const (
	scaleWidth = 31
	textWidth  = 104
)

// Text is the report for people: the trials and the curve as a drawing, the advice, and the costs.
func (r *Report) Text() string {
	var b strings.Builder
	if len(r.Trials) > 0 {
		b.WriteString(r.drawing() + "\n")
	}
	paragraph(&b, "advice", r.Advice.Summary)
	for _, reason := range r.Advice.Reasons {
		paragraph(&b, "", reason)
	}
	for _, note := range r.Notes {
		paragraph(&b, "note", note)
	}
	if len(r.Costs) > 0 {
		b.WriteString("\n" + r.costTable())
	}
	return b.String()
}

// drawing has a line for each trial and projection, with its interval on one scale.
func (r *Report) drawing() string {
	low, high := 0.0, 100.0
	if r.open {
		low, high = math.Inf(1), 0
		widen := func(in compare.Interval) { low, high = min(low, in.Low), max(high, in.High) }
		for _, t := range r.Trials {
			widen(t.Within)
		}
		for _, p := range r.Curve {
			widen(p.Within)
		}
	}
	var rows [][]string
	line := func(name string, mark rune, score float64, in compare.Interval, more ...string) {
		at := func(x float64) int {
			return min(scaleWidth-1, max(0, int(math.Round((x-low)/max(high-low, 1e-9)*(scaleWidth-1)))))
		}
		scale := []rune(strings.Repeat("·", scaleWidth))
		for i := at(in.Low); i <= at(in.High); i++ {
			scale[i] = '━'
		}
		scale[at(score)] = mark
		rows = append(rows, append([]string{name, number(score, r.open), string(scale), number(in.Low, r.open) + " to " + number(in.High, r.open)}, more...))
	}
	for i, t := range r.Trials {
		loss, prompt := "", ""
		if t.Loss != nil {
			loss = number(*t.Loss, true)
		}
		if t.Prompt > 0 {
			prompt = fmt.Sprintf("%.0f", t.Prompt)
		}
		line(t.Name, '●', t.Score, t.Within, loss, prompt)
		if t.Way == WayAdapter && (i+1 == len(r.Trials) || r.Trials[i+1].Way != WayAdapter) {
			for _, p := range r.Curve {
				line("  projected for "+rowsText(p.Rows), '○', p.Score, p.Within, "", "")
			}
		}
	}
	ends := fmt.Sprintf("%-*.3g%*.3g", scaleWidth/2, low, scaleWidth-scaleWidth/2, high)
	header := []string{fmt.Sprintf("on %d held-out rows", r.Questions), r.Metric, strings.ReplaceAll(ends, " ", "·"), "95 %", "loss", "prompt tokens"}
	if r.open {
		header = header[:4]
		for i := range rows {
			rows[i] = rows[i][:4]
		}
	}
	return console.Table(header, rows)
}

func (r *Report) costTable() string {
	var rows [][]string
	for i, c := range r.Costs {
		if i == 0 || r.Costs[i-1].Machine != c.Machine {
			price := ""
			if c.Price > 0 {
				price = fmt.Sprintf("%.2f", c.Price)
			}
			rows = append(rows, []string{c.Machine, price, "", ""})
		}
		cell := &rows[len(rows)-1][2]
		if c.Way == WayAllWeights {
			cell = &rows[len(rows)-1][3]
		}
		switch *cell = console.Duration(max(1, c.Hours*3600)); {
		case !c.Fits:
			*cell = "does not fit on one"
		case c.Money >= 0.005:
			*cell += fmt.Sprintf(" for %.2f", c.Money)
		case c.Price > 0:
			*cell += " for under 0.01"
		}
	}
	var b strings.Builder
	b.WriteString(console.Table([]string{"training on", "an hour", "adapter", "all weights"}, rows))
	paragraph(&b, "note", fmt.Sprintf("that is %s of %s, %s tokens, without loading and evaluation. This machine's speed is measured; that of GPUs is the model of `skein plan`. "+
		"Prices are assumed, in dollars; --price sets yours", console.Plural(r.Epochs, "epoch"), rowsText(r.Rows), console.Count(r.Tokens)))
	return b.String()
}

// paragraph writes a text behind a name, broken into lines.
func paragraph(b *strings.Builder, name, text string) {
	line := ""
	for word := range strings.FieldsSeq(text) {
		if line != "" && len(line)+len(word) >= textWidth {
			fmt.Fprintf(b, "%-11s%s\n", name, line)
			name, line = "", ""
		}
		line += " " + word
	}
	fmt.Fprintf(b, "%-11s%s\n", name, line)
}
