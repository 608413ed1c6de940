package tokenizer

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// ToGGUF returns the tokenizer among a model's files as the vocabulary of a GGUF file. rows is the number of rows of
// the embedding.
func ToGGUF(files map[string][]byte, rows int) (GGUFVocab, error) {
	t, _, err := FromFiles(files, rows)
	if err != nil {
		return GGUFVocab{}, err
	}
	data, err := tokenizerJSON(files)
	if err != nil {
		return GGUFVocab{}, err
	}
	var file ggufSource
	if err := json.Unmarshal(data, &file); err != nil {
		return GGUFVocab{}, fmt.Errorf("tokenizer.json: %w", err)
	}
	if file.Model.Type != "" && file.Model.Type != "BPE" {
		return GGUFVocab{}, fmt.Errorf("a tokenizer of the kind %s is not written to GGUF files; llama.cpp's converter may do it", file.Model.Type)
	}
	v, err := t.vocabulary(file, rows)
	if err != nil {
		return v, err
	}
	if t.decoder.chars {
		v.ofScores(file.Model.Unk)
		v.Pre, v.SpacePrefix = "default", t.spaces.lead != leadNone || t.preSpaces.lead != leadNone
		return v, nil
	}
	v.Pre, err = t.preName(file)
	return v, err
}

// ggufSource has those parts of a tokenizer.json that the loaded Tokenizer does not keep.
type ggufSource struct {
	Added []struct {
		ID      int32
		Special bool
	} `json:"added_tokens"`
	Pre   any `json:"pre_tokenizer"`
	Model struct {
		Type         string
		Merges       json.RawMessage
		Unk          *string `json:"unk_token"`
		IgnoreMerges bool    `json:"ignore_merges"`
	}
}

// preName is the name of the pre-tokenizer in GGUF files.
func (t *Tokenizer) preName(file ggufSource) (string, error) {
	for _, name := range slices.Sorted(maps.Keys(ggufPres)) {
		pre := ggufPres[name]
		text, err := json.Marshal(pre.steps)
		if err != nil {
			return "", err
		}
		var steps any
		if err := json.Unmarshal(text, &steps); err != nil {
			return "", err
		}
		// llama.cpp has no other name for gpt-oss's tokenizer, which takes a word that is a token as it is.
		merges := pre.ignoreMerges == file.Model.IgnoreMerges || name == "gpt-4o"
		if pre.nfc == t.nfc && merges && slices.Equal(rulesOf(steps), rulesOf(file.Pre)) {
			return name, nil
		}
	}
	return "", errors.New("GGUF files have no name for how this tokenizer cuts text; llama.cpp's converter may know one")
}

// rulesOf lists the rules in the steps of a pre-tokenizer. Steps without an effect are left out.
func rulesOf(steps any) (rules []string) {
	switch x := steps.(type) {
	case []any:
		for _, step := range x {
			rules = append(rules, rulesOf(step)...)
		}
	case map[string]any:
		if inner, ok := x["pretokenizers"]; ok {
			return rulesOf(inner)
		}
		if x["type"] == "ByteLevel" && x["use_regex"] == false && x["add_prefix_space"] != true {
			return nil // the step only changes how bytes are written
		}
		if x["behavior"] == "Removed" && x["invert"] == true { // the pattern matches all text, so nothing is removed
			x["behavior"] = "Isolated"
		}
		return []string{fmt.Sprint(x["type"], x["pattern"], x["behavior"], x["individual_digits"], x["add_prefix_space"] == true)}
	}
	return rules
}

// vocabulary returns the tokens and merges, without the name of the pre-tokenizer.
func (t *Tokenizer) vocabulary(file ggufSource, rows int) (v GGUFVocab, err error) {
	v = GGUFVocab{Model: "gpt2", BOS: -1, EOS: -1, Pad: -1, Unk: -1}
	if v.Merges, err = mergesIn(file.Model.Merges); err != nil {
		return v, err
	}
	v.Tokens, v.Types = make([]string, max(rows, len(t.tokens))), make([]int32, max(rows, len(t.tokens)))
	for id := range v.Tokens {
		v.Tokens[id], v.Types[id] = fmt.Sprintf("[PAD%d]", id), ggufUnused
		if id < len(t.tokens) && t.tokens[id].known {
			v.Tokens[id], v.Types[id] = t.tokens[id].text, ggufNormal
			if id >= t.modelSize {
				v.Types[id] = ggufUser
			}
			if t.tokens[id].special {
				v.Types[id] = ggufControl
			}
		}
	}
	for _, a := range file.Added {
		if !a.Special && int(a.ID) < len(v.Types) {
			v.Types[a.ID] = ggufUser
		}
	}
	adds := len(t.before) == 1 // only tokens before a text matter for a prompt
	if v.AddBOS = &adds; adds {
		v.BOS = t.before[0]
	}
	return v, nil
}

// ofScores replaces merges by scores, as in files of vocabularies of characters: a token that is merged sooner has a
// higher score.
func (v *GGUFVocab) ofScores(unk *string) {
	v.Model, v.Scores = "llama", make([]float32, len(v.Tokens))
	ids := make(map[string]int, len(v.Tokens))
	for id, text := range v.Tokens {
		ids[text] = id
		if _, isByte := byteOf(text); isByte {
			v.Types[id] = spByte
		} else if unk != nil && text == *unk {
			v.Types[id], v.Unk = spUnknown, int32(id)
		}
	}
	rank := float32(0)
	for _, m := range v.Merges {
		id, ok := ids[strings.Replace(m, " ", "", 1)]
		if ok && v.Scores[id] == 0 {
			rank--
			v.Scores[id] = rank
		}
	}
	v.Merges = nil
}

// mergesIn reads merges, each of which is either "a b" or a list of two texts.
func mergesIn(raw json.RawMessage) ([]string, error) {
	var merges []string
	if json.Unmarshal(raw, &merges) == nil {
		return merges, nil
	}
	var pairs [][2]string
	if err := json.Unmarshal(raw, &pairs); err != nil {
		return nil, fmt.Errorf("tokenizer.json: merges: %w", err)
	}
	merges = make([]string, len(pairs))
	for i, p := range pairs {
		merges[i] = p[0] + " " + p[1]
	}
	return merges, nil
}
