package peft

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/hf"
)

// thing is what an adapter of virtual tokens is, in words.
func (s settings) thing() string {
	if s.kind == kindPrefix {
		return "a prefix"
	}
	return "a prompt"
}

// checkPrompt checks the tensors of a prompt or prefix: there is one, with a row for each virtual token.
func (f *Folder) checkPrompt() error {
	if names := f.file.Names(); len(names) != 1 || names[0] != config.PromptName || len(f.file.Shape(config.PromptName)) != 2 {
		return fmt.Errorf("%s of %s has the matrix %s alone, and this one has others", weightsFile, f.settings.thing(), config.PromptName)
	}
	return nil
}

// CheckPrompt refuses models before whose tokens no prompt can stand as peft puts it there.
func CheckPrompt(c config.Config) error {
	if c.GlobalHeadDim != 0 {
		return fmt.Errorf("the layers of a %s model differ in their keys and values, so peft's files hold no prefix for it, and its embedding has a factor, so no prompt; train an adapter", c.Family)
	}
	if c.EmbeddingScale() != 1 && !c.Prefix {
		return fmt.Errorf("a %s model multiplies its embedding by a factor, and versions of transformers differ in whether a prompt is multiplied too; take method prefix, or train an adapter", c.Family)
	}
	return nil
}

// addPrompt puts the vectors of a prompt behind the base's embedding, or gives its layers a prefix.
func (m *Merged) addPrompt(f *Folder) error {
	m.config = m.base.Config()
	given := m.config.VirtualTokens > 0
	m.config.Prefix = f.settings.kind == kindPrefix
	shape, width := f.file.Shape(config.PromptName), int64(m.config.Hidden)
	if m.config.Prefix {
		width = int64(m.config.Layers) * prefixCols(m.config)
	}
	err := CheckPrompt(m.config)
	switch {
	case err != nil:
	case given:
		err = errors.New("its base has a prompt or prefix already")
	case shape[1] != width || shape[0] < 1 || shape[0] >= int64(m.config.MaxPositions):
		err = fmt.Errorf("it is for another base: it has %d vectors of %d numbers, and the model takes less than %d of %d", shape[0], shape[1], m.config.MaxPositions, width)
	case m.weight != 1:
		err = fmt.Errorf("its weight cannot be %g: %s is not added to anything", m.weight, f.settings.thing())
	default:
		m.config.VirtualTokens = int(shape[0])
		err = m.check(f.record.Base.Hash)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", m.who, err)
	}
	return nil
}

// WritePrompt is [Write] for a trained prompt or prefix: trained has its tensors, and c is the base's configuration with its
// virtual tokens.
func WritePrompt(dir string, c config.Config, trained hf.Source, opts Options) error {
	if opts.FS == nil {
		opts.FS = vfs.OS
	}
	var s content = promptSheet{trained, c}
	if c.Prefix {
		s = prefixSheet{promptSheet{trained, c}}
	}
	if err := write(filepath.Clean(dir), s, opts); err != nil {
		return fmt.Errorf("adapter to %s: %w", dir, err)
	}
	return nil
}

// promptSheet is a prompt in the form of its files.
type promptSheet struct {
	hf.Source
	config config.Config
}

func (s promptSheet) tensors() []config.Tensor {
	return []config.Tensor{{Name: config.PromptName, Role: config.Prompt, Rows: s.config.VirtualTokens, Cols: s.config.Hidden}}
}

func (s promptSheet) settings(base, revision string) ([]byte, error) {
	return s.described(base, revision, map[string]any{
		"peft_type": kindPrompt, "token_dim": s.config.Hidden, "num_attention_heads": s.config.Heads, "prompt_tuning_init": "RANDOM",
		"prompt_tuning_init_text": nil, "tokenizer_name_or_path": nil, "tokenizer_kwargs": nil,
	})
}

// described adds the keys that prompts and prefixes share.
func (s promptSheet) described(base, revision string, c map[string]any) ([]byte, error) {
	c["task_type"], c["inference_mode"] = "CAUSAL_LM", true
	c["num_virtual_tokens"], c["num_layers"], c["num_transformer_submodules"] = s.config.VirtualTokens, s.config.Layers, 1
	c["base_model_name_or_path"], c["revision"] = optional(base), optional(revision)
	return indented(c)
}

func (s promptSheet) card(base string) []byte {
	return s.about(base, "prompt-tuning", "prompt of %d trained vectors")
}

// about is the model card; what has the number of virtual tokens in it.
func (s promptSheet) about(base, tag, what string) []byte {
	over, head := "its base model", ""
	if hubName.MatchString(base) {
		over, head = base, fmt.Sprintf("base_model: %s\n", base)
	}
	return fmt.Appendf(nil, "---\nlibrary_name: peft\npipeline_tag: text-generation\ntags:\n- %s\n- skein\n%s---\n\nA "+what+" for %s, made with Skein. `skein generate FOLDER` asks it.\n", tag, head, s.config.VirtualTokens, over)
}
