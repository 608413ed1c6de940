package recipe

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"
)

// llamaFactory is hiyouga/LLaMA-Factory, with the keys of its arguments for model, data and method, and those of
// transformers' Seq2SeqTrainingArguments.
var llamaFactory = tool{
	name: "llamafactory", title: "LLaMA-Factory",
	names: map[string]string{"bnb_4bit_quant_type": "quantization_type", "lora_r": "lora_rank", "lora_target_modules": "lora_target"},
	defaults: over(trainerDefaults, adapterDefaults, map[string]any{
		"stage": "sft", "finetuning_type": "lora", "lora_target_modules": "all", "cutoff_len": 2048, "dataset_dir": "data", "packing": false, "neat_packing": false,
		"train_on_prompt": false, "mask_history": false, "mix_strategy": "concat",
		"freeze_trainable_layers": 2, "freeze_trainable_modules": "all",
	}),
	table: withTrainer([]entry{
		rule("model_name_or_path model_revision", model("model_name_or_path", "model_revision")),
		rule("stage", func(c *conversion) {
			switch stage := c.text("stage"); stage {
			case "sft", "pt":
				c.note(Harmless, "stage", "the same here")
			default:
				c.refuse("stage", rewards)
			}
		}),
		adapters(`finetuning_type lora_r lora_alpha lora_dropout lora_target_modules additional_target quantization_bit bnb_4bit_quant_type adapter_name_or_path use_rslora use_dora
			pissa_init loraplus_lr_ratio`),
		rule("dataset dataset_dir eval_dataset", factoryData),
		rule("val_size", func(c *conversion) { c.share("val_size") }),
		rule("eval_strategy evaluation_strategy eval_steps do_eval", evaluating),
		rule("cutoff_len packing neat_packing", factorySequences),
		rule("train_on_prompt mask_history", func(c *conversion) {
			switch {
			case c.truth("train_on_prompt"):
				c.set("data.learn", "all", "", "train_on_prompt")
			case c.truth("mask_history"):
				c.set("data.learn", "last", "", "mask_history")
			}
			c.note(Harmless, "train_on_prompt", "the same here")
			c.note(Harmless, "mask_history", "the same here")
		}),
		rule("disable_shuffling", func(c *conversion) {
			if c.truth("disable_shuffling") {
				c.set("data.shuffle", false, "", "disable_shuffling")
			}
			c.note(Harmless, "disable_shuffling", "the same here")
		}),
		rule("bf16 fp16 pure_bf16", func(c *conversion) {
			switch {
			case c.truth("pure_bf16"):
				c.set("train.precision", "bf16", "with weights in fp32, which learns small steps better", "pure_bf16")
			case !c.truth("bf16") && !c.truth("fp16"): // LLaMA-Factory then computes in the type of the model's file
				c.set("train.precision", "bf16", "", "bf16", "fp16")
			default:
				precision(c)
			}
			c.note(Harmless, "pure_bf16", "off there too")
			c.note(Harmless, "bf16", "train.precision follows from another key")
			c.note(Harmless, "fp16", "train.precision follows from another key")
		}),
		rule("disable_gradient_checkpointing", func(c *conversion) {
			c.note(Harmless, "disable_gradient_checkpointing", "memory for time, to the same bits: train.activationCheckpointing")
		}),
		rule("template", factoryTemplate),
		no(Changes, ownTokens,
			"tool_format default_system add_tokens add_special_tokens new_special_tokens_config init_special_tokens=noise_init resize_vocab split_special_tokens"),
		no(Changes, "thoughts are shown and trained on as the model's chat template writes them", "enable_thinking=true preserve_thinking"),
		no(Later, "this part of the data is not chosen so; give its files in data.train", "max_samples interleave_probs mix_strategy=concat"),
		no(Later, "is chosen by the files in the model's folder", "rope_scaling train_from_scratch"),
		no(Later, "this part of the training is not there", `use_llama_pro freeze_language_model use_galore use_apollo use_badam use_adam_mini use_muon use_dft_loss
			use_asft_loss use_eaft_loss shift_attn mixture_of_depths moe_aux_loss_coef fp8 use_kt use_mca`),
		no(Harmless, "belongs to adapters and rounded weights", `create_new_adapter loraplus_lr_embedding pissa_iter pissa_convert module_dropout oft_rank oft_block_size oft_target quantization_method double_quantization
			quantization_device_map adapter_folder`),
		no(Harmless, "belongs to another kind of training", `freeze_trainable_layers freeze_trainable_modules freeze_extra_modules pref_beta pref_ftx pref_bco_weight
			pref_loss dpo_label_smoothing kto_chosen_weight kto_rejected_weight simpo_gamma ppo_buffer_size ppo_epochs ppo_score_norm ppo_target
			ppo_whiten_rewards ref_model ref_model_adapters ref_model_quantization_bit reward_model reward_model_adapters
			reward_model_quantization_bit reward_model_type ld_alpha galore_target galore_rank galore_update_interval galore_scale galore_proj_type
			galore_layerwise apollo_target apollo_rank apollo_update_interval apollo_scale apollo_proj apollo_proj_type apollo_scale_type
			apollo_layerwise apollo_scale_front badam_mode badam_start_block badam_switch_mode badam_switch_interval badam_update_ratio
			badam_mask_mode badam_verbose asft_alpha eaft_alpha use_hyper_parallel hyper_parallel_args freeze_vision_tower
			freeze_multi_modal_projector image_max_pixels image_min_pixels image_do_pan_and_scan crop_to_patches video_max_pixels video_min_pixels
			video_fps video_maxlen use_audio_in_video audio_sampling_rate media_dir kt_weight_path kt_expert_checkpoint_path kt_use_lora_experts
			kt_lora_expert_num kt_lora_expert_intermediate_size`),
		no(Harmless, "how data is fed; it costs no time here", `streaming buffer_size overwrite_cache preprocessing_batch_size preprocessing_num_workers
			ignore_pad_token_for_loss tokenized_path data_shared_file_system cache_dir use_fast_tokenizer`),
		no(Harmless, "kernels and memory are the machine's business here", `flash_attn use_unsloth use_unsloth_gc enable_liger_kernel use_reentrant_gc
			upcast_layernorm upcast_lmhead_output low_cpu_mem_usage offload_folder use_kv_cache use_v1_kernels compute_dtype device_map model_max_length
			block_diag_attn trust_remote_code fp8_backend fp8_enable_fsdp_float8_all_gather`),
		no(Harmless, "how processes talk; workers find each other here", "ray_num_workers ray_init_kwargs ray_run_name ray_storage_path resources_per_worker placement_strategy master_addr master_port"),
		no(Harmless, "what is told on the way, and to whom: see skein watch, logs and -o json", `print_param_status use_swanlab swanlab_project
			swanlab_workspace swanlab_run_name swanlab_mode swanlab_api_key swanlab_logdir swanlab_lark_webhook_url swanlab_lark_secret
			include_effective_tokens_per_second enable_torch_profiler profiler_output_dir profiler_wait_steps profiler_warmup_steps
			profiler_active_steps profiler_repeat profiler_record_shapes profiler_profile_memory profiler_with_stack profile_modules`),
		no(Harmless, "how the result is measured: see skein eval", `eval_num_beams eval_on_each_dataset compute_accuracy predict_with_generate generation_max_length
			generation_num_beams generation_config sortish_sampler infer_backend infer_dtype do_sample temperature top_p top_k num_beams max_length
			max_new_tokens repetition_penalty length_penalty skip_special_tokens vllm_maxlen vllm_gpu_util vllm_enforce_eager vllm_max_lora_rank
			vllm_config sglang_maxlen sglang_mem_fraction sglang_tp_size sglang_config sglang_lora_backend`),
		no(Harmless, "a result is a folder, in files of output.maxShard", `export_dir export_size export_device export_quantization_bit export_quantization_dataset
			export_quantization_nsamples export_quantization_maxlen export_legacy_format export_hub_model_id`),
		no(Harmless, "a key for the hub; HF_TOKEN gives one", "hf_hub_token ms_hub_token om_hub_token"),
	}),
}

