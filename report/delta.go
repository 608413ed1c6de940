package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/delta"
)

// deltaView is the section on how far the weights have moved.
type deltaView struct {
	About  string
	Advice []string
	Ranks  []int
	Tables []deltaTable
}

type deltaTable struct {
	Title string
	Rows  []deltaRow
}

type deltaRow struct {
	Name, Change string
	Bar          float64 // its share of the largest change
	Held         []shade // one for each rank
}

// shade is a cell that is the darker, the larger its share.
type shade struct {
	Text    string
	Percent int
}

func newDeltaView(d *delta.Report) *deltaView {
	if d == nil {
		return nil
	}
	v := &deltaView{Advice: d.Advice, Ranks: d.Ranks, About: "‖ΔW‖ / ‖W‖ of the trained matrices after step " + console.Count(d.Step)}
	if len(d.Ranks) > 0 {
		v.About += ", and the share of ‖ΔW‖² that each rank holds"
	}
	if d.Sampled {
		v.About += "; estimated from samples"
	}
	for _, t := range []struct {
		title string
		parts []delta.Part
	}{{"Layer", d.Layers}, {"Module", append(slices.Clip(d.Modules), d.All)}} {
		table, most := deltaTable{Title: t.title}, 1e-30
		for _, p := range t.parts {
			most = max(most, p.Change)
		}
		for _, p := range t.parts {
			row := deltaRow{Name: strings.TrimPrefix(p.Name, "layer."), Change: delta.Percent(p.Change), Bar: p.Change / most, Held: make([]shade, len(d.Ranks))}
			for i, held := range p.Held[:min(len(p.Held), len(d.Ranks))] {
				row.Held[i] = shade{fmt.Sprintf("%.0f", 100*held), int(45 * held)}
			}
			table.Rows = append(table.Rows, row)
		}
		v.Tables = append(v.Tables, table)
	}
	return v
}
