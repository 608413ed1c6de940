package serve

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/skein-ml/skein/eval/engine"
)

const pathMessages = "/v1/messages"

// messagesRequest is a request of Anthropic's Messages API.
type messagesRequest struct {
	Model    string `json:"model"`
	System   parts  `json:"system"`
	Messages []struct {
		Role    string `json:"role"`
		Content parts  `json:"content"`
	} `json:"messages"`
	Tools []struct {
		Type   string          `json:"type"`
		Schema json.RawMessage `json:"input_schema"`
		function
	} `json:"tools"`
	ToolChoice struct {
		Type   string `json:"type"`
		Name   string `json:"name"`
		Single bool   `json:"disable_parallel_tool_use"`
	} `json:"tool_choice"`
	Output struct {
		Format *outputFormat `json:"format"`
	} `json:"output_config"`
	MaxTokens   *int     `json:"max_tokens"`
	Stop        texts    `json:"stop_sequences"`
	Temperature *float64 `json:"temperature"`
	TopP        *float64 `json:"top_p"`
	TopK        int      `json:"top_k"`
	Stream      bool     `json:"stream"`
}

// readMessages reads a request and translates it.
func (s *Server) readMessages(w http.ResponseWriter, r *http.Request) (*servedModel, *chatRequest, error) {
	var q messagesRequest
	if err := s.readJSON(w, r, &q); err != nil {
		return nil, nil, err
	}
	chat, err := q.chat()
	if err != nil {
		return nil, nil, err
	}
	m, err := s.model(r.Context(), q.Model)
	return m, chat, err
}

func (s *Server) messages(w http.ResponseWriter, r *http.Request) error {
	m, chat, err := s.readMessages(w, r)
	if err != nil {
		return err
	}
	choices, err := m.submitChat(r.Context(), chat)
	if err != nil {
		return renamed(err, map[string]string{"stop": "stop_sequences", "response_format": "output_config.format"})
	}
	x := &messageWriter{content: []object{}}
	if chat.Stream {
		x.events = newEvents(w)
	}
	return x.write(r.Context(), w, choices[0])
}

func (s *Server) countTokens(w http.ResponseWriter, r *http.Request) error {
	m, chat, err := s.readMessages(w, r)
	if err != nil {
		return err
	}
	prompt, _, err := m.chatPrompt(chat)
	if err == nil {
		writeJSON(w, http.StatusOK, object{"input_tokens": len(prompt)})
	}
	return err
}

// chat translates the request.
func (q *messagesRequest) chat() (c *chatRequest, err error) {
	c = &chatRequest{Parallel: new(!q.ToolChoice.Single)}
	c.settings = settings{MaxTokens: q.MaxTokens, Stop: q.Stop, Temperature: q.Temperature, TopP: q.TopP, TopK: q.TopK, Stream: q.Stream}
	if c.ResponseFormat = q.Output.Format; c.ResponseFormat != nil {
		c.ResponseFormat.Schema.Schema = c.ResponseFormat.Object
	}
	var functions []function
	for _, t := range q.Tools {
		if t.Type != "" && t.Type != "custom" {
			return nil, refuse("tools", fmt.Sprintf("tools of the type %.60q are not offered: describe them with a name and an input_schema", t.Type))
		}
		t.Parameters = t.Schema
		functions = append(functions, t.function)
	}
	c.Tools = chatTools(functions)
	switch kind := q.ToolChoice.Type; kind {
	case "":
	case choiceAuto, choiceNone:
		c.ToolChoice = marshal(kind)
	case "any":
		c.ToolChoice = marshal(choiceRequired)
	case "tool":
		c.ToolChoice = marshal(namedTool(q.ToolChoice.Name))
	default:
		return nil, refuse("tool_choice", fmt.Sprintf("tool_choice %.60q is not offered: auto, any, tool and none are", kind))
	}
	c.Messages, err = q.messages()
	return c, err
}

func (q *messagesRequest) messages() ([]json.RawMessage, error) {
	if n := len(q.Messages); n == 0 || q.Messages[n-1].Role == "assistant" {
		return nil, refuse("messages", "messages has to end with a turn of the user: an answer that has begun is not continued")
	}
	var t transcript
	system, err := q.System.joined("system", "\n")
	if err != nil {
		return nil, err
	}
	if system != "" {
		t.text("system", system)
	}
	for _, m := range q.Messages {
		if err := addMessage(&t, m.Role, m.Content); err != nil {
			return nil, err
		}
	}
	return t.messages(), nil
}

