package pretrained

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/tokenizer"
	"github.com/skein-ml/skein/tokenizer/chat"
)

// Language is how a model reads and writes: its tokenizer and chat template.
type Language struct {
	Tokenizer *tokenizer.Tokenizer
	Encoder   data.Encoder
	Stop      []int32 // ids that end an answer

	prompt    []int32    // virtual tokens before every text, see [config.Config].VirtualTokens
	dialogues *dialogues // nil: the model has no template
	trained   training
}

// Language loads the model's tokenizer and chat template. It refuses those that Skein cannot reproduce exactly.
func (m *Model) Language() (*Language, error) {
	c := m.Config()
	tok, identity, err := tokenizer.FromFiles(m.Side, c.Vocab)
	if err != nil {
		return nil, fmt.Errorf("model %s: %w", m.path, err)
	}
	if n := tok.VocabSize(); n > c.Vocab {
		return nil, fmt.Errorf("model %s: the tokenizer has %d tokens, the embedding has %d rows: they belong to different models", m.path, n, c.Vocab)
	}
	end, err := m.ends(tok)
	if err != nil {
		return nil, err
	}
	l := &Language{Tokenizer: tok, Stop: end}
	info := data.EncoderConfig{TokenizerHash: hexHash(identity), BOS: c.BOS, End: end}
	var render data.Render
	if l.dialogues, err = m.dialogues(tok); err != nil {
		return nil, err
	}
	if l.dialogues != nil {
		render, info.TemplateHash = l.dialogues.train, l.dialogues.hash
	}
	if l.Encoder, err = data.NewEncoder(tok, render, info); err != nil {
		return nil, fmt.Errorf("model %s: %w", m.path, err)
	}
	if c.VirtualTokens > 0 {
		l.Encoder = data.WithPrompt(l.Encoder, c.Vocab, c.VirtualTokens, c.Prefix)
		l.prompt = l.Encoder.Info().Prompt()
	}
	l.trained, err = m.training()
	return l, err
}

// Clone is the same language for another training, which may put questions in another form.
func (l *Language) Clone() *Language {
	c := *l
	return &c
}

// ends are the tokens at which the model stops. The end token of the tokenizer is the first of them, because that one
// is put behind texts.
func (m *Model) ends(tok *tokenizer.Tokenizer) ([]int32, error) {
	end := m.Config().EOS
	special, err := m.Special()
	if err != nil {
		return nil, err
	}
	id, ok := tok.TokenID(special["eos_token"])
	at := slices.Index(end, id)
	switch {
	case !ok || at == 0 || at < 0 && len(end) > 0:
		return end, nil // the model does not stop at the tokenizer's end token, or that is the first already
	case at > 0:
		end = slices.Delete(slices.Clone(end), at, at+1)
	}
	return slices.Insert(slices.Clone(end), 0, id), nil
}

// Text is a plain text as a prompt.
func (l *Language) Text(text string) ([]int32, error) {
	ids := l.Tokenizer.Encode(text, true)
	if len(ids) == 0 {
		return nil, errors.New("an empty prompt: give at least one token")
	}
	return l.IDs(ids), nil
}

// IDs is a text that is tokens already as a prompt.
func (l *Language) IDs(ids []int32) []int32 { return append(slices.Clip(l.prompt), ids...) }

// Ask is a dialogue of the data, whose texts are finished, as a prompt for the assistant's next turn.
func (l *Language) Ask(msgs []data.Message, tools json.RawMessage) ([]int32, error) {
	ids, _, err := l.ask(msgs, tools, "")
	return ids, err
}

// AskWith is Ask for a request, which goes through the templates of the model's training, and for an answer that begins with
// a text, which the prompt has then. It tells whether the tools are told to the model: not all chat templates have a place for them.
func (l *Language) AskWith(msgs []data.Message, tools json.RawMessage, begun string) (ids []int32, told bool, err error) {
	return l.ask(l.trained.Rows.Template.Chat(msgs), tools, begun)
}

func (l *Language) ask(msgs []data.Message, tools json.RawMessage, begun string) (ids []int32, told bool, err error) {
	if l.dialogues == nil {
		return nil, false, errors.New("the model has no chat template: ask with plain text")
	}
	r, err := l.dialogues.ask(msgs, tools)
	if err != nil {
		return nil, false, err
	}
	return l.Tokenizer.AppendEncodeLiteral(slices.Clone(l.prompt), r.Text+begun, r.Literal), !slices.Contains(r.Lost, chat.LostTools), nil
}

// Forms say how the model's chat template has the assistant write. A model without one has none.
func (l *Language) Forms() (f chat.Forms) {
	if l.dialogues == nil {
		return f
	}
	t, err := l.dialogues.template()
	if err != nil {
		return f // whoever asks the model hears of it
	}
	return t.Forms(today)
}

func hexHash(b []byte) string { return fmt.Sprintf("%x", sha256.Sum256(b)) }
