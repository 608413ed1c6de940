package recipe

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// axolotl is axolotl-ai-cloud/axolotl, with the keys of AxolotlInputConfig and of its plugins. It uses the Trainer
// of transformers, so the same rules apply to it, under other names.
var axolotl = tool{
	name: "axolotl", title: "axolotl",
	names: map[string]string{
		"model_name_or_path": "base_model", "per_device_train_batch_size": "micro_batch_size", "num_train_epochs": "num_epochs",
		"lr_scheduler_type": "lr_scheduler", "optim": "optimizer",
		"use_rslora": "peft_use_rslora", "use_dora": "peft_use_dora",
	},
	defaults: over(trainerDefaults, adapterDefaults, map[string]any{
		"per_device_train_batch_size": 1, "num_train_epochs": 1.0, "lr_scheduler_type": "cosine", "warmup_ratio": 0.03, "learning_rate": nil,
		"bf16": "auto", "sequence_len": 512, "sample_packing": false, "excess_length_strategy": "drop", "save_strategy": "epoch", "save_steps": nil,
		"save_total_limit": 4, "eval_strategy": "steps", "train_on_inputs": false,
	}),
	table: withTrainer([]entry{
		rule("model_name_or_path revision_of_model model_revision", func(c *conversion) {
			revision := "revision_of_model"
			if !c.has(revision) {
				revision = "model_revision"
			}
			model("model_name_or_path", revision)(c)
			c.note(Harmless, "model_revision", "does not count where revision_of_model is given")
		}),
		rule("rl reward_model process_reward_model", func(c *conversion) {
			for _, key := range []string{"rl", "reward_model", "process_reward_model"} {
				if c.has(key) && c.text(key) != "false" && c.text(key) != "" {
					c.refuse(key, rewards)
				}
				c.note(Harmless, key, "off there too")
			}
		}),
		adapters(`adapter load_in_4bit load_in_8bit lora_r lora_alpha lora_dropout lora_target_linear lora_target_modules lora_target_parameters
			lora_modules_to_save lora_rank_pattern lora_alpha_pattern peft_layers_to_transform peft_layers_pattern use_dora use_rslora
			peft_layer_replication peft_init_lora_weights peft_trainable_token_indices lora_model_dir loraplus_lr_ratio`),
		rule("unfrozen_parameters", unfrozen),
		rule("embedding_lr embedding_lr_scale lr_groups", rates),
		rule("special_tokens", func(c *conversion) {
			if tokens, ok := c.value("special_tokens").(map[string]any); ok && len(tokens) == 1 && tokens["pad_token"] != nil {
				c.note(Harmless, "special_tokens", "padding is known by its place, not by a token")
			}
			c.note(Changes, "special_tokens", ownTokens)
		}),
		rule("batch_size", func(c *conversion) {
			if n := int(c.number("batch_size")); n > 0 && !c.has("gradient_accumulation_steps") {
				c.given = append(c.given, given{key: "gradient_accumulation_steps", value: max(1, n/max(1, int(c.number("per_device_train_batch_size"))))})
			}
			c.note(Harmless, "batch_size", "follows from micro_batch_size and gradient_accumulation_steps")
		}),
		rule("datasets pretraining_dataset train_on_inputs", axolotlData),
		rule("test_datasets val_set_size", func(c *conversion) {
			var held []string
			for _, d := range sections(c.value("test_datasets")) {
				r := c.axolotlSet(d)
				for _, p := range r.paths {
					held = append(held, c.data(r, p))
				}
			}
			if len(held) > 0 {
				c.set("data.validation", held, "", "test_datasets")
			}
			c.want("test_datasets", "a list of sections with path and type")
			c.share("val_set_size")
		}),
		rule("eval_strategy evaluation_strategy eval_steps evals_per_epoch", evaluating),
		rule("sequence_len sample_packing excess_length_strategy max_packed_sequence_len", axolotlSequences),
		rule("cosine_min_lr_ratio", func(c *conversion) {
			if floor := c.number("cosine_min_lr_ratio"); floor > 0 && c.text("lr_scheduler_type") == "cosine" {
				c.set("train.schedule.floor", floor, "", "cosine_min_lr_ratio")
			}
			c.note(Harmless, "cosine_min_lr_ratio", "is for a cosine alone")
		}),
		rule("bf16 fp16 bfloat16 float16 float32 fp8", axolotlPrecision),
		rule("saves_per_epoch", func(c *conversion) {
			c.note(Harmless, "saves_per_epoch", "checkpoint.every is in steps")
		}),
		rule("chat_template chat_template_jinja", axolotlTemplate),
		no(Changes, ownTokens,
			`chat_template_kwargs tokens added_tokens_overrides eot_tokens
			default_system_message tokenizer_config tokenizer_type=AutoTokenizer|LlamaTokenizer|PreTrainedTokenizerFast tokenizer_legacy
			tokenizer_use_mistral_common`),
		no(Later, "this part of the training is not there", `dataset_shard_num dataset_shard_idx dataset_exact_deduplication
			sample_packing_sequentially curriculum_sampling min_sample_len max_prompt_len train_on_eos
			lr_quadratic_warmup cosine_constant_lr_ratio lr_div_factor jagged_restart_steps
			jagged_restart_warmup_steps jagged_restart_anneal_steps relora relora_prune_ratio relora_prune_method relora_cpu_offload
			lisa_n_layers lisa_step_interval lisa_layers_attribute freeze_mm_modules reinit_weights trainer_cls
			resize_token_embeddings_to_32x fix_untrained_tokens noisy_embedding_alpha use_eaft eaft_alpha eaft_k qat quantization ebft
			use_pose pose_split_on_token_ids pose_max_context_len pose_num_chunks scaling_softmax scaling_softmax_factor scaling_softmax_bias
			overrides_of_model_config model_config overrides_of_model_kwargs model_kwargs rope_scaling model_quantization_config
			model_quantization_config_kwargs use_onebitllms gptq peft center_rewards_coefficient num_labels
			adam_epsilon2 adam_beta3 torchdistx_path dense_mixer diffusion grokfast_alpha grokfast_lamb hatchery mora kd_trainer
			spectrum_top_fraction spectrum_model_name llmcompressor nemo_gym_enabled  generate_samples
			loss_watchdog_threshold loss_watchdog_patience`),
		no(Later, "is chosen by the files in the model's folder", "base_model_config cls_model_config"),
		no(Harmless, "belongs to adapters and rounded weights", `lora_fan_in_fan_out peft_ensure_weight_tying peft_autocast_adapter_dtype qlora_sharded_model_loading
			lora_on_cpu bnb_config_kwargs loraplus_lr_embedding merge_lora merge_method quantize_moe_experts nvfp4_merge_aware
			nvfp4_merge_aware_start_step`),
		no(Harmless, "belongs to another kind of training", `trl vllm dynamic_checkpoint dpo_use_weighting dpo_label_smoothing precompute_ref_log_probs
			dpo_use_liger_kernel dpo_padding_free dpo_loss_type dpo_loss_weights dpo_beta dpo_use_logits_to_keep dpo_generate_during_eval
			dpo_norm_loss rpo_alpha orpo_alpha simpo_gamma cpo_alpha kto_desirable_weight kto_undesirable_weight rl_beta image_size
			image_resize_algorithm role_boundaries processor_type processor_kwargs dion_lr dion_momentum dion_rank_fraction
			dion_rank_multiple_of qgalore_rank qgalore_update_proj_gap qgalore_scale qgalore_proj_type qgalore_proj_quant qgalore_proj_bits
			qgalore_proj_group_size qgalore_cos_threshold qgalore_gamma_proj qgalore_queue_size kd_ce_alpha kd_alpha kd_temperature kd_beta
			kd_normalize_topk kd_online_server_base_url kd_online_topk kd_online_server kd_online_timeout kd_temperature_min
			nemo_gym_dir nemo_gym_auto_clone nemo_gym_config_paths nemo_gym_head_port nemo_gym_server_timeout nemo_gym_verify_timeout
			nemo_gym_run_timeout nemo_gym_datasets nemo_gym_auto_start nemo_gym_model_name nemo_gym_multi_turn nemo_gym_max_turns
			recipe save_compressed`),
		no(Harmless, "how data is fed; it costs no time here", `dataset_prepared_path skip_prepare_dataset num_dataset_shards_to_save dataset_processes
			dataset_num_proc dataset_keep_in_memory push_dataset_to_hub shuffle_merged_datasets=true shuffle_before_merging_datasets
			sample_packing_group_size sample_packing_bin_size sample_packing_mp_start_method eval_sample_packing pad_to_sequence_len
			pad_to_multiple_of multipack_real_batches batch_flattening pretrain_multipack_buffer_size pretrain_multipack_attn
			pretraining_sample_concatenation streaming streaming_multipack_buffer_size eval_sequence_len is_preprocess preprocess_iterable
			total_num_tokens total_supervised_tokens sample_packing_eff_est sample_packing_seq_len_multiplier`),
		no(Harmless, "kernels and memory are the machine's business here", `attn_implementation xformers_attention sdp_attention flex_attention
			flex_attn_compile_kwargs flash_attention flash_attn_cross_entropy flash_attn_fuse_mlp flash_attn_rms_norm flash_optimum sage_attention
			eager_attention s2_attention gemma4_hybrid_attn_impl large_head_attention flash_attn_d512 sdpa_varlen fused_attn_kernel
			experts_implementation ple_cpu_offload lora_mlp_kernel lora_qkv_kernel lora_o_kernel lora_embedding_kernel chunked_cross_entropy
			chunked_cross_entropy_num_chunks tiled_mlp tiled_mlp_num_shards tiled_mlp_use_original_mlp llama4_linearized_experts deepcompile
			selective_checkpointing activation_offloading layer_offloading torch_compile_options use_kernels max_memory gpu_memory_limit
			low_cpu_mem_usage device device_map gc_steps gc_collect_steps fp8_config fp8_enable_fsdp_float8_all_gather embeddings_skip_upcast
			fp32_norms fp32_norm_classes experimental_skip_move_to_device trust_remote_code type_of_model model_type tokenizer_use_fast
			tokenizer_save_jinja_files shrink_embeddings mean_resizing_embeddings is_falcon_derived_model is_llama_derived_model
			is_mistral_derived_model is_qwen_derived_model plugins strict axolotl_config_path cut_cross_entropy liger_rope liger_rms_norm
			liger_rms_norm_gated liger_layer_norm liger_swiglu liger_glu_activation liger_cross_entropy liger_fused_linear_cross_entropy
			liger_use_token_scaling liger_kernel_impl expert_backend nonexpert_quantization moe_grouped_backend moe_dequant_chunk_size
			moe_bnb_fast use_scattermoe use_sonicmoe use_dsv4_kernels use_glm_dsa_kernels dsv4_fp8_nonexpert_mode dsv4_fp8_lora_kernel
			dsv4_shared_mlp_lora_kernel dsv4_bf16_all dsv4_fp4_grouped_mode gemma4_fp8_nonexpert gemma4_nf4_nonexpert`),
		no(Harmless, "how processes talk; workers find each other here", `world_size ddp fsdp_version fsdp_final_state_dict_type dp_shard_size
			dp_replicate_size sequence_parallel_degree context_parallel_size heads_k_stride ring_attn_func tensor_parallel_size use_ray
			ray_run_name ray_num_workers resources_per_worker expert_parallel_size expert_parallel_backend expert_parallel_num_nvl_bytes
			expert_parallel_num_rdma_bytes expert_parallel_token_capacity expert_parallel_fallback_on_unsupported`),
		rule("use_tensorboard use_wandb wandb_project use_mlflow mlflow_tracking_uri mlflow_experiment_name", axolotlReporting),
		no(Harmless, toldElsewhere, `wandb_name wandb_run_id wandb_mode
			wandb_entity wandb_watch wandb_log_model mlflow_run_name
			hf_mlflow_log_artifacts use_comet comet_api_key comet_workspace comet_project_name comet_experiment_key comet_mode comet_online
			comet_experiment_config use_trackio trackio_project_name trackio_run_name use_otel_metrics otel_metrics_host otel_metrics_port
			profiler_steps profiler_steps_start include_tkps gradio_title gradio_share gradio_server_name gradio_server_port
			gradio_max_new_tokens gradio_temperature use_swanlab swanlab_project swanlab_mode swanlab_experiment_name swanlab_description
			swanlab_workspace swanlab_log_model swanlab_log_completions swanlab_completion_max_buffer swanlab_completion_log_interval
			swanlab_api_key swanlab_web_host swanlab_api_host swanlab_lark_webhook_url swanlab_lark_secret swanlab_private_mode`),
		no(Harmless, "how the result is measured: see skein eval", `eval_batch_size eval_table_size eval_max_new_tokens do_causal_lm_eval eval_causal_lm_metrics
			do_bench_eval bench_dataset bench_split num_generation_samples generation_max_new_tokens generation_temperature generation_top_p
			generation_top_k generation_prompt_ratio generation_do_sample lm_eval_tasks lm_eval_batch_size lm_eval_post_train lm_eval_model`),
		no(Harmless, "a checkpoint holds all that an interrupted job needs, and the same command goes on", "auto_resume_from_checkpoints save_first_step"),
		no(Harmless, "a key for the hub; HF_TOKEN gives one", "hf_use_auth_token"),
	}),
}

