package serve

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strings"
)

// Parsing and tokenizing take many times the memory of their input, so what can not fit a context is refused by its size first.
const (
	bytesPerToken = 64       // of JSON: ordinary text has 4 to 12
	settingsMax   = 1 << 20  // bytes of a request beside its prompt
	batchMax      = 32 << 20 // bytes of a request with several prompts
)

// promptBytesMax is the most bytes of JSON that a prompt for a context of so many tokens may have.
func promptBytesMax(tokens int) int { return min(max(1<<20, bytesPerToken*tokens), batchMax) }

// promptMax is [promptBytesMax] of the longest context.
func (s *Server) promptMax() (n int) {
	n = promptBytesMax(0)
	for _, m := range s.served() {
		n = max(n, promptBytesMax(m.SeqLen))
	}
	return n
}

// readJSON reads the body of a request that has one prompt.
func (s *Server) readJSON(w http.ResponseWriter, r *http.Request, v any) error {
	body, err := readBody(r, s.promptMax()+settingsMax)
	if err != nil {
		return err
	}
	return decode(w, body, v)
}

// readBatch is readJSON for a request that may have many prompts, under the key prompt.
func (s *Server) readBatch(w http.ResponseWriter, r *http.Request, v any) error {
	body, err := readBody(r, batchMax)
	if err != nil {
		return err
	}
	var parts struct {
		Prompt jsonSize `json:"prompt"`
	}
	if len(body) > settingsMax && json.Unmarshal(body, &parts) == nil && len(body)-int(parts.Prompt) > settingsMax {
		return tooLarge("the request without its prompts", settingsMax)
	}
	return decode(w, body, v)
}

// jsonSize is the number of bytes of a value.
type jsonSize int

// UnmarshalJSON implements json.Unmarshaler.
func (n *jsonSize) UnmarshalJSON(b []byte) error {
	*n = jsonSize(len(b))
	return nil
}

func tooLarge(what string, limit int) *problem {
	return refuse("", fmt.Sprintf("%s is larger than %d MiB, more than fits the context: shorten it", what, limit>>20)).withCode(http.StatusRequestEntityTooLarge, "too_large")
}

// readBody reads JSON of up to limit bytes.
func readBody(r *http.Request, limit int) ([]byte, error) {
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		return nil, refuse("", "send JSON, with Content-Type: application/json").withCode(http.StatusUnsupportedMediaType, "no_json")
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, int64(limit)+1))
	if err != nil {
		return nil, refuse("", "the request can not be read: "+err.Error())
	}
	if len(body) > limit {
		_, _ = io.CopyN(io.Discard, r.Body, 2*batchMax) // a client that is still sending would see a broken connection, and try again
		return nil, tooLarge("the request", limit)
	}
	return body, nil
}

// decode fills v, and names the keys that it has no field for in the answer's head.
func decode(w http.ResponseWriter, body []byte, v any) error {
	err := json.Unmarshal(body, v)
	if p, ok := errors.AsType[*problem](err); ok {
		return p
	} else if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Field != "" {
		key := wrong.Field[strings.LastIndexByte(wrong.Field, '.')+1:]
		return refuse(key, fmt.Sprintf("%.100s can not be of the type %.100s", key, wrong.Value))
	} else if err != nil {
		return refuse("", "the request can not be read: "+err.Error())
	}
	if keys := ignored(body, v); keys != "" {
		w.Header().Set(ignoredHeader, keys)
	}
	return nil
}

const promptsMax = 256

// prompts are texts or lists of token ids, one or several.
type prompts struct {
	bytesMax int // of each; set before they are read
	texts    []string
	ids      [][]int32
}

var errPrompts = errors.New("prompt is a text, a list of texts, a list of token ids, or a list of such lists")

// UnmarshalJSON implements json.Unmarshaler.
func (p *prompts) UnmarshalJSON(b []byte) error {
	if len(p.texts)+len(p.ids) > 0 {
		return refuse("prompt", "prompt is given twice")
	}
	if first := bytes.TrimLeft(b[1:], " \t\r\n"); b[0] != '[' || first[0] != '"' && first[0] != '[' && first[0] != ']' {
		return p.add(b)
	}
	list := json.NewDecoder(bytes.NewReader(b))
	if _, err := list.Token(); err != nil {
		return err
	}
	for list.More() {
		if len(p.texts)+len(p.ids) == promptsMax {
			return refuse("prompt", fmt.Sprintf("there are more than %d prompts: send them in parts", promptsMax))
		}
		if err := list.Decode(&onePrompt{p}); err != nil {
			return err
		}
	}
	if len(p.texts) > 0 && len(p.ids) > 0 {
		return errPrompts
	}
	return nil
}

// onePrompt adds the value that it is read from to prompts.
type onePrompt struct{ to *prompts }

// UnmarshalJSON implements json.Unmarshaler.
func (o *onePrompt) UnmarshalJSON(b []byte) error { return o.to.add(b) }

func (p *prompts) add(b []byte) error {
	var text string
	var ids []int32
	switch {
	case len(b) > p.bytesMax:
		return tooLarge("a prompt", p.bytesMax).withCode(http.StatusBadRequest, "context_length_exceeded")
	case b[0] != '[' && json.Unmarshal(b, &text) == nil:
		p.texts = append(p.texts, text)
	case json.Unmarshal(b, &ids) == nil:
		p.ids = append(p.ids, ids)
	default:
		return errPrompts
	}
	return nil
}
