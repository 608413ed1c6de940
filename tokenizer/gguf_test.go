package tokenizer

import (
	"slices"
	"strings"
	"testing"
)

func TestATokenizerIsWrittenToGGUFAsItIsReadFromThere(t *testing.T) {
	t.Parallel()
	for name, pre := range map[string]string{"gpt2": "gpt-2", "smollm": "smollm", "llama": "llama-bpe", "qwen": "qwen2", "gemma": "default", "mistral": "default", "o200k": "gpt-4o", "digitruns": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			data := small(t, name).Tokenizer
			tok := mustLoad(t, data)
			v, err := ToGGUF(map[string][]byte{"tokenizer.json": data}, len(tok.tokens)+2)
			if pre == "" {
				if err == nil || !strings.Contains(err.Error(), "have no name for") {
					t.Errorf("%v", err)
				}
				return
			}
			if err != nil || v.Pre != pre {
				t.Fatalf("pre-tokenizer %q, want %q: %v", v.Pre, pre, err)
			}
			if n := len(v.Tokens); n != len(tok.tokens)+2 || v.Types[n-1] != ggufUnused {
				t.Errorf("%d tokens, the last of type %d", n, v.Types[n-1])
			}
			file, err := FromGGUF(v)
			if err != nil {
				t.Fatal(err)
			}
			const text = "In 1999, she'd said:\n\n  \"naïve 你好\" HTTPServer <|im_end|> and THEN, the 12345 others."
			if got, want := mustLoad(t, file).Encode(text, true), append(slices.Clone(tok.before), tok.Encode(text, false)...); !slices.Equal(got, want) {
				t.Errorf("%v, want %v", got, want)
			}
		})
	}
}

func TestDeepSeeksTokenizerHasItsNameInGGUF(t *testing.T) {
	t.Parallel()
	data, _ := published(t, "deepseek3")
	v, err := ToGGUF(map[string][]byte{"tokenizer.json": data}, 0)
	if err != nil || v.Pre != "deepseek-v3" {
		t.Errorf("pre-tokenizer %q: %v", v.Pre, err)
	}
}