func axolotlData(c *conversion) {
	from := "datasets"
	if !c.has(from) && c.has("pretraining_dataset") {
		from = "pretraining_dataset"
		c.set("data.tooLong", "split", "texts go on in the next sequence", from)
	}
	c.note(Later, "pretraining_dataset", "is read after the data sets there, and not at all here")
	list := sections(c.value(from))
	var sets []rows
	for _, d := range list {
		sets = append(sets, c.axolotlSet(d))
	}
	c.train(sets, from)
	c.want(from, "a list of sections with path and type")
	switch {
	case c.truth("train_on_inputs"):
		c.set("data.learn", "all", "", "train_on_inputs")
	case len(sets) > 0 && c.settings["data.learn"].Key == "":
		c.note(Harmless, "train_on_inputs", "the same here")
	}
	c.note(Harmless, "train_on_inputs", "the same here")
}

// axolotlSet converts one data set. If a key of it has no equivalent, the note has the key's path.
func (c *conversion) axolotlSet(d map[string]any) rows {
	r := rows{paths: files(textOf(d, "path"), d["data_files"]), ref: partOf(textOf(d, "name"), textOf(d, "split"), textOf(d, "revision")), columns: map[string]string{}, roles: map[string][]string{}}
	tell := func(group Group, key, why string) {
		if v := d[key]; v != nil && v != false && v != "" {
			c.tell(group, "datasets."+key, v, why+", in "+textOf(d, "path"))
		}
	}
	column := func(from map[string]any, ours, key string) {
		if name := textOf(from, key); name != "" {
			r.columns[ours] = name
		}
	}
	const words = "texts put around question and answer are those of the model's chat template here"
	switch kind := d["type"].(type) {
	case map[string]any:
		column(kind, "question", "field_instruction")
		column(kind, "input", "field_input")
		column(kind, "answer", "field_output")
		column(kind, "system", "field_system")
		if kind["format"] != nil || kind["no_input_format"] != nil {
			tell(Changes, "type", words)
		}
	case string:
		switch kind {
		case "completion", "pretrain":
			column(d, "text", "field")
			column(d, "text", "text_column")
		case "input_output":
			tell(Later, "type", "segments that carry their own loss mask are not read")
		case "chat_template", "chat_template.argilla", "sharegpt":
		default:
			tell(Changes, "type", words)
		}
	}
	column(d, "messages", "field_messages")
	column(d, "tools", "field_tools")
	c.axolotlTurns(d, &r)
	for _, key := range []string{"shards", "shards_idx", "skip"} {
		tell(Later, key, "a part of a data set is not chosen so; give its files in data.train")
	}
	for key := range strings.FieldsSeq(`train_on_eos train_on_eot drop_system_message message_field_training message_field_training_detail
		split_thinking field_thinking template_thinking_key input_transform temperature logprobs_field`) {
		if v := fmt.Sprint(d[key]); !slices.Contains([]string{"turn", "reasoning_content", "train", "training"}, v) {
			tell(Later, key, "is not there")
		}
	}
	for _, key := range slices.Sorted(maps.Keys(d)) {
		if !slices.Contains(axolotlSetKeys, key) {
			tell(Unknown, key, "axolotl has no such key")
		}
	}
	return r
}