// factorySet is the description of a data set in dataset_info.json.
type factorySet struct {
	File       string            `json:"file_name"`
	Hub        string            `json:"hf_hub_url"`
	ModelScope string            `json:"ms_hub_url"`
	Ranking    bool              `json:"ranking"`
	Formatting string            `json:"formatting"`
	Subset     string            `json:"subset"`
	Split      string            `json:"split"`
	Folder     string            `json:"folder"`
	Samples    int               `json:"num_samples"`
	Columns    map[string]string `json:"columns"`
	Tags       map[string]string `json:"tags"`
}

func factoryData(c *conversion) {
	names, held := texts(c.value("dataset")), texts(c.value("eval_dataset"))
	dir, sets := c.text("dataset_dir"), map[string]factorySet{}
	list := path.Join(dir, "dataset_info.json")
	if len(names) > 0 && dir != "ONLINE" {
		b, err := c.options.readBeside(list)
		if err == nil {
			err = json.Unmarshal(b, &sets)
		}
		if err != nil {
			c.tell(Later, "dataset", strings.Join(names, ", "), fmt.Sprintf("%s says what these names mean, and cannot be read from here (%v); run this where LLaMA-Factory ran, or give the files in data.train", list, err))
		}
	}
	find := func(names []string) (found []rows) {
		for _, name := range names {
			s, ok := sets[name]
			if !ok && len(sets) > 0 {
				c.tell(Later, "dataset", name, list+" has no such data set")
			}
			found = append(found, c.factorySet(name, dir, s))
		}
		return found
	}
	c.train(find(names), "dataset")
	if len(held) > 0 {
		var paths []string
		for _, r := range find(held) {
			for _, p := range r.paths {
				paths = append(paths, c.data(r, p))
			}
		}
		c.set("data.validation", paths, "", "eval_dataset")
	}
	c.note(Harmless, "dataset_dir", "the paths in data.train hold it")
}