// addMessage adds the results of tools in a message, then its text, then its calls.
func addMessage(t *transcript, role string, content parts) error {
	var texts, calls parts
	for _, p := range content {
		switch p.Type {
		case "tool_use":
			calls = append(calls, p)
		case "tool_result":
			var result parts
			if given(p.Content) && json.Unmarshal(p.Content, &result) != nil {
				return refuse("messages", "the content of a tool_result is a text or a list of texts")
			}
			text, err := result.joined("messages", "\n")
			if err != nil {
				return err
			}
			t.result(p.UseID, text)
		case "thinking", "redacted_thinking": // another model's
		default:
			texts = append(texts, p)
		}
	}
	text, err := texts.joined("messages", "\n")
	if len(texts) > 0 {
		t.text(role, text)
	}
	for _, p := range calls {
		t.call(p.ID, p.Name, string(p.Input))
	}
	return err
}

// messageWriter writes a choice as a message, whole or as events.
type messageWriter struct {
	events  *events // nil: the answer is no stream
	content []object
}

// write answers the request. It returns an error only if nothing was written.
func (x *messageWriter) write(ctx context.Context, w http.ResponseWriter, c *choice) error {
	message := object{"id": newID("msg_"), "type": "message", "role": "assistant", "model": c.model.Name, "content": x.content,
		"stop_reason": nil, "stop_sequence": nil, "usage": object{"input_tokens": len(c.request.Prompt), "output_tokens": 0}}
	_ = x.send("message_start", object{"message": message}) // a client that has gone is noticed below
	reason, err := followBlocks(ctx, c, x, func() error { return x.send("ping", object{}) })
	if err != nil && x.events == nil {
		return err
	} else if err != nil {
		_ = x.send("error", problemOf(err).anthropic())
		return nil
	}
	end := object{"stop_reason": map[string]string{"stop": "end_turn", "length": "max_tokens", "tool_calls": "tool_use"}[reason], "stop_sequence": nil}
	if c.text.over && reason == "stop" {
		end = object{"stop_reason": "stop_sequence", "stop_sequence": c.text.matched}
	}
	u := usageOf([]*choice{c})
	used := object{"input_tokens": u.Prompt - u.Details.Cached, "cache_read_input_tokens": u.Details.Cached, "output_tokens": u.Completion}
	if x.events == nil {
		message["content"], message["usage"], message["stop_reason"], message["stop_sequence"] = x.content, used, end["stop_reason"], end["stop_sequence"]
		writeJSON(w, http.StatusOK, message)
	}
	_ = x.send("message_delta", object{"delta": end, "usage": used})
	_ = x.send("message_stop", object{})
	return nil
}

func (x *messageWriter) send(kind string, event object) error {
	if x.events == nil {
		return nil
	}
	return x.events.sendNamed(kind, event)
}

// contentBlock is a block as far as it has come. The input of a call that is not whole is empty.
func contentBlock(b *block) object {
	if b.call == nil {
		return object{"type": "text", "text": b.text.String()}
	}
	input := json.RawMessage(b.text.String())
	if !json.Valid(input) {
		input = json.RawMessage("{}")
	}
	return object{"type": "tool_use", "id": b.call.ID, "name": b.call.Function.Name, "input": input}
}

func (x *messageWriter) open(b *block) error {
	return x.send("content_block_start", object{"index": b.index, "content_block": contentBlock(b)})
}

func (x *messageWriter) add(b *block, piece string, _ []engine.Token) error {
	delta := object{"type": "text_delta", "text": piece}
	if b.call != nil {
		delta = object{"type": "input_json_delta", "partial_json": piece}
	}
	return x.send("content_block_delta", object{"index": b.index, "delta": delta})
}

func (x *messageWriter) close(b *block) error {
	x.content = append(x.content, contentBlock(b))
	return x.send("content_block_stop", object{"index": b.index})
}

// anthropic is the problem as Anthropic's clients read it.
func (p *problem) anthropic() object {
	kind, ok := map[int]string{
		http.StatusUnauthorized: "authentication_error", http.StatusForbidden: "permission_error", http.StatusNotFound: "not_found_error",
		http.StatusRequestEntityTooLarge: "request_too_large", http.StatusInternalServerError: "api_error", http.StatusServiceUnavailable: "overloaded_error",
		http.StatusBadGateway: "api_error",
	}[p.status]
	if !ok {
		kind = p.Type
	}
	return object{"type": "error", "error": object{"type": kind, "message": p.Message}}
}
