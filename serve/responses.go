package serve

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
)

// responsesRequest is a request of OpenAI's Responses API. Nothing is stored, so each request brings its whole conversation.
type responsesRequest struct {
	Model        string          `json:"model"`
	Input        json.RawMessage `json:"input"`
	Instructions *string         `json:"instructions"`
	Tools        json.RawMessage `json:"tools"`
	ToolChoice   json.RawMessage `json:"tool_choice"`
	Parallel     *bool           `json:"parallel_tool_calls"`
	Text         struct {
		Format json.RawMessage `json:"format"`
	} `json:"text"`
	MaxTokens   *int              `json:"max_output_tokens"`
	Temperature *float64          `json:"temperature"`
	TopP        *float64          `json:"top_p"`
	TopLogprobs int               `json:"top_logprobs"`
	Include     []string          `json:"include"`
	Metadata    map[string]string `json:"metadata"`
	Stream      bool              `json:"stream"`
	Store       *bool             `json:"store"` // false: its output is not kept for item_reference

	// Those of vLLM:
	TopK int    `json:"top_k"`
	Seed *int64 `json:"seed"`

	// These need stored state:
	Previous     string          `json:"previous_response_id"`
	Conversation json.RawMessage `json:"conversation"`
	Prompt       json.RawMessage `json:"prompt"`
	Background   bool            `json:"background"`

	items *itemCache
	owner string // the name of its key
}

// inputItem is a message, a function call or its output.
type inputItem struct {
	Type      string `json:"type"`
	ID        string `json:"id"`
	Role      string `json:"role"`
	Content   parts  `json:"content"`
	CallID    string `json:"call_id"`
	Name      string `json:"name"`
	Arguments string `json:"arguments"`
	Output    parts  `json:"output"`
}

func (s *Server) responses(w http.ResponseWriter, r *http.Request) error {
	q := responsesRequest{items: &s.items, owner: keyOf(r.Context()).name()}
	if err := s.readJSON(w, r, &q); err != nil {
		return err
	}
	m, err := s.model(r.Context(), q.Model)
	if err != nil {
		return err
	}
	chat, err := q.chat()
	if err != nil {
		return err
	}
	choices, err := m.submitChat(r.Context(), chat)
	if err != nil {
		return renamed(err, map[string]string{"messages": "input", "max_tokens": "max_output_tokens", "response_format": "text.format"})
	}
	return newResponseWriter(&q, m, choices[0]).write(r.Context(), w)
}

// notStored refuses what needs state on the server.
func notStored(param, what string) error {
	return refuse(param, what+" is not offered, because this server stores no responses: set store to false, and send the whole conversation as input")
}

// chat translates the request.
func (q *responsesRequest) chat() (c *chatRequest, err error) {
	switch {
	case q.Previous != "":
		return nil, notStored("previous_response_id", "previous_response_id")
	case given(q.Conversation):
		return nil, notStored("conversation", "conversation")
	case given(q.Prompt):
		return nil, notStored("prompt", "a stored prompt")
	case q.Background:
		return nil, notStored("background", "background")
	}
	c = &chatRequest{Parallel: q.Parallel, TopLogprobs: q.TopLogprobs, Logprobs: q.TopLogprobs > 0 || slices.Contains(q.Include, "message.output_text.logprobs")}
	c.settings = settings{MaxTokens: q.MaxTokens, Temperature: q.Temperature, TopP: q.TopP, TopK: q.TopK, Seed: q.Seed}
	if c.Messages, err = q.messages(); err != nil {
		return nil, err
	}
	if c.Tools, err = q.tools(); err != nil {
		return nil, err
	}
	c.ToolChoice = q.toolChoice()
	if given(q.Text.Format) {
		c.ResponseFormat = &outputFormat{}
		if json.Unmarshal(q.Text.Format, c.ResponseFormat) != nil {
			return nil, refuse("text.format", "text.format is an object with a type, and for json_schema a schema")
		}
		c.ResponseFormat.Schema.Schema = c.ResponseFormat.Object
	}
	return c, nil
}

