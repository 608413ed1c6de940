package main

import (
	"encoding/json"
	"html"
	"strings"
	"testing"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/delta"
	"github.com/skein-ml/skein/internal/short"
)

func TestAJobAndItsReportSayHowFarEachLayerHasMoved(t *testing.T) {
	t.Parallel()
	for _, c := range short.Sample(2, []struct {
		settings     string
		parts, ranks int
	}{
		{"", 4, 7}, {"adapter: {rank: 4}", 2, 3}, {"adapter: {rank: 4, dora: true, layers: '1'}", 1, 3}, {"method: ia3", 2, 0}, {"method: prompt", 0, 0},
	}) {
		j := sweepJob(t, c.settings)
		out := strings.TrimSpace(mustRun(t, j, "train", "-f", "job.yaml", "-o", "json", "--set", "train.steps=4"))
		var done console.Done
		if err := json.Unmarshal([]byte(out[strings.LastIndexByte(out, '\n'):]), &done); err != nil {
			t.Fatal(err)
		}
		d, page := done.Delta, html.UnescapeString(mustRun(t, j, "report", "./checkpoints", "--out", "-"))
		if c.parts == 0 {
			if d != nil || strings.Contains(page, "What changed") {
				t.Errorf("%s: %+v", c.settings, d)
			}
			continue
		}
		if d == nil || len(d.Layers) < min(c.parts, 3) || len(d.Layers) > c.parts || len(d.All.Held) != c.ranks || d.All.Change <= 0 {
			t.Fatalf("%s: %+v in\n%s", c.settings, d, out)
		}
		// The job has measured its own weights, the report those of the checkpoint.
		for _, want := range append(d.Advice, "<td>"+delta.Percent(d.Layers[0].Change)+"</td>") {
			if !strings.Contains(page, want) {
				t.Errorf("%s: the report lacks %q", c.settings, want)
			}
		}
	}
}
