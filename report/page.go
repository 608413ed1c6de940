package report

import (
	_ "embed"
	"fmt"
	"strconv"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"
)

// The page is a tree of nodes that escape their texts. html/template would keep every exported method in the program,
// which is a tenth of its size.

//go:embed page.css
var style string

func (v view) page() g.Node {
	sub := v.Phase
	if v.ID != v.Name {
		sub = v.ID + " · " + sub
	}
	return h.Doctype(h.HTML(h.Lang("en"),
		h.Head(h.Meta(h.Charset("utf-8")), h.Meta(h.Name("viewport"), h.Content("width=device-width, initial-scale=1")),
			h.Meta(g.Attr("http-equiv", "Content-Security-Policy"), h.Content("default-src 'none'; style-src 'unsafe-inline'")),
			h.TitleEl(g.Text(v.Name+" · Skein")), h.StyleEl(g.Raw(style))),
		h.Body(
			h.H1(g.Text(v.Name)), h.Div(h.Class("sub"), g.Text(sub)),
			h.P(h.Class(fmt.Sprint("verdict ", v.Verdict.Tone)), g.Text(v.Verdict.Text)),
			g.If(v.Reason != "", h.P(g.Text("It failed: "+v.Reason))),
			h.Dl(h.Class("figures"), g.Map(v.Figures, func(f fact) g.Node { return h.Div(h.Dt(g.Text(f.Name)), h.Dd(g.Text(f.Value))) })),
			h.Div(h.Class("charts"), g.Map(v.Charts, chart.figure), g.If(len(v.Charts) == 0, h.P(h.Class("sub"), g.Text("No curves are known of this job.")))),
			g.Iff(len(v.Answers) > 0, v.answersTable),
			g.Iff(v.Delta != nil, v.Delta.section),
			h.Div(h.Class("two"), h.Section(facts("Model and data", v.Data)), h.Section(g.If(len(v.Cost) > 0, facts("What it took", v.Cost)))),
			facts("Settings", v.Settings), facts("What the weights were made of", v.Lineage),
			g.If(len(v.Chain) > 0, h.Table(h.Class("facts"), h.THead(h.Tr(head("Checkpoint"), head("Weights, sha256"))), g.Map(v.Chain, func(l Link) g.Node {
				return h.Tr(rowHead(fmt.Sprint("step ", l.Step)), h.Td(h.Code(g.Text(l.Weights))))
			}))),
			h.P(h.Small(g.Textf("Made by Skein %s on %s. The weights depend on settings, model and data alone: the same job gives the same bits.", v.Build, v.Made))),
		)))
}

func head(text string) g.Node    { return h.Th(g.Text(text)) }
func rowHead(text string) g.Node { return h.Th(g.Attr("scope", "row"), g.Text(text)) }

func facts(title string, list []fact) g.Node {
	return g.Group{h.H2(g.Text(title)), h.Table(h.Class("facts"), g.Map(list, func(f fact) g.Node { return h.Tr(rowHead(f.Name), h.Td(g.Text(f.Value))) }))}
}

func (v view) answersTable() g.Node {
	return g.Group{h.H2(g.Text("Answers")), h.Table(h.Class("answers"),
		h.THead(h.Tr(head("Question"), g.Map(v.AnswerHeads, head), g.If(v.Wanted, head("In the data")))),
		g.Map(v.Answers, func(a answered) g.Node {
			cell := func(s said) g.Node { return h.Td(g.If(s.Right, h.Class("right")), g.Text(s.Text)) }
			return h.Tr(rowHead(a.Prompt), g.Map(a.Answers, cell), g.If(v.Wanted, h.Td(g.Text(a.Want))))
		}))}
}

// element is one of SVG, with attributes as names and values in turn.
func element(name, text string, attributes ...string) g.Node {
	var children []g.Node
	for i := 0; i < len(attributes); i += 2 {
		children = append(children, g.Attr(attributes[i], attributes[i+1]))
	}
	return g.El(name, append(children, g.Text(text))...)
}

func (c chart) figure() g.Node {
	width, height := strconv.Itoa(c.Width), strconv.Itoa(c.Height)
	at := func(t tick) string { return strconv.FormatFloat(t.At, 'f', 1, 64) }
	return h.Figure(g.If(c.Main, h.Class("main")),
		h.FigCaption(g.Text(c.Title), g.Map(c.Lines, func(l line) g.Node { return g.If(l.Label != "", h.Span(h.Class(l.Class), g.Text("— "+l.Label))) })),
		h.SVG(g.Attr("viewBox", "0 0 "+width+" "+height), h.Role("img"), h.Aria("label", c.Title+" over the steps"),
			g.Map(c.Up, func(t tick) g.Node {
				return g.Group{element("line", "", "class", "grid", "x1", "52", "x2", width, "y1", at(t), "y2", at(t)),
					element("text", t.Text, "x", "46", "y", at(t), "dy", "4", "text-anchor", "end")}
			}),
			g.Map(c.Across, func(t tick) g.Node {
				return element("text", t.Text, "x", at(t), "y", height, "dy", "-5", "text-anchor", map[bool]string{true: "end", false: "middle"}[t.Edge])
			}),
			g.Map(c.Lines, func(l line) g.Node { return element("polyline", "", "class", l.Class, "points", l.Points) })))
}

func (d *deltaView) section() g.Node {
	row := func(r deltaRow) g.Node {
		return h.Tr(rowHead(r.Name), h.Td(g.Text(r.Change)), h.Td(h.Class("length"), h.I(h.Style(fmt.Sprintf("width: calc(%.3f * 100%%)", r.Bar)))),
			g.Map(r.Held, func(s shade) g.Node {
				return h.Td(h.Class("share"), h.Style(fmt.Sprintf("background: color-mix(in srgb, var(--train) %d%%, transparent)", s.Percent)), g.Text(s.Text))
			}))
	}
	ranks := g.Map(d.Ranks, func(r int) g.Node { return h.Th(h.Class("share"), g.Textf("r%d", r)) })
	return h.Section(h.Class("delta"), h.H2(g.Text("What changed")), g.Map(d.Advice, func(text string) g.Node { return h.P(g.Text(text)) }),
		h.P(h.Class("sub"), g.Text(d.About)), h.Div(h.Class("two"), g.Map(d.Tables, func(t deltaTable) g.Node {
			return h.Div(h.Table(h.THead(h.Tr(head(t.Title), h.Th(h.ColSpan("2"), g.Text("Moved by")), ranks)), g.Map(t.Rows, row)))
		})))
}