// axolotlTurns converts the names of the speakers in a data set's chats, and the choice of speakers whose turns are
// learnt.
func (c *conversion) axolotlTurns(d map[string]any, r *rows) {
	if roles, ok := d["roles"].(map[string]any); ok {
		for _, role := range slices.Sorted(maps.Keys(roles)) {
			if slices.Contains([]string{"system", "user", "assistant", "tool"}, role) {
				r.roles[role] = texts(roles[role])
			} else {
				c.tell(Later, "datasets.roles."+role, roles[role], "the roles are system, user, assistant and tool here")
			}
		}
	}
	if learnt := texts(d["roles_to_train"]); len(learnt) > 1 {
		c.set("data.learn", "all", "roles_to_train: "+strings.Join(learnt, ", "), "datasets")
	}
	if m, ok := d["message_property_mappings"].(map[string]any); ok {
		for _, ours := range slices.Sorted(maps.Keys(m)) {
			if usual := []string{"role:role", "role:from", "role:speaker", "content:content", "content:value", "content:text"}; !slices.Contains(usual, ours+":"+fmt.Sprint(m[ours])) {
				c.tell(Later, "datasets.message_property_mappings."+ours, m[ours], "in messages the keys are role, from or speaker, and content, value or text, here")
			}
		}
	}
}

