package tokenizer

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// file is the structure of a tokenizer.json.
type file struct {
	Version       string       `json:"version"`
	Truncation    any          `json:"truncation"`
	Padding       any          `json:"padding"`
	AddedTokens   []addedToken `json:"added_tokens"`
	Normalizer    any          `json:"normalizer"`
	PreTokenizer  any          `json:"pre_tokenizer"`
	PostProcessor any          `json:"post_processor"`
	Decoder       any          `json:"decoder"`
	Model         fileModel    `json:"model"`
}

type fileModel struct {
	Type         string          `json:"type"`
	Dropout      any             `json:"dropout"`
	UnkToken     any             `json:"unk_token"`
	Prefix       any             `json:"continuing_subword_prefix"`
	Suffix       any             `json:"end_of_word_suffix"`
	FuseUnk      bool            `json:"fuse_unk"`
	ByteFallback bool            `json:"byte_fallback"`
	IgnoreMerges bool            `json:"ignore_merges"`
	Vocab        json.RawMessage `json:"vocab"`
	Merges       []string        `json:"merges"`
}

type fileByteLevel struct {
	Type           string `json:"type"`
	AddPrefixSpace bool   `json:"add_prefix_space"`
	TrimOffsets    bool   `json:"trim_offsets"`
	UseRegex       bool   `json:"use_regex"`
}

type fileSplit struct {
	Type     string            `json:"type"`
	Pattern  map[string]string `json:"pattern"`
	Behavior string            `json:"behavior"`
	Invert   bool              `json:"invert"`
}

type fileDigits struct {
	Type             string `json:"type"`
	IndividualDigits bool   `json:"individual_digits"`
}

type fileSequence struct {
	Type          string `json:"type"`
	PreTokenizers []any  `json:"pretokenizers,omitempty"`
	Processors    []any  `json:"processors,omitempty"`
}

func newFile() file {
	return file{
		Version:       "1.0",
		AddedTokens:   []addedToken{},
		PostProcessor: fileByteLevel{Type: "ByteLevel", AddPrefixSpace: true, UseRegex: true},
		Decoder:       fileByteLevel{Type: "ByteLevel", AddPrefixSpace: true, TrimOffsets: true, UseRegex: true},
		Model:         fileModel{Type: "BPE", Merges: []string{}},
	}
}

