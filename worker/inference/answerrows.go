package inference

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/data/source"
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/eval/engine"
	"github.com/skein-ml/skein/eval/judge"
	"github.com/skein-ml/skein/worker/admit"
)

// AnswerRowsConfig says which model answers the prompts of some data, so that another one can be trained on its answers.
type AnswerRowsConfig struct {
	Model        string        // a path or a hub's name; with Server its name there
	Server       *judge.Client // nil: the model runs here
	Data         []string
	Rows         data.Spec // how rows are read
	Out          string    // a JSONL file; one that an interrupted call has left is continued
	MaxNewTokens int
	Precision    device.DType
}

// AnsweredRows counts what [AnswerRows] has done.
type AnsweredRows struct {
	Written int `json:"written"`
	Cut     int `json:"cut"`     // answers that had no end, and were left out
	Skipped int `json:"skipped"` // rows that an earlier call has answered
}

// stamp is what an answered row has beside its example.
type stamp struct {
	Teacher string `json:"teacher"`
	Row     int    `json:"row"` // of the prompt among all, from 1
}

// teacher answers prompts. An answer that was cut off is "".
type teacher func(ctx context.Context, rows []data.Example) ([]string, error)

// AnswerRows writes each prompt with the model's greedy answer.
func AnswerRows(ctx context.Context, env admit.Env, c AnswerRowsConfig) (n AnsweredRows, err error) {
	spec := c.Rows
	spec.Called, spec.Purpose = calledData, data.Prompts
	if spec.Train, err = admit.FetchData(ctx, env, c.Data, source.Train); err != nil {
		return n, err
	}
	var all int64
	if err := data.Examples(ctx, env.FS, spec, false, func(data.Example) bool { all++; return true }); err != nil { // bad rows show before any is paid for
		return n, err
	}
	answer := c.remote
	if c.Server == nil {
		path, _, err := admit.FetchModel(ctx, env, c.Model, "")
		if err != nil {
			return n, err
		}
		m, err := Load(ctx, env, path, "", 0, c.Precision)
		if err != nil {
			return n, err
		}
		defer m.Close()
		answer = c.local(m.Model)
	}
	out, last, err := openAnswers(c.Out, c.Model)
	if err != nil {
		return n, err
	}
	defer func() { err = errors.Join(err, out.Close()) }()
	done, end := env.Working("answering the prompts")
	defer end()
	var rows []data.Example
	var failed error
	at := 0
	flush := func() bool {
		failed, rows = c.write(ctx, out, answer, rows, at, &n), nil
		done(int64(at), all)
		return failed == nil
	}
	err = data.Examples(ctx, env.FS, spec, false, func(e data.Example) bool {
		if at++; at <= last {
			n.Skipped++
			return true
		}
		rows = append(rows, e)
		return len(rows) < batchMax || flush()
	})
	if err == nil && len(rows) > 0 {
		flush()
	}
	return n, errors.Join(err, failed)
}

// write appends the answers to some rows, of which the last has the given number.
func (c AnswerRowsConfig) write(ctx context.Context, out *os.File, answer teacher, rows []data.Example, last int, n *AnsweredRows) error {
	texts, err := answer(ctx, rows)
	if err != nil {
		return err
	}
	var b bytes.Buffer
	for i, e := range rows {
		if strings.TrimSpace(texts[i]) == "" {
			n.Cut++
			continue
		}
		if e.Completion = texts[i]; e.Schema != data.SchemaCompletion {
			e.Messages[len(e.Messages)-1].Content = strings.TrimSpace(texts[i])
		}
		mark, err := json.Marshal(stamp{c.Model, last - len(rows) + i + 1})
		if err != nil {
			return err
		}
		fmt.Fprintf(&b, "%s,%s\n", bytes.TrimSuffix(e.JSON(), []byte("}")), mark[1:])
		n.Written++
	}
	if _, err := out.Write(b.Bytes()); err != nil {
		return err
	}
	return out.Sync()
}

// openAnswers opens a file behind its last whole row, and returns that row's number. It refuses a file with other rows.
func openAnswers(name, model string) (_ *os.File, last int, err error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, 0, err
	}
	var whole int64
	for lines := bufio.NewReader(f); err == nil; {
		var line []byte
		var s stamp
		switch line, err = lines.ReadBytes('\n'); {
		case err == nil && json.Unmarshal(line, &s) == nil && s.Teacher == model && s.Row > last:
			whole, last = whole+int64(len(line)), s.Row
		case err == nil || len(line) > 0 && whole == 0: // a row that is cut off counts only behind whole ones
			err = fmt.Errorf("%s exists, and has other rows than answers of %s; it is left as it is, so name another file", name, model)
		}
	}
	if errors.Is(err, io.EOF) {
		_, err = f.Seek(whole, io.SeekStart)
		err = errors.Join(err, f.Truncate(whole))
	}
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return f, last, nil
}

// local is a teacher that runs here.
func (c AnswerRowsConfig) local(m Model) teacher {
	return func(ctx context.Context, rows []data.Example) (texts []string, err error) {
		var requests []engine.Request
		var of []int
		for i, e := range rows {
			q, err := asQuestion(e, m.Language)
			if err != nil {
				return nil, err
			}
			if len(q.IDs) < m.SeqLen {
				requests, of = append(requests, engine.Request{Prompt: q.IDs, Sampling: m.greedy(c.MaxNewTokens)}), append(of, i)
			}
		}
		e, err := m.NewEngine(engine.Config{Batch: len(rows)})
		if err != nil {
			return nil, err
		}
		defer e.Close()
		texts = make([]string, len(rows))
		return texts, e.Generate(ctx, requests, func(i int, ids []int32) {
			if slices.Contains(m.Language.Stop, ids[len(ids)-1]) {
				texts[of[i]] = m.Language.Tokenizer.Decode(ids, true)
			}
		})
	}
}

// remote is a teacher behind OpenAI's API.
func (c AnswerRowsConfig) remote(ctx context.Context, rows []data.Example) ([]string, error) {
	texts := make([]string, len(rows))
	g, ctx := errgroup.WithContext(ctx)
	for i, e := range rows {
		g.Go(func() error {
			text, usage, err := c.Server.Chat(ctx, chatOf(e), e.Tools, c.MaxNewTokens)
			if err != nil {
				return fmt.Errorf("%s:%d: %s: %w; the same command goes on from here", e.File, e.Line, c.Server.URL, err)
			}
			if usage.Out < c.MaxNewTokens {
				texts[i] = text
			}
			return nil
		})
	}
	return texts, g.Wait()
}