// axolotlSetKeys are the keys of a data set in axolotl for which there are rules, and those that only say how files
// are read.
var axolotlSetKeys = strings.Fields(`path data_files type field text_column field_messages field_tools roles roles_to_train message_property_mappings
	split name shards shards_idx revision skip train_on_eos train_on_eot drop_system_message message_field_training
	message_field_training_detail split_thinking field_thinking template_thinking_key input_transform temperature logprobs_field
	chat_template chat_template_jinja ds_type preprocess_shards trust_remote_code conversation input_format field_human field_model
	message_field_role message_field_content`)

func axolotlSequences(c *conversion) {
	c.set("data.sequenceLength", int(c.number("sequence_len")), "", "sequence_len")
	c.set("data.packing", c.truth("sample_packing"), "", "sample_packing")
	if _, splits := c.settings["data.tooLong"]; splits {
		c.note(Harmless, "excess_length_strategy", "texts are split")
	} else if strategy := c.text("excess_length_strategy"); strategy == "raise" {
		c.set("data.tooLong", "drop", "raise is not there: what is dropped is counted and reported", "excess_length_strategy")
	} else {
		c.set("data.tooLong", strategy, "", "excess_length_strategy")
	}
	c.note(Harmless, "max_packed_sequence_len", "does not count there either")
}

func axolotlPrecision(c *conversion) {
	switch {
	case c.has("bfloat16") && c.truth("bfloat16"):
		c.set("train.precision", "bf16", "with weights in fp32, which learns small steps better", "bfloat16")
	case c.has("float16") && c.truth("float16"):
		c.set("train.precision", "bf16", "fp16 is not there", "float16")
	case c.has("fp8") && c.truth("fp8"):
		c.set("train.precision", "bf16", "fp8 is not there", "fp8")
	default:
		precision(c)
	}
	for _, key := range []string{"bf16", "fp16", "bfloat16", "float16", "float32", "fp8"} {
		c.note(Harmless, key, "train.precision follows from another key")
	}
}
