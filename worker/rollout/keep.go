package rollout

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"path/filepath"
	"strings"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/shard"
)

// row is a sampled answer as it is kept. It is read as a prompt with its completion, see docs/formats/rollouts.md.
type row struct {
	Step       int64           `json:"step"`
	Prompt     json.RawMessage `json:"prompt"`
	Completion any             `json:"completion"`
	Tools      json.RawMessage `json:"tools,omitempty"`
	Reward     *float64        `json:"reward,omitempty"`
	Cut        bool            `json:"cut,omitempty"`
}

// keep writes the answers of a rank in a step. A step that is run again writes the same.
func (s *Sampler) keep(step int64, r shard.Rank, groups []*group) error {
	if len(groups) == 0 {
		return nil
	}
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	for _, g := range groups {
		for _, a := range g.answers {
			line := row{Step: step, Prompt: g.Prompt, Completion: a.text, Tools: g.Tools, Reward: s.rewardOf(a), Cut: a.Cut}
			if g.Prompt[0] == '[' {
				line.Completion = []map[string]string{{"role": "assistant", "content": a.text}}
			}
			if err := enc.Encode(line); err != nil {
				return err
			}
		}
	}
	s.ranks[r].shown = groups[0]
	if err := s.FS.MkdirAll(s.Dir); err != nil {
		return err
	}
	return vfs.AdviseOnSpace(vfs.ReplaceFile(s.FS, filepath.Join(s.Dir, fmt.Sprintf("step-%08d-rank-%04d.jsonl", step, r)), b.Bytes()))
}

func (s *Sampler) rewardOf(a answer) *float64 {
	if s.Scorer == nil || math.IsNaN(a.Reward) {
		return nil
	}
	return &a.Reward
}

// Shown are the best and the worst answer to the first prompt of rank 0, if that rank is here.
func (s *Sampler) Shown() (events []console.Sampled) {
	b := s.ranks[0]
	if b == nil || b.shown == nil {
		return nil
	}
	best, worst := 0, 0
	for i, a := range b.shown.answers {
		if a.Reward > b.shown.answers[best].Reward {
			best = i
		}
		if a.Reward < b.shown.answers[worst].Reward {
			worst = i
		}
	}
	for _, i := range []int{best, worst} {
		if a := b.shown.answers[i]; len(events) == 0 || worst != best {
			events = append(events, console.Sampled{Step: s.step, Prompt: b.shown.question, Answer: strings.TrimSpace(a.text), Reward: s.rewardOf(a)})
		}
	}
	return events
}
