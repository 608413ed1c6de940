package router

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"slices"
)

// conversationHeader lets a client say which requests belong together.
const conversationHeader = "Skein-Conversation"

// prompt is what routing reads of a request, in any API.
type prompt struct {
	Model                                                string
	Tools, System, Instructions, Messages, Input, Prompt json.RawMessage

	Bias    json.RawMessage `json:"logit_bias"`
	StopIDs json.RawMessage `json:"stop_token_ids"`
}

// hasTokenIDs tells whether a request means something else to a model with another tokenizer.
func (p *prompt) hasTokenIDs() bool {
	const digits = "0123456789"
	first := bytes.TrimLeft(p.Prompt, "[ \t\r\n")
	return bytes.ContainsAny(first[:min(1, len(first))], digits) || bytes.ContainsAny(p.Bias, digits) || bytes.ContainsAny(p.StopIDs, digits)
}

// opening is what all turns of a conversation have in common: the user's first text, or a completion's prompt.
func (p *prompt) opening() string {
	turns := slices.Concat(p.Messages, p.Input)
	var list []struct {
		Role    string
		Content json.RawMessage
	}
	_ = json.Unmarshal(turns, &list) // what can be read of it is enough
	for _, m := range list {
		if m.Role == "user" {
			return firstText(m.Content)
		}
	}
	return firstText(slices.Concat(turns, p.Prompt))
}

// firstText is the same for a text and for a list of parts that begins with it: clients change one into the other.
func firstText(content json.RawMessage) (text string) {
	var parts []struct{ Text string }
	if json.Unmarshal(content, &text) == nil {
		return text
	}
	if json.Unmarshal(content, &parts) == nil && len(parts) > 0 {
		return parts[0].Text
	}
	return string(content)
}

// percentile places a conversation from 0 to 100, the same in every router. A larger share of one version keeps the
// conversations of a smaller one.
func percentile(version, key, conversation string) float64 {
	sum := sha256.Sum256([]byte(version + "\x00" + key + "\x00" + conversation))
	return 100 * float64(binary.BigEndian.Uint32(sum[:])) / (1 << 32)
}
