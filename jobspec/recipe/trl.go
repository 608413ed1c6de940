package recipe

import (
	"maps"
	"strings"

	"github.com/skein-ml/skein/internal/hub"
)

// trl is the SFTTrainer of huggingface/trl, with the keys of SFTConfig, ScriptArguments, ModelConfig and
// DatasetMixtureConfig, and those of older releases.
var trl = tool{
	name: "trl", title: "TRL",
	defaults: over(trainerDefaults, adapterDefaults, map[string]any{
		"learning_rate": 2e-5, "bf16": nil, "max_length": 1024, "packing": false, "packing_strategy": "bfd",
		"assistant_only_loss": false, "lora_r": 16, "lora_alpha": 32, "lora_dropout": 0.05, "dataset_train_split": "train", "dataset_test_split": "test",
	}),
	table: withTrainer([]entry{
		rule("model_name_or_path model_revision", model("model_name_or_path", "model_revision")),
		rule("beta max_prompt_length max_completion_length num_generations reward_funcs reward_model_path", func(c *conversion) {
			for _, key := range []string{"beta", "max_prompt_length", "max_completion_length", "num_generations", "reward_funcs", "reward_model_path"} {
				if c.has(key) {
					c.refuse(key, "is for a trainer that "+rewards)
				}
			}
		}),
		rule("dataset_name datasets dataset_config dataset_train_split dataset_test_split test_split_size eval_strategy", trlData),
		rule("eval_steps evaluation_strategy do_eval", evaluating),
		rule("max_length max_seq_length packing packing_strategy truncation_mode", trlSequences),
		rule("assistant_only_loss completion_only_loss", trlLearnt),
		rule("bf16 fp16", func(c *conversion) {
			if !c.has("bf16") && !c.truth("fp16") { // SFTConfig turns bf16 on unless fp16 is set
				c.set("train.precision", "bf16", "", "fp16")
				return
			}
			precision(c)
		}),
		rule("dataset_text_field", func(c *conversion) {
			if name := c.text("dataset_text_field"); name != "" && name != "text" {
				c.set("data.columns.text", name, "", "dataset_text_field")
			}
			c.note(Harmless, "dataset_text_field", "a column of this name is found by itself")
		}),
		adapters(`use_peft lora_r lora_alpha lora_dropout lora_target_modules lora_target_parameters lora_modules_to_save use_rslora use_dora
			load_in_4bit load_in_8bit bnb_4bit_quant_type`),
		no(Harmless, "belongs to adapters and rounded weights", "lora_task_type use_bnb_nested_quant bnb_4bit_quant_storage"),
		no(Later, "is not there", "loss_type=nll|chunked_nll router_aux_loss_coef model_init_kwargs"),
		rule("chat_template_path", trlTemplate),
		no(Changes, ownTokens, "eos_token pad_token"),
		no(Changes, "the weights are kept in fp32 here, which learns small steps better", "dtype=float32|auto torch_dtype=float32|auto"),
		no(Harmless, "how data is fed; it costs no time here", `dataset_num_proc dataset_kwargs dataset_streaming streaming dataset_batch_size
			shuffle_dataset padding_free pad_to_multiple_of eval_packing num_of_sequences chars_per_token ignore_bias_buffers`),
		no(Harmless, "kernels and memory are the machine's business here", "attn_implementation activation_offloading trust_remote_code gradient_checkpointing_use_reentrant"),
	}),
}

// over merges tables; later ones replace values of earlier ones.
func over(tables ...map[string]any) map[string]any {
	all := map[string]any{}
	for _, t := range tables {
		maps.Copy(all, t)
	}
	return all
}

// model makes the rule for the keys that name the base model and its revision.
func model(key, revision string) func(*conversion) {
	return func(c *conversion) {
		if c.has(key) {
			placed, there := c.place(c.text(key))
			if rev := c.text(revision); !there && rev != "" && rev != "main" && hub.Model(placed, func(string) string { return "" }) != "" {
				placed += "@" + rev
			}
			if !there && !strings.Contains(placed, "/") && hub.Repository(placed) {
				placed = hub.Prefix + placed // the name of an old model without an owner
			}
			c.set("model.base", placed, "", key, revision)
		}
		c.note(Harmless, revision, "belongs to a model that is not named")
	}
}

func trlData(c *conversion) {
	var sets []rows
	for _, d := range sections(c.value("datasets")) {
		sets = append(sets, rows{paths: files(textOf(d, "path"), d["data_files"]), ref: partOf(textOf(d, "name"), textOf(d, "split"), "")})
		for _, key := range []string{"data_dir", "columns", "fraction"} {
			if v := d[key]; v != nil {
				c.tell(Later, "datasets."+key, v, "this part of "+textOf(d, "path")+" is not chosen so; give its files in data.train")
			}
		}
	}
	one := rows{paths: []string{c.text("dataset_name")}, ref: partOf(c.text("dataset_config"), c.text("dataset_train_split"), "")}
	if len(sets) > 0 {
		for _, key := range []string{"dataset_name", "dataset_config", "dataset_train_split", "dataset_test_split"} {
			c.note(Harmless, key, "does not count there either where datasets is given")
		}
	} else if c.has("dataset_name") {
		sets = []rows{one}
	}
	c.train(sets, "datasets", "dataset_name", "dataset_config", "dataset_train_split")
	c.want("datasets", "a list of sections with path")
	switch {
	case c.has("test_split_size"):
		c.share("test_split_size")
	case c.text("eval_strategy") != "no" && c.has("dataset_name") && !c.has("datasets"):
		one.ref.Split = c.text("dataset_test_split")
		if placed, there := c.place(one.paths[0]); there { // Skein finds the split for tests by itself
			c.set("data.validation", []string{placed}, "the split for tests of the same data set", "eval_strategy", "dataset_test_split")
		} else {
			c.set("data.validation", []string{c.data(one, one.paths[0])}, "", "eval_strategy", "dataset_test_split")
		}
	}
	for _, key := range []string{"dataset_config", "dataset_train_split", "dataset_test_split"} {
		c.note(Harmless, key, "names no part that is read")
	}
}

func trlSequences(c *conversion) {
	length := "max_length"
	if !c.has(length) && c.has("max_seq_length") {
		length = "max_seq_length"
	}
	c.set("data.sequenceLength", int(c.number(length)), "", length)
	packing := c.truth("packing")
	c.set("data.packing", packing, "", "packing")
	long := "truncate"
	if strategy := c.text("packing_strategy"); packing && (strategy == "bfd_split" || strategy == "bfd-requeue" || strategy == "wrapped") {
		long = "split"
	}
	c.set("data.tooLong", long, "", "packing_strategy", "truncation_mode")
	c.note(Harmless, "max_seq_length", "does not count where max_length is given")
}

// trlLearnt converts which parts of the examples are trained on: in TRL, a dialogue as a whole, and of a prompt with its
// completion only the completion.
func trlLearnt(c *conversion) {
	if c.truth("assistant_only_loss") {
		c.note(Harmless, "assistant_only_loss", "the same here")
	} else {
		c.set("data.learn", "all", "of dialogues, as TRL does; answers would be the usual choice", "assistant_only_loss")
	}
	if c.has("completion_only_loss") && !c.truth("completion_only_loss") {
		c.note(Later, "completion_only_loss", "the prompt of a completion is not trained on here; make one text of the two")
	}
	c.note(Harmless, "completion_only_loss", "the same here")
}