func (q *responsesRequest) messages() ([]json.RawMessage, error) {
	var t transcript
	if q.Instructions != nil && *q.Instructions != "" {
		t.text("system", *q.Instructions)
	}
	var text string
	if given(q.Input) && json.Unmarshal(q.Input, &text) == nil {
		t.text("user", text)
		return t.messages(), nil
	}
	var items []json.RawMessage
	if json.Unmarshal(q.Input, &items) != nil || len(items) == 0 {
		return nil, refuse("input", "input is a text, or a list of messages, function calls and their outputs")
	}
	referenced := 0 // bytes
	for i, raw := range items {
		var item inputItem
		if json.Unmarshal(raw, &item) != nil {
			return nil, refuse("input", fmt.Sprintf("input[%d] is no message, function call or output of one", i))
		}
		if item.Type != "item_reference" && (item.Type != "" || item.Role != "") { // a reference may leave out its type
			if err := item.addTo(&t); err != nil {
				return nil, err
			}
			continue
		}
		earlier, ok := q.items.find(itemKey{q.owner, item.ID})
		switch referenced += len(earlier.text); {
		case !ok:
			return nil, refuse("input", fmt.Sprintf("input refers to the item %.60q, which this server does not have (any more): set store to false, and send the whole conversation", item.ID)).
				withCode(http.StatusBadRequest, "item_not_found")
		case referenced > settingsMax:
			return nil, tooLarge("what input refers to", settingsMax)
		case earlier.callID != "":
			t.call(earlier.callID, earlier.function, earlier.text)
		default:
			t.text("assistant", earlier.text)
		}
	}
	return t.messages(), nil
}

func (item *inputItem) addTo(t *transcript) (err error) {
	var text string
	switch cmp.Or(item.Type, "message") {
	case "message":
		if item.Content == nil {
			return refuse("input", "a message has no content")
		}
		text, err = item.Content.joined("input", "")
		t.text(item.Role, text)
	case "function_call":
		t.call(item.CallID, item.Name, item.Arguments)
	case "function_call_output":
		text, err = item.Output.joined("input", "")
		t.result(item.CallID, text)
	case "reasoning": // another model's, and mostly encrypted
	default:
		return refuse("input", fmt.Sprintf("input of the type %.60q is not offered: message, function_call and function_call_output are", item.Type))
	}
	return err
}

func (q *responsesRequest) tools() (json.RawMessage, error) {
	var list []struct {
		Type string `json:"type"`
		function
	}
	if given(q.Tools) && json.Unmarshal(q.Tools, &list) != nil {
		return nil, refuse("tools", "tools is a list of functions, each with a name and parameters")
	}
	var functions []function
	for _, t := range list {
		if t.Type != "function" {
			return nil, refuse("tools", fmt.Sprintf("tools of the type %.60q are not offered: this server runs none itself, describe them as functions", t.Type))
		}
		if t.Name == "" {
			return nil, refuse("tools", "a function has no name: in this API name and parameters stand beside type")
		}
		functions = append(functions, t.function)
	}
	return chatTools(functions), nil
}

// toolChoice is that of a chat. What it does not know it passes on, to be refused there.
func (q *responsesRequest) toolChoice() json.RawMessage {
	var choice struct {
		Type, Name, Mode string
		Tools            []function
	}
	switch err := json.Unmarshal(q.ToolChoice, &choice); {
	case err == nil && choice.Type == "function":
		return marshal(namedTool(choice.Name))
	case err == nil && choice.Type == "allowed_tools":
		return marshal(object{"type": choice.Type, choice.Type: object{"mode": choice.Mode, "tools": chatTools(choice.Tools)}})
	}
	return q.ToolChoice
}

// storedResponse answers the routes that read, cancel or delete a response.
func storedResponse(http.ResponseWriter, *http.Request) error {
	return refuse("", "this server stores no responses").withCode(http.StatusNotFound, "not_stored")
}
