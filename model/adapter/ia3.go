package adapter

import (
	"slices"

	"github.com/skein-ml/skein/model/config"
)

// Factors is the name of the vector that IA3 trains for a module: by how much each factor differs from 1. It begins with
// zero, where the numbers of bf16 are dense; peft has the factors themselves.
func (m Module) Factors() string { return m.Name + ".ia3_change" }

// FactorsOfInput tells whether IA3 multiplies the inputs of the module, and not its outputs: so it does where the MLP's
// activations come back to the width of the model.
func (m Module) FactorsOfInput() bool { return m.Role == config.Down }

// FactorCount is how many factors a module has with IA3.
func (m Module) FactorCount() int {
	if m.FactorsOfInput() {
		return m.In
	}
	return m.Out
}

// queryFamilies are those in which peft scales queries and values where nothing is said; in others, keys and values.
var queryFamilies = []string{"qwen2", "qwen3", "qwen3_moe", "gemma2", "gemma3_text"}

// usualFactors tells whether a module has factors if the settings name no targets. Matrices that hold queries, keys and
// values together have one for each output.
func usualFactors(c config.Config, m Module) bool {
	if c.MixerAt(m.Layer).Recurrent() {
		return m.Role == config.Query || m.Role == config.Down
	}
	if c.Latent.Enabled() {
		return m.Role == config.KeyValueUp || m.Role == config.Down
	}
	switch m.Role {
	case config.Query:
		return m.Out > c.Heads*c.HeadDim || slices.Contains(queryFamilies, c.Family)
	case config.Key:
		return !slices.Contains(queryFamilies, c.Family)
	}
	return m.Role == config.Value || m.Role == config.Down
}
