package reward

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"unicode"
)

// Teacher is a model behind OpenAI's completions that tells how likely it finds given tokens.
type Teacher struct {
	*Remote
	URL, Model string
}

// Text is a prompt with a sampled answer.
type Text struct {
	IDs    []int32
	From   int    // where the answer begins
	Answer string // as the student's tokenizer decodes it
}

// LogProbs returns the teacher's log-probabilities of each answer's tokens; NaN where it has given none.
func (t *Teacher) LogProbs(ctx context.Context, texts []Text) ([]Numbers, error) {
	address := strings.TrimSuffix(strings.TrimRight(t.URL, "/"), "/completions")
	if u, err := url.Parse(address); err == nil && u.Path == "" {
		address += "/v1"
	}
	requests := make([]*request, len(texts))
	for i, text := range texts {
		body, err := json.Marshal(map[string]any{"model": t.Model, "prompt": text.IDs, "echo": true, "logprobs": 0, "max_tokens": 1, "temperature": 0})
		if err != nil {
			return nil, err
		}
		q := &request{what: "train.loss.teacher", key: keyOf(fmt.Sprint("teacher ", text.From), body), n: len(text.IDs) - text.From}
		q.ask = func(ctx context.Context) (Numbers, error) {
			reply, err := t.post(ctx, address+"/completions", t.Key(t.URL), q.key, body)
			if err != nil {
				return nil, err
			}
			return text.read(reply)
		}
		requests[i] = q
	}
	if err := t.all(ctx, requests); err != nil {
		return nil, err
	}
	all := make([]Numbers, len(texts))
	for i, q := range requests {
		all[i] = q.numbers
	}
	return all, nil
}

// read takes the answer's log-probabilities out of a reply.
func (x Text) read(reply []byte) (Numbers, error) {
	var r struct {
		Choices []struct {
			Logprobs struct {
				Tokens []string
				Values Numbers `json:"token_logprobs"`
			}
		}
	}
	if json.Unmarshal(reply, &r) != nil || len(r.Choices) == 0 || len(r.Choices[0].Logprobs.Values) < len(x.IDs) || len(r.Choices[0].Logprobs.Tokens) < len(x.IDs) {
		return nil, refusal{errors.New("it gives no log-probabilities of a prompt's tokens; take a server whose completions know echo, such as skein serve or vLLM")}
	}
	got := r.Choices[0].Logprobs
	theirs := strings.Join(got.Tokens[x.From:len(x.IDs)], "")
	if ours := x.Answer; isASCII(ours) && !isSubsequence(letters(ours), letters(theirs)) {
		return nil, refusal{fmt.Errorf("it reads the tokens of %.40q as %.40q, so it has another tokenizer; take a teacher of the model's family, or train on its answers (skein data answer)", ours, theirs)}
	}
	return got.Values[x.From:len(x.IDs)], nil
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII })
}

// letters are those of a text: servers write spaces and special tokens in their own ways.
func letters(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return r
		}
		return -1
	}, text)
}

func isSubsequence(part, whole string) bool {
	for _, r := range part {
		_, after, found := strings.Cut(whole, string(r))
		if !found {
			return false
		}
		whole = after
	}
	return true
}
