package console

import (
	"fmt"
	"strings"
)

// Figures are what a loss on preferences or rewards tells beside its value, by name.
type Figures map[string]float64

// figureFormats says how figures are written, and in which order. Counts are left out where they are 0.
var figureFormats = []struct {
	name, format string
	factor       float64
	always       bool
}{
	{"reward", "reward %.3f", 1, true}, {"margin", "margin %+.3f", 1, true}, {"accuracy", "accuracy %.0f %%", 100, true},
	{"chosen", "chosen %+.3f", 1, true}, {"rejected", "rejected %+.3f", 1, true}, {"length", "%.0f tokens an answer", 1, true},
	{"cut", "%.0f %% cut off", 100, false}, {"equal", "%.0f %% of groups alike", 100, false}, {"unscored", "%.0f without a reward", 1, false},
}

// join writes the figures, each behind a separator.
func (f Figures) join(separator string) string {
	var b strings.Builder
	for _, x := range figureFormats {
		if v, there := f[x.name]; there && (x.always || v != 0) {
			b.WriteString(separator + fmt.Sprintf(x.format, v*x.factor))
		}
	}
	return b.String()
}

// rewarded tells whether the loss is only the negative reward, and so is not shown.
func (f Figures) rewarded() bool {
	_, there := f["reward"]
	return there
}

// Sampled is an answer that the model has sampled to be trained on.
type Sampled struct {
	Step   int64    `json:"step"`
	Prompt string   `json:"prompt"`
	Answer string   `json:"answer"`
	Reward *float64 `json:"reward,omitempty"` // nil: it has none
}

// Name implements Event.
func (Sampled) Name() string { return "sampled" }

// Line implements Event.
func (e Sampled) Line() string {
	line := fmt.Sprintf("step %d · %s → %s", e.Step, Clip(oneLine(e.Prompt), 200), Clip(oneLine(e.Answer), 400))
	if e.Reward != nil {
		line += fmt.Sprintf("   (reward %.3g)", *e.Reward)
	}
	return line
}
