package data

import (
	"reflect"
	"slices"
)

// A row of a job with train.loss becomes a unit: documents that lie side by side in one pack.
//
//	pairs    the chosen text, the rejected text
//	ratings  a document of one token if the answer is bad; the text; the prompt with the answer of another row
//	prompts  the prompt with its right answer, alone in its pack; prompts.jsonl has the row itself

// Kinds in [Report].Lost of rows that are left out.
const (
	equalAnswers = "equal"
	longPrompt   = "prompt"
)

// unit encodes the documents of an example. other is a row with another prompt, for ratings.
func (c *encoder) unit(e, other Example, purpose Purpose) ([]encoded, error) {
	texts := []Example{e}
	switch purpose {
	case Pairs:
		texts = append(texts, *e.Rejected)
	case Ratings:
		texts = append(texts, e.withAnswerOf(other))
	case Prompts: // the right answer may be longer than a sequence
		texts[0] = e.withAnswerOf(Example{Schema: e.Schema, Completion: " ?", Messages: []Message{{Role: "assistant", Content: "?", Trained: true}}})
	}
	var docs []encoded
	if e.Undesirable {
		docs = append(docs, encoded{ids: []int32{padToken}, target: []bool{false}})
	}
	for _, text := range texts {
		x, err := c.encode(text)
		if err != nil {
			return nil, err
		}
		docs = append(docs, x)
	}
	return docs, nil
}

// answerAt is the first turn of a chat that is trained on.
func (e Example) answerAt() int {
	return max(0, slices.IndexFunc(e.Messages, func(m Message) bool { return m.Trained }))
}

func (e Example) samePrompt(o Example) bool {
	return e.Prompt == o.Prompt && reflect.DeepEqual(e.Messages[:e.answerAt()], o.Messages[:o.answerAt()])
}

// withAnswerOf is an example's prompt with the answer of another one of its schema.
func (e Example) withAnswerOf(o Example) Example {
	if e.Schema == SchemaCompletion {
		e.Completion = o.Completion
	} else {
		e.Messages = slices.Concat(e.Messages[:e.answerAt()], o.Messages[o.answerAt():])
	}
	return e
}

// encodeUnits is [chunk.encode] for rows with a purpose.
func (c *chunk) encodeUnits(enc *encoder, share float64, purpose Purpose) {
	c.rows = make([]encodedRow, len(c.lines))
	examples := make([]Example, len(c.lines))
	for i, l := range c.lines {
		r := &c.rows[i]
		if r.line, r.err = l.number, l.err; r.err == nil {
			examples[i], r.err = c.read.example(l.text)
		}
	}
	for i, e := range examples {
		r, other := &c.rows[i], e
		if r.err != nil {
			continue
		}
		r.schema, r.format, r.held = e.Schema, e.Format, e.held(share)
		for back := 1; back < len(examples) && purpose == Ratings; back++ { // the nearest earlier row of the same side with another prompt
			at := (i - back + len(examples)) % len(examples)
			if o := examples[at]; c.rows[at].err == nil && o.Schema == e.Schema && !o.samePrompt(e) && o.held(share) == r.held {
				other = o
				break
			}
		}
		if r.unit, r.err = enc.unit(e, other, purpose); purpose == Prompts {
			r.prompt = e.task()
		}
	}
	c.lines = nil
}

// addUnit packs the documents of a row, unless they teach nothing or are too long.
func (s *split) addUnit(r *encodedRow, spec *Spec) error {
	docs, report, room := r.unit, &s.m.Report, spec.SequenceLength
	texts := docs[max(0, len(docs)-2):]
	report.Examples++
	for _, kind := range texts[0].lost {
		report.lose(kind)
	}
	tokens := 0
	for _, x := range docs {
		tokens += len(x.ids)
	}
	switch {
	case spec.Purpose == Pairs && slices.Equal(texts[0].ids, texts[1].ids):
		report.lose(equalAnswers)
		return nil
	case spec.Purpose == Prompts && tokens+spec.AnswerTokens > room:
		report.cut(tokens + spec.AnswerTokens).Lost += int64(tokens)
		report.Dropped++
		return nil
	case tokens > room && spec.TooLong != Truncate:
		report.cut(tokens).Lost += int64(tokens)
		report.Dropped++
		return nil
	case tokens > room:
		report.cut(tokens).Lost += int64(tokens - room)
		report.Truncated++
		shorten(texts, room-(len(docs)-len(texts)))
	}
	if slices.ContainsFunc(texts, func(x encoded) bool { return x.targets() == 0 }) {
		if report.WithoutTarget++; tokens > room {
			report.lose(longPrompt)
		}
		return nil
	}
	if spec.Purpose == Prompts {
		if err := s.w.appendTask(r.prompt); err != nil {
			return err
		}
	}
	return s.packer.addTogether(docs)
}

// shorten cuts the ends off two texts, so that they have so many tokens together: the longer one first.
func shorten(texts []encoded, room int) {
	first := min(len(texts[0].ids), max(room/2, room-len(texts[1].ids)))
	for i, n := range []int{first, min(len(texts[1].ids), room-first)} {
		texts[i].ids, texts[i].target = texts[i].ids[:n], texts[i].target[:n]
	}
}

// addTogether takes documents that fit one pack.
func (p *packer) addTogether(docs []encoded) error {
	tokens := len(p.cur.tokens)
	for _, x := range docs {
		tokens += len(x.ids)
	}
	if tokens > p.seqLen || p.single {
		if err := p.flush(); err != nil {
			return err
		}
	}
	for _, x := range docs {
		p.append(x)
	}
	return nil
}
