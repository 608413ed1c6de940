package advise

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"strings"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/data/source"
	"github.com/skein-ml/skein/worker/admit"
)

// Limits of a sample. Data of any size is read once, and so much of it is kept.
const (
	sampleRows  = 20_000
	sampleBytes = 64 << 20
)

// Sizes of the trials.
const (
	trialTokens  = 20_000 // of the largest one, if the user names no number of rows
	trialRowsMin = 24
)

// sample is a random part of the distinct rows, in a random order. Both follow from the rows' content alone.
type sample struct {
	train, held []data.Example
	distinct    int  // rows of the whole data; estimated if the sample does not have all
	copies      int  // rows that repeat one of those
	questions   bool // whether the held-out rows are questions with answers
}

// entry is a distinct row while the data is read.
type entry struct {
	hash         [sha256.Size]byte
	row          data.Example
	bytes, times int
}

// readSample keeps the rows with the smallest hashes.
func readSample(ctx context.Context, env admit.Env, c Config) (*sample, error) {
	files, err := admit.FetchData(ctx, env, c.Data, source.Train)
	if err != nil {
		return nil, err
	}
	spec := c.Rows
	spec.Train, spec.Called = files, "DATA"
	_, end := env.Working("reading the data")
	defer end()
	var kept []entry
	var cut []byte // rows with hashes from here on are left out
	all, size := 0, 0
	err = data.Examples(ctx, env.FS, spec, false, func(e data.Example) bool {
		row := e.JSON()
		hash := sha256.Sum256(row)
		if all++; cut == nil || bytes.Compare(hash[:], cut) < 0 {
			kept, size = append(kept, entry{hash, e, len(row), 1}), size+len(row)
		}
		if len(kept) >= 2*sampleRows || size >= 2*sampleBytes {
			kept, size, cut = trim(kept, cut)
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	if all == 0 {
		return nil, errors.New("DATA: the files hold no rows")
	}
	kept, _, _ = trim(kept, cut)
	s, seen := &sample{}, 0
	for _, e := range kept {
		s.train, seen = append(s.train, e.row), seen+e.times
	}
	s.distinct = int(int64(all) * int64(len(kept)) / int64(seen))
	s.copies = all - s.distinct
	return s, nil
}

// trim sorts entries, joins equal ones, and drops those beyond the limits. It returns their size and the first hash that is left out.
func trim(entries []entry, cut []byte) (kept []entry, size int, _ []byte) {
	slices.SortStableFunc(entries, func(a, b entry) int { return bytes.Compare(a.hash[:], b.hash[:]) })
	for _, e := range entries {
		switch n := len(kept); {
		case n > 0 && kept[n-1].hash == e.hash:
			kept[n-1].times += e.times
		case n == sampleRows || size >= sampleBytes:
			return kept, size, e.hash[:]
		default:
			kept, size = append(kept, e), size+e.bytes
		}
	}
	return kept, size, cut
}

// holdOut sets up to n rows aside: questions, if enough rows are.
func (s *sample) holdOut(n int) {
	n = min(n, len(s.train)/4)
	var rest []data.Example
	for _, e := range s.train {
		if isQuestion(e) && len(s.held) < n {
			s.held = append(s.held, e)
		} else {
			rest = append(rest, e)
		}
	}
	if s.questions = len(s.held) == n; s.questions {
		s.train = rest
	} else {
		s.held, s.train = s.train[:n], s.train[n:]
	}
}

// flatten makes prompts with completions of the chats, and tells whether there were any.
func (s *sample) flatten() (found bool) {
	for i, e := range s.train {
		if len(e.Messages) == 0 {
			continue
		}
		var prompt strings.Builder
		last := len(e.Messages) - 1
		for _, m := range e.Messages[:last] {
			prompt.WriteString(m.Content + "\n")
		}
		s.train[i], found = data.Example{File: e.File, Line: e.Line, Schema: data.SchemaCompletion, Prompt: prompt.String(), Completion: e.Messages[last].Content}, true
	}
	return found
}

func isQuestion(e data.Example) bool {
	_, _, _, ok := e.Question()
	return ok
}

// questionOf is the text that a row asks: the prompt, or the last turn before the answer.
func questionOf(e data.Example) string {
	msgs, prompt, _, _ := e.Question()
	if len(msgs) > 0 {
		return msgs[len(msgs)-1].Content
	}
	return prompt
}

func answerOf(e data.Example) string {
	_, _, answer, _ := e.Question()
	return strings.TrimSpace(answer)
}

// measureRows counts the tokens of the rows that the largest trial trains on, and chooses the lengths that follow from them.
func (s *study) measureRows() error {
	sum := 0
	for _, e := range s.train {
		if n := len(s.tokens); s.TrialRows > 0 && n == s.TrialRows || s.TrialRows == 0 && n >= trialRowsMin && sum >= trialTokens {
			break
		}
		ids, _, err := admit.Tokens(s.language.Encoder, e)
		if err != nil {
			return &data.RowError{File: e.File, Line: e.Line, Err: err}
		}
		s.tokens, sum = append(s.tokens, len(ids)), sum+len(ids)
	}
	sorted := slices.Sorted(slices.Values(s.tokens))
	s.longest = sorted[len(sorted)-1-len(sorted)/100]
	s.context = min(max(1024, 4*s.longest), 4096, s.shape.MaxPositions)
	if s.MaxNewTokens == 0 {
		for _, e := range s.held {
			s.MaxNewTokens = max(s.MaxNewTokens, 2*len(s.language.Tokenizer.Encode(answerOf(e), false)))
		}
		s.MaxNewTokens = min(max(s.MaxNewTokens, 8), 256)
	}
	return nil
}

// rowTokens is the mean length of a row.
func (s *study) rowTokens() float64 {
	sum := 0
	for _, n := range s.tokens {
		sum += n
	}
	return float64(sum) / float64(len(s.tokens))
}

// targets estimates how many tokens of the whole data are trained on.
func (s *study) targets() int64 {
	sum := 0.0
	for _, row := range s.report.Trials[0].losses {
		sum += row[1]
	}
	return int64(sum / float64(len(s.held)) * float64(s.distinct))
}