// bytes returns the file as JSON. It first checks that Load accepts it.
func (f file) bytes() ([]byte, error) {
	var out bytes.Buffer
	enc := json.NewEncoder(&out)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	if err := enc.Encode(f); err != nil {
		return nil, err
	}
	if _, err := Load(out.Bytes()); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

type vocabEntry struct {
	token string
	id    int32
}

// vocabJSON returns the vocabulary object, ordered by id.
func vocabJSON(entries []vocabEntry) (json.RawMessage, error) {
	slices.SortFunc(entries, func(a, b vocabEntry) int { return cmp.Compare(a.id, b.id) })
	out := []byte{'{'}
	for i, e := range entries {
		if i > 0 {
			out = append(out, ',')
		}
		text, err := json.Marshal(e.token)
		if err != nil {
			return nil, err
		}
		out = fmt.Appendf(append(out, text...), ":%d", e.id)
	}
	return append(out, '}'), nil
}

const endOfText = "<|endoftext|>"

// FromGPT2 returns the tokenizer.json of a tokenizer like GPT-2's, made from the two files in which such tokenizers
// were first published: encoder.json (or vocab.json), which maps tokens to ids, and vocab.bpe (or merges.txt), with
// one merge in each line.
func FromGPT2(encoderJSON, vocabBPE []byte) ([]byte, error) {
	if err := checkText(encoderJSON); err != nil {
		return nil, fmt.Errorf("encoder.json: %w", err)
	}
	if !json.Valid(encoderJSON) {
		return nil, errors.New("encoder.json is not JSON")
	}
	f := newFile()
	var entries []vocabEntry
	end := vocabEntry{id: unknown}
	err := eachVocab(encoderJSON, func(token []byte, id int32) error {
		if string(token) == endOfText {
			end = vocabEntry{endOfText, id}
			return nil
		}
		entries = append(entries, vocabEntry{string(token), id})
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("encoder.json: %w", err)
	}
	if end.id != unknown {
		if int(end.id) != len(entries) { // the token is not the last one
			entries = append(entries, end)
		}
		f.AddedTokens = append(f.AddedTokens, addedToken{ID: end.id, Content: endOfText, Special: true})
	}
	for line := range strings.Lines(string(vocabBPE)) {
		line = strings.TrimRight(line, "\r\n")
		if line != "" && !strings.HasPrefix(line, "#version") {
			f.Model.Merges = append(f.Model.Merges, line)
		}
	}
	f.PreTokenizer = fileByteLevel{Type: "ByteLevel", TrimOffsets: true, UseRegex: true}
	if f.Model.Vocab, err = vocabJSON(entries); err != nil {
		return nil, err
	}
	return f.bytes()
}

// GGUFVocab is the vocabulary of a GGUF file: the values of its tokenizer.ggml.* keys. An id that the file does not
// have is -1.
type GGUFVocab struct {
	Model              string // "gpt2": BPE of bytes; "llama": BPE of characters, as in SentencePiece
	Pre                string // name of the pre-tokenizer
	Tokens             []string
	Types              []int32 // by id: 1 normal, 2 unknown, 3 control, 4 user defined, 5 unused, 6 byte
	Merges             []string
	BOS, EOS, Pad, Unk int32
	AddBOS             *bool // nil if the file does not say it
	// Only for "llama": the scores of tokens, which replace merges, and whether a space is added before a text.
	Scores      []float32
	SpacePrefix bool
}

// The types of tokens in a GGUF file.
const (
	ggufNormal  = 1
	ggufControl = 3
	ggufUser    = 4
	ggufUnused  = 5
)

// ggufPre describes the pre-tokenizer for one of the names in GGUF files, which have no more than the name.
type ggufPre struct {
	steps        []any
	nfc          bool
	ignoreMerges bool
	addsBOS      bool // if the file does not say it
}

func splitSteps(pattern string) []any {
	return []any{
		fileSplit{"Split", map[string]string{"Regex": pattern}, "Isolated", false},
		fileByteLevel{Type: "ByteLevel"},
	}
}

// patternGPT4o has no hand-written scanner.
const patternGPT4o = `[^\r\n\p{L}\p{N}]?[\p{Lu}\p{Lt}\p{Lm}\p{Lo}\p{M}]*[\p{Ll}\p{Lm}\p{Lo}\p{M}]+(?i:'s|'t|'re|'ve|'m|'ll|'d)?|` +
	`[^\r\n\p{L}\p{N}]?[\p{Lu}\p{Lt}\p{Lm}\p{Lo}\p{M}]+[\p{Ll}\p{Lm}\p{Lo}\p{M}]*(?i:'s|'t|'re|'ve|'m|'ll|'d)?|` +
	`\p{N}{1,3}| ?[^\s\p{L}\p{N}]+[\r\n/]*|\s*[\r\n]+|\s+(?!\S)|\s+`

// patternQwen35 is Qwen's pattern with combining marks as letters.
const patternQwen35 = `(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?[\p{L}\p{M}]+|\p{N}| ?[^\s\p{L}\p{M}\p{N}]+[\r\n]*|\s*[\r\n]+|\s+(?!\S)|\s+`

var (
	wordSteps  = []any{fileByteLevel{Type: "ByteLevel", TrimOffsets: true, UseRegex: true}}
	digitSteps = append([]any{fileDigits{"Digits", true}}, wordSteps...)

	deepseekSteps = slices.Concat(splitSteps(`\p{N}{1,3}`)[:1], splitSteps("[\u4e00-\u9fa5\u3040-\u309f\u30a0-\u30ff]+")[:1],
		splitSteps("[!\"#$%&'()*+,\\-./:;<=>?@\\[\\\\\\]^_`{|}~][A-Za-z]+|[^\r\n\\p{L}\\p{P}\\p{S}]?[\\p{L}\\p{M}]+| ?[\\p{P}\\p{S}]+[\r\n]*|\\s*[\r\n]+|\\s+(?!\\S)|\\s+"))
)

// ggufPres leaves out names that llama.cpp uses for tokenizers which Hugging Face's library treats differently
// (smaug-bpe, glm4).
var ggufPres = map[string]ggufPre{
	"gpt-2":       {steps: wordSteps},
	"olmo":        {steps: wordSteps, nfc: true}, // also GPT-NeoX and Pythia
	"smollm":      {steps: digitSteps},
	"command-r":   {steps: digitSteps, nfc: true},
	"llama-bpe":   {steps: splitSteps(patternLlama), ignoreMerges: true, addsBOS: true},
	"dbrx":        {steps: splitSteps(patternLlama)}, // also OLMo 2 and Phi-4
	"tekken":      {steps: splitSteps(patternTekken), ignoreMerges: true, addsBOS: true},
	"gpt-4o":      {steps: splitSteps(patternGPT4o)}, // also Phi-4-mini
	"deepseek-v3": {steps: deepseekSteps},
	"qwen35":      {steps: splitSteps(patternQwen35), nfc: true},
	"qwen2":       {steps: splitSteps(patternQwen), nfc: true},
}

// ggufSame maps other names of the same pre-tokenizers. Granite uses "refact".
var ggufSame = map[string]string{"hunyuan-dense": "deepseek-v3", "refact": "smollm", "starcoder": "smollm", "lfm2": "llama-bpe", "llama3": "llama-bpe", "llama-v3": "llama-bpe"}

// FromGGUF returns the tokenizer of a GGUF file as a tokenizer.json, which Hugging Face's library can read.
func FromGGUF(v GGUFVocab) ([]byte, error) {
	if v.Model == "llama" {
		return v.ofCharacters()
	}
	if v.Model != "gpt2" {
		return nil, fmt.Errorf("the GGUF file's tokenizer is of the kind %q; BPE (\"gpt2\" and \"llama\") can be read", v.Model)
	}
	pre, ok := ggufPres[cmp.Or(ggufSame[v.Pre], v.Pre)]
	if !ok {
		return nil, fmt.Errorf("the GGUF file's pre-tokenizer %q is not known (%s are); the same model as safetensors can be read", v.Pre, strings.Join(slices.Sorted(maps.Keys(ggufPres)), ", "))
	}
	if len(v.Types) != len(v.Tokens) {
		return nil, fmt.Errorf("the GGUF file has %d tokens but %d token types", len(v.Tokens), len(v.Types))
	}
	f := newFile()
	if pre.nfc {
		f.Normalizer = map[string]string{"type": "NFC"}
	}
	f.PreTokenizer = pre.steps[0]
	if len(pre.steps) > 1 {
		f.PreTokenizer = fileSequence{Type: "Sequence", PreTokenizers: pre.steps}
	}
	f.Model.IgnoreMerges = pre.ignoreMerges
	f.Model.Merges = append(f.Model.Merges, v.Merges...)
	addBOS := pre.addsBOS
	if v.AddBOS != nil {
		addBOS = *v.AddBOS
	}
	if addBOS {
		if v.BOS < 0 || int(v.BOS) >= len(v.Tokens) {
			return nil, fmt.Errorf("the GGUF file wants a first token on every text, but its id %d is none", v.BOS)
		}
		f.PostProcessor = bosProcessor(f.PostProcessor, v.Tokens[v.BOS], v.BOS)
	}
	if err := f.addGGUFTokens(v); err != nil {
		return nil, err
	}
	return f.bytes()
}

// ofCharacters is FromGGUF for vocabularies of characters, like SentencePiece's.
func (v GGUFVocab) ofCharacters() ([]byte, error) {
	if len(v.Types) != len(v.Tokens) || len(v.Scores) != len(v.Tokens) {
		return nil, fmt.Errorf("the GGUF file has %d tokens, but %d token types and %d scores", len(v.Tokens), len(v.Types), len(v.Scores))
	}
	pieces := make([]spPiece, len(v.Tokens))
	for i, text := range v.Tokens {
		pieces[i] = spPiece{text, v.Scores[i], v.Types[i]}
	}
	f, err := characterFile(pieces, v.SpacePrefix)
	if err != nil {
		return nil, fmt.Errorf("the GGUF file's tokenizer: %w", err)
	}
	f.PostProcessor = nil
	if v.AddBOS == nil || *v.AddBOS {
		if v.BOS < 0 || int(v.BOS) >= len(v.Tokens) {
			return nil, fmt.Errorf("the GGUF file wants a first token on every text, but its id %d is none", v.BOS)
		}
		f.PostProcessor = bosProcessor(nil, v.Tokens[v.BOS], v.BOS)
	}
	return f.bytes()
}

// addGGUFTokens sets the vocabulary and the added tokens. Added tokens with the highest ids are not part of the
// model's vocabulary, as in files that the library writes after tokens were added.
func (f *file) addGGUFTokens(v GGUFVocab) error {
	used := len(v.Tokens)
	for used > 0 && v.Types[used-1] == ggufUnused { // unused tokens at the end only fill up the embedding
		used--
	}
	trained := used
	for trained > 0 && v.Types[trained-1] != ggufNormal {
		trained--
	}
	var entries []vocabEntry
	for id, kind := range v.Types[:used] {
		e := vocabEntry{v.Tokens[id], int32(id)}
		switch kind {
		case ggufNormal:
		case ggufControl, ggufUser:
			f.AddedTokens = append(f.AddedTokens, addedToken{ID: e.id, Content: e.token, Special: kind == ggufControl})
		default:
			return fmt.Errorf("token %d (%q) of the GGUF file is of type %d; normal (1), control (3) and user defined (4) can be read", id, e.token, kind)
		}
		if id < trained {
			entries = append(entries, e)
		}
	}
	vocab, err := vocabJSON(entries)
	f.Model.Vocab = vocab
	return err
}

// bosProcessor adds the token before every text.
func bosProcessor(byteLevel any, token string, id int32) any {
	special := func(segment int) any {
		return map[string]any{"SpecialToken": map[string]any{"id": token, "type_id": segment}}
	}
	text := func(name string, segment int) any {
		return map[string]any{"Sequence": map[string]any{"id": name, "type_id": segment}}
	}
	template := map[string]any{
		"type":   "TemplateProcessing",
		"single": []any{special(0), text("A", 0)},
		"pair":   []any{special(0), text("A", 0), special(1), text("B", 1)},
		"special_tokens": map[string]any{
			token: map[string]any{"id": token, "ids": []int32{id}, "tokens": []string{token}},
		},
	}
	if byteLevel == nil {
		return template
	}
	return fileSequence{Type: "Sequence", Processors: []any{byteLevel, template}}
}
