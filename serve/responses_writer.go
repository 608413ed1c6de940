package serve

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/skein-ml/skein/eval/engine"
)

// responseWriter writes a choice as a response, whole or as events.
type responseWriter struct {
	request  *responsesRequest
	model    *servedModel
	choice   *choice
	stream   bool
	events   *events // of a stream
	sequence int
	response object
	output   []object
	itemID   string // of the open block
}

func newResponseWriter(q *responsesRequest, m *servedModel, c *choice) *responseWriter {
	or := func(v json.RawMessage, usual string) json.RawMessage {
		if given(v) {
			return v
		}
		return json.RawMessage(usual)
	}
	topP := 1.0
	if q.TopP != nil {
		topP = *q.TopP
	}
	if q.Metadata == nil {
		q.Metadata = map[string]string{}
	}
	return &responseWriter{request: q, model: m, choice: c, stream: q.Stream, output: []object{}, response: object{
		"id": newID("resp_"), "object": "response", "created_at": time.Now().Unix(), "model": m.Name, "status": "in_progress", "output": []object{},
		"error": nil, "incomplete_details": nil, "usage": nil, "previous_response_id": nil, "store": false, "background": false, "truncation": "disabled",
		"instructions": q.Instructions, "metadata": q.Metadata, "max_output_tokens": q.MaxTokens, "temperature": c.request.Temperature, "top_p": topP,
		"tools": or(q.Tools, `[]`), "tool_choice": or(q.ToolChoice, `"auto"`), "parallel_tool_calls": q.Parallel == nil || *q.Parallel,
		"text": object{"format": or(q.Text.Format, `{"type":"text"}`)}, "system_fingerprint": m.fingerprint,
	}}
}

// write answers the request. It returns an error only if nothing was written.
func (x *responseWriter) write(ctx context.Context, w http.ResponseWriter) error {
	ping := func() error { return nil }
	if x.stream {
		x.events = newEvents(w)
		ping = x.events.ping
	}
	_ = x.send("response.created", object{"response": x.response}) // a client that has gone is noticed below
	_ = x.send("response.in_progress", object{"response": x.response})
	reason, err := followBlocks(ctx, x.choice, x, ping)
	if err != nil && !x.stream {
		return err
	}
	status := "completed"
	switch {
	case err != nil:
		p := problemOf(err) // the clients of OpenAI raise an error at the key error, others read the keys beside it
		_ = x.send("error", object{"code": p.Code, "message": p.Message, "param": p.Param, "error": p})
		status, x.response["error"] = "failed", object{"code": "server_error", "message": p.Message}
	case reason == "length":
		status, x.response["incomplete_details"] = "incomplete", object{"reason": "max_output_tokens"}
	default:
		x.response["completed_at"] = time.Now().Unix()
	}
	u := usageOf([]*choice{x.choice})
	x.response["status"], x.response["output"] = status, x.output
	x.response["usage"] = object{"input_tokens": u.Prompt, "output_tokens": u.Completion, "total_tokens": u.Total,
		"input_tokens_details": object{"cached_tokens": u.Details.Cached, "cache_write_tokens": 0}, "output_tokens_details": object{"reasoning_tokens": 0}}
	if !x.stream {
		writeJSON(w, http.StatusOK, x.response)
	}
	_ = x.send("response."+status, object{"response": x.response})
	return nil
}

// send sends an event, if the answer is a stream.
func (x *responseWriter) send(kind string, event object) error {
	if !x.stream {
		return nil
	}
	event["sequence_number"] = x.sequence
	x.sequence++
	return x.events.sendNamed(kind, event)
}

// sendOf sends an event about the content of a block.
func (x *responseWriter) sendOf(b *block, kind string, event object) error {
	event["item_id"], event["output_index"] = x.itemID, b.index
	if b.call == nil {
		event["content_index"] = 0
	}
	return x.send(kind, event)
}

// item is a block as far as it has come.
func (x *responseWriter) item(b *block, status string, content ...object) object {
	if b.call != nil {
		return object{"type": "function_call", "id": x.itemID, "status": status, "call_id": b.call.ID, "name": b.call.Function.Name, "arguments": b.text.String()}
	}
	return object{"type": "message", "id": x.itemID, "status": status, "role": "assistant", "content": append([]object{}, content...)}
}

func (x *responseWriter) part(b *block) object {
	return object{"type": "output_text", "text": b.text.String(), "annotations": []object{}, "logprobs": x.logprobs(b.tokens)}
}

func (x *responseWriter) logprobs(tokens []engine.Token) []sampledToken {
	list := []sampledToken{}
	for _, t := range tokens {
		list = append(list, x.model.sampledToken(t))
	}
	return list
}

func (x *responseWriter) open(b *block) error {
	if x.itemID = newID("msg_"); b.call != nil {
		x.itemID = newID("fc_")
	}
	err := x.send("response.output_item.added", object{"output_index": b.index, "item": x.item(b, "in_progress")})
	if err != nil || b.call != nil {
		return err
	}
	return x.sendOf(b, "response.content_part.added", object{"part": x.part(b)})
}

func (x *responseWriter) add(b *block, piece string, tokens []engine.Token) error {
	if b.call != nil {
		return x.sendOf(b, "response.function_call_arguments.delta", object{"delta": piece})
	}
	return x.sendOf(b, "response.output_text.delta", object{"delta": piece, "logprobs": x.logprobs(tokens)})
}

func (x *responseWriter) close(b *block) (err error) {
	status, part := "completed", x.part(b)
	if b.cut {
		status = "incomplete"
	}
	if b.call != nil {
		err = x.sendOf(b, "response.function_call_arguments.done", object{"name": b.call.Function.Name, "arguments": b.text.String()})
	} else if err = x.sendOf(b, "response.output_text.done", object{"text": part["text"], "logprobs": part["logprobs"]}); err == nil {
		err = x.sendOf(b, "response.content_part.done", object{"part": part})
	}
	if err != nil {
		return err
	}
	if q := x.request; q.Store == nil || *q.Store {
		item := cachedItem{text: b.text.String()}
		if b.call != nil {
			item.callID, item.function = b.call.ID, b.call.Function.Name
		}
		q.items.add(itemKey{q.owner, x.itemID}, item)
	}
	x.output = append(x.output, x.item(b, status, part))
	return x.send("response.output_item.done", object{"output_index": b.index, "item": x.output[b.index]})
}
