package serve

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/skein-ml/skein/eval/engine"
)

// completionRequest is a request to go on with texts.
type completionRequest struct {
	settings
	Prompt   prompts `json:"prompt"`
	Logprobs *int    `json:"logprobs"`
	Echo     bool    `json:"echo"`
	Suffix   string  `json:"suffix"`
}

type completionChoice struct {
	Text     string           `json:"text"`
	Index    int              `json:"index"`
	Logprobs *completionProbs `json:"logprobs"`
	Finish   *string          `json:"finish_reason"`
}

type completionAnswer struct {
	head
	Choices []completionChoice `json:"choices"`
	Usage   *usage             `json:"usage,omitempty"`
}

// completionProbs has an entry for each token. The first token of a prompt has no probability.
type completionProbs struct {
	Tokens  []string             `json:"tokens"`
	Token   []*float64           `json:"token_logprobs"`
	Top     []map[string]float64 `json:"top_logprobs"`
	Offsets []int                `json:"text_offset"`
	end     int                  // characters so far
}

// tokenized are the prompts as tokens.
func (m *servedModel) tokenized(p prompts) ([][]int32, error) {
	var list [][]int32
	vocab := int32(m.Transformer.Config().Vocab)
	for _, ids := range p.ids {
		if i := slices.IndexFunc(ids, func(id int32) bool { return id < 0 || id >= vocab }); i >= 0 {
			return nil, refuse("prompt", fmt.Sprintf("the vocabulary has %d tokens, none with the id %d: is this the model's own tokenizer?", vocab, ids[i]))
		}
		if len(ids) == 0 {
			return nil, refuse("prompt", "the prompt is empty")
		}
		list = append(list, m.Language.IDs(ids))
	}
	for _, text := range p.texts {
		ids, err := m.Language.Prompt(text)
		if err != nil {
			return nil, refuse("prompt", err.Error())
		}
		if len(ids) >= m.SeqLen { // before the others are tokenized
			return nil, m.tooLong(len(ids))
		}
		list = append(list, ids)
	}
	if len(list) == 0 {
		return nil, refuse("prompt", "there is no prompt")
	}
	return list, nil
}

func (s *Server) completion(w http.ResponseWriter, r *http.Request) error {
	q := completionRequest{Prompt: prompts{bytesMax: s.promptMax()}}
	if err := s.readBatch(w, r, &q); err != nil {
		return err
	}
	m, err := s.model(r.Context(), q.Model)
	if err != nil {
		return err
	}
	if q.Suffix != "" {
		return refuse("suffix", "suffix is not offered: the model goes on from a text, it does not fill gaps")
	}
	g := generation{echo: q.Echo, logprobs: q.Logprobs != nil}
	if g.logprobs {
		if g.top = *q.Logprobs; g.top < 0 || g.top > topMax {
			return refuse("logprobs", fmt.Sprintf("logprobs is %d; give 0 to %d", g.top, topMax))
		}
	}
	if q.limit() == nil {
		usual := 16 // as OpenAI's route has it
		q.MaxTokens = &usual
	}
	if g.prompts, err = m.tokenized(q.Prompt); err != nil {
		return err
	}
	if g.constraint, err = m.constraints.of(&q.responseFormat, false); err != nil {
		return err
	}
	choices, err := m.submit(r.Context(), &q.settings, g)
	if err != nil {
		return err
	}
	for _, c := range choices {
		if !q.Echo {
			c.text.after(c.request.Prompt)
		}
	}
	if q.Stream {
		s.completionStream(w, r, &q, m, choices)
		return nil
	}
	a := completionAnswer{head: m.head("text_completion", "cmpl-"), Choices: make([]completionChoice, len(choices))}
	texts, err := collect(r.Context(), choices, func(d delta) { a.Choices[d.index].add(m, &q, d) })
	if err != nil {
		return err
	}
	for i, text := range texts {
		a.Choices[i].Index, a.Choices[i].Text = i, text
	}
	a.Usage = usageOf(choices)
	writeJSON(w, http.StatusOK, a)
	return nil
}

// add adds the probabilities and the end of what has come.
func (c *completionChoice) add(m *servedModel, q *completionRequest, d delta) {
	if q.Logprobs != nil {
		if c.Logprobs == nil {
			c.Logprobs = &completionProbs{}
		}
		for _, t := range d.tokens {
			c.Logprobs.add(m, t)
		}
	}
	if d.reason != "" {
		c.Finish = &d.reason
	}
}

func (p *completionProbs) add(m *servedModel, t engine.Token) {
	name := m.tokenText(t.ID)
	p.Tokens, p.Offsets = append(p.Tokens, name), append(p.Offsets, p.end)
	p.end += len([]rune(name))
	if t.Prompt && len(p.Tokens) == 1 {
		p.Token, p.Top = append(p.Token, nil), append(p.Top, nil)
		return
	}
	log := t.Logprobs.Logprob
	top := map[string]float64{}
	for _, a := range t.Logprobs.Top {
		// Halves of a character have the same text: the likelier one stays.
		if text := m.tokenText(a.ID); !has(top, text) {
			top[text] = a.Logprob
		}
	}
	p.Token, p.Top = append(p.Token, &log), append(p.Top, top)
}

func has(m map[string]float64, key string) bool {
	_, ok := m[key]
	return ok
}

func (s *Server) completionStream(w http.ResponseWriter, r *http.Request, q *completionRequest, m *servedModel, choices []*choice) {
	out, h := newEvents(w), m.head("text_completion", "cmpl-")
	err := followAll(r.Context(), choices, func(d delta) error {
		one := completionChoice{Index: d.index, Text: d.text}
		one.add(m, q, d)
		if one.Text == "" && one.Finish == nil && one.Logprobs == nil {
			return nil
		}
		return out.send(completionAnswer{head: h, Choices: []completionChoice{one}})
	}, out.ping)
	if err == nil && q.StreamOptions.IncludeUsage {
		err = out.send(completionAnswer{head: h, Choices: []completionChoice{}, Usage: usageOf(choices)})
	}
	out.close(r.Context(), err)
}
