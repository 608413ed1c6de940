package inference

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"path/filepath"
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
		c.answers, c.read, c.tokens, c.took = append(c.answers, a.Text), c.read+a.Usage.In, c.tokens+a.Usage.Out, c.took+a.Took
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
	for _, m := range turns {
		chat = append(chat, judge.Message{Role: m.Role, Content: m.Content, Name: m.Name, ToolCalls: m.ToolCalls, ToolCallID: m.ToolCallID})
	}
	return chat
}