// factorySet converts a data set in the list.
func (c *conversion) factorySet(name, dir string, s factorySet) rows {
	r := rows{paths: []string{name}, local: dir != "ONLINE", ref: partOf(s.Subset, s.Split, ""), columns: map[string]string{}, roles: map[string][]string{}}
	if s.File != "" {
		r.paths, r.local = []string{path.Join(dir, s.File)}, true
	} else if named := cmp.Or(s.Hub, s.ModelScope); named != "" {
		r.paths, r.local = []string{named}, false
	}
	if s.Ranking || s.Columns["kto_tag"] != "" {
		c.refuse("dataset", "holds preferences in "+name+", and such recipes are not converted; docs/PREFERENCES.md says how to write train.loss")
	}
	chat := s.Formatting == "sharegpt" || s.Formatting == "openai"
	for theirs, column := range s.Columns {
		ours, known := factoryColumns[theirs]
		switch inChat := slices.Contains([]string{"messages", "system", "tools"}, theirs); {
		case c.text("stage") == "pt" && theirs == "prompt":
			r.columns["text"] = column
		case !known:
			c.tell(Later, "dataset.columns."+theirs, column, "is not read here, in "+name)
		case column != "" && c.text("stage") != "pt" && (inChat || !chat):
			r.columns[ours] = column
		}
	}
	tags := map[string]string{"user_tag": "user", "assistant_tag": "assistant", "observation_tag": "tool", "system_tag": "system"}
	common := []string{"user", "human", "assistant", "gpt", "model", "tool", "observation", "function_response", "system"}
	for tag, role := range tags {
		if said := s.Tags[tag]; said != "" && !slices.Contains(common, said) {
			r.roles[role] = []string{said}
		}
	}
	for key, v := range map[string]any{"folder": s.Folder, "num_samples": s.Samples} {
		if v != "" && v != 0 {
			c.tell(Later, "dataset."+key, v, "this part of "+name+" is not chosen so; give its files in data.train")
		}
	}
	return r
}

// factoryColumns maps names of columns in dataset_info.json to those in job files.
var factoryColumns = map[string]string{
	"prompt": "question", "query": "input", "response": "answer", "history": "history", "system": "system", "tools": "tools", "messages": "messages",
}

func factorySequences(c *conversion) {
	length := int(c.number("cutoff_len"))
	texts := c.text("stage") == "pt"
	packing := c.truth("packing") || c.truth("neat_packing") || texts && !c.has("packing")
	c.set("data.sequenceLength", length, "", "cutoff_len")
	c.set("data.packing", packing, "", "packing", "neat_packing")
	if texts {
		c.set("data.tooLong", "split", "texts go on in the next sequence", "stage")
	} else {
		c.set("data.tooLong", "truncate", "")
	}
	if packing && !texts && !c.truth("neat_packing") {
		c.tell(Changes, "neat_packing", false, "examples that share a sequence see each other there; they never do here")
	}
}
