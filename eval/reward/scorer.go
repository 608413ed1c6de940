package reward

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"regexp"

	"github.com/skein-ml/skein/eval/judge"
)

// Group is a prompt with sampled answers. It is what a program behind a URL gets.
type Group struct {
	Prompt      json.RawMessage `json:"prompt"` // a list of messages, or plain text
	Completions []string        `json:"completions"`
	Answer      string          `json:"answer,omitempty"`  // the row's right one
	Columns     json.RawMessage `json:"columns,omitempty"` // the row's other columns

	Question string `json:"-"` // the prompt as a judge reads it
}

// Scorer adds up the rewards of answers.
type Scorer struct {
	*Remote
	Rules                       []Rule
	URL                         string // "": no program is asked
	Judge, JudgeModel, Criteria string // Judge is "": no model is asked
}

// rewardMax is the largest size of a reward. Squares of larger ones may overflow.
const rewardMax = 1e30

// Score returns the rewards of each group's answers; NaN for one that a server has given none.
func (s *Scorer) Score(ctx context.Context, groups []Group) ([]Numbers, error) {
	type place struct{ group, answer int }
	rewards := make([]Numbers, len(groups))
	var requests []*request
	var places []place
	for g, group := range groups {
		rewards[g] = make(Numbers, len(group.Completions))
		for i, text := range group.Completions {
			for _, rule := range s.Rules {
				rewards[g][i] += rule.Score(text, group.Answer)
			}
			if s.Judge != "" {
				requests, places = append(requests, s.judged(group, text)), append(places, place{g, i})
			}
		}
		if s.URL != "" {
			q, err := s.posted(group)
			if err != nil {
				return nil, err
			}
			requests, places = append(requests, q), append(places, place{g, 0})
		}
	}
	if err := s.all(ctx, requests); err != nil {
		return nil, err
	}
	for i, q := range requests {
		for j, x := range q.numbers {
			if math.Abs(x) > rewardMax {
				x = math.NaN()
			}
			rewards[places[i].group][places[i].answer+j] += x
		}
	}
	return rewards, nil
}

// notNumbers are what Python writes into JSON, which has no such numbers.
var notNumbers = regexp.MustCompile(`-?Infinity|NaN`)

// posted is the request to the program.
func (s *Scorer) posted(g Group) (*request, error) {
	body, err := json.Marshal(g)
	q := &request{what: "train.loss.reward.url", key: keyOf("url", body), n: len(g.Completions)}
	q.ask = func(ctx context.Context) (Numbers, error) {
		reply, err := s.post(ctx, s.URL, s.Key(s.URL), q.key, body)
		if err != nil {
			return nil, err
		}
		var r struct{ Rewards Numbers }
		text := notNumbers.ReplaceAll(reply, []byte("null"))
		if json.Unmarshal(text, &r) != nil && json.Unmarshal(text, &r.Rewards) != nil || len(r.Rewards) != q.n {
			return nil, refusal{fmt.Errorf(`it answers %.100q; it has to answer {"rewards": […]} with a number for each of the %d completions`, reply, q.n)}
		}
		return r.Rewards, nil
	}
	return q, err
}

// judged is the request to the judge.
func (s *Scorer) judged(g Group, answer string) *request {
	c := judge.Client{URL: s.Judge, Model: s.JudgeModel, Key: s.Key(s.Judge)}
	what := judge.Single{Question: g.Question, Want: g.Answer, Answer: answer, Criteria: s.Criteria}
	body, _ := json.Marshal(what) // texts
	return &request{what: "train.loss.reward.judge", key: keyOf("judge "+s.JudgeModel, body), n: 1, ask: func(ctx context.Context) (Numbers, error) {
		score, err := c.Score(ctx, what)
		return Numbers{score}, err
	}}
}
