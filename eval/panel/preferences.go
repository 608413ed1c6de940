package panel

import (
	"encoding/json"
	"path/filepath"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
)

// SavePreferences writes the pairs of which more than half of the people prefer one answer, as TRL reads preference data: prompt,
// chosen and rejected are all lists of messages, or all texts. It does nothing if there is no verdict since the last time.
func (p *Panel) SavePreferences() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.unsaved {
		return nil
	}
	var rows []byte
	for i, v := range p.tally(p.people()...) {
		chosen, ok := v.majority()
		if !ok {
			continue
		}
		pair := p.Pairs[i]
		row, err := encode(struct {
			Prompt   json.RawMessage `json:"prompt"`
			Chosen   any             `json:"chosen"`
			Rejected any             `json:"rejected"`
			Tools    json.RawMessage `json:"tools,omitempty"`
			Model    string          `json:"chosen_model"`
			Votes    int             `json:"votes"`
			Judges   int             `json:"judges"`
		}{pair.Prompt, pair.completion(chosen), pair.completion(1 - chosen), pair.Tools, p.Models[chosen], v[chosen], v.all()})
		if err != nil {
			return err
		}
		rows = append(append(rows, data.WithOrigin(row, pair.Origin)...), '\n')
	}
	err := vfs.ReplaceFile(p.cfg.FS, filepath.Join(p.cfg.Dir, PreferencesName), rows)
	p.unsaved = err != nil
	return vfs.AdviseOnSpace(err)
}

// completion is a model's answer in the form of the prompt.
func (p Pair) completion(model int) any {
	if len(p.Prompt) > 0 && p.Prompt[0] == '"' {
		return p.Space + p.Answers[model]
	}
	return []struct {
		Role    string `json:"role"`
		Content string `json:"content"`
	}{{"assistant", p.Answers[model]}}
}
