package inference

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/eval/judge"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
)

const (
	remoteAtOnce         = 4
	remoteAnswerBytesMax = 32 << 20
)

// remoteAnswer is what is kept of a remote model's answer, under the hash of all that was asked.
type remoteAnswer struct {
	Text  string
	Usage judge.Usage
	Took  time.Duration
}

// examineRemote has the remote model answer the questions of the data, if there is one. Its answers are kept, so they are paid for
// once, and outlast the model.
func (x *comparison) examineRemote(ctx context.Context) ([]*contestant, error) {
	if x.Remote == nil {
		return nil, nil
	}
	dir := filepath.Join(x.env.CacheDir, "remote")
	if err := x.env.FS.MkdirAll(dir); err != nil {
		return nil, err
	}
	done, end := x.env.Working(fmt.Sprintf("%s answers %s", x.Remote.Model, console.Plural(len(x.asked), "question")))
	answers := make([]remoteAnswer, len(x.asked))
	var answered atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(remoteAtOnce)
	for i, row := range x.asked {
		group.Go(func() (err error) {
			if answers[i], err = x.askRemote(ctx, dir, row); err != nil {
				return fmt.Errorf("--remote: %s:%d: %w; the answers so far are kept", row.File, row.Line, err)
			}
			done(answered.Add(1), int64(len(answers)))
			return nil
		})
	}
	err := group.Wait()
	if end(); err != nil {
		return nil, err
	}
	c := &contestant{name: x.Remote.Model}
	for _, a := range answers {
		c.answers, c.read, c.tokens, c.took = append(c.answers, strings.TrimSpace(a.Text)), c.read+a.Usage.In, c.tokens+a.Usage.Out, c.took+a.Took
	}
	x.env.Tell(x.event(c))
	return []*contestant{c}, nil
}

func (x *comparison) askRemote(ctx context.Context, dir string, row asked) (a remoteAnswer, err error) {
	chat := chatOf(row.Example)
	question, err := json.Marshal([]any{x.Remote.URL, x.Remote.Model, x.MaxNewTokens, chat, row.Tools})
	if err != nil {
		return a, err
	}
	path := filepath.Join(dir, fmt.Sprintf("%x.json", sha256.Sum256(question)))
	if kept, err := vfs.ReadFile(x.env.FS, path, remoteAnswerBytesMax); err == nil && json.Unmarshal(kept, &a) == nil {
		return a, nil
	}
	begin := time.Now()
	if a.Text, a.Usage, err = x.Remote.Chat(ctx, chat, row.Tools, x.MaxNewTokens); err != nil {
		return a, err
	}
	a.Took = time.Since(begin)
	text, err := json.Marshal(a)
	if err != nil {
		return a, err
	}
	return a, vfs.ReplaceFile(x.env.FS, path, text)
}

// chatOf is the question of a row as a server takes it. Plain text becomes a user's message.
func chatOf(e data.Example) (chat []judge.Message) {
	turns, prompt, _, _ := e.Question()
	if e.Schema == data.SchemaCompletion {
		return []judge.Message{{Role: "user", Content: prompt}}
	}
	var open []string // ids of the calls that have no result yet
	for i, m := range turns {
		turn := judge.Message{Role: m.Role, Content: m.Content, Name: m.Name, ToolCallID: m.ToolCallID}
		if m.ToolCalls != nil {
			turn.ToolCalls, open = callsOf(m.ToolCalls, i)
		} else if m.Role == "tool" && len(open) > 0 {
			turn.ToolCallID, open = cmp.Or(m.ToolCallID, open[0]), open[1:]
		}
		chat = append(chat, turn)
	}
	return chat
}

// callsOf writes the calls of a turn as OpenAI's API takes them: each has an id, and its arguments are a string. Package data holds
// them as chat templates do.
func callsOf(calls json.RawMessage, turn int) (_ json.RawMessage, ids []string) {
	type function struct {
		Name      string          `json:"name"`
		Arguments json.RawMessage `json:"arguments"`
	}
	var given []struct {
		function // some rows have it without its wrapper
		ID       string
		Function *function
	}
	if json.Unmarshal(calls, &given) != nil {
		return calls, nil // the server says what is wrong
	}
	var list []map[string]any
	for i, c := range given {
		f, id := cmp.Or(c.Function, &c.function), cmp.Or(c.ID, fmt.Sprintf("call_%d_%d", turn, i))
		var arguments string
		if json.Unmarshal(f.Arguments, &arguments) != nil {
			arguments = cmp.Or(string(f.Arguments), "{}")
		}
		list = append(list, map[string]any{"id": id, "type": "function", "function": map[string]string{"name": f.Name, "arguments": arguments}})
		ids = append(ids, id)
	}
	text, _ := json.Marshal(list) // it has only strings
	return text, ids
}
