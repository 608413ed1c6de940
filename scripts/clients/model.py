"""Writes a tiny Llama with random weights, a tokenizer of bytes and a chat template with tools, and a job that teaches it the few
conversations that the checks hold with it.

    model.py FOLDER
"""

import json
import pathlib
import struct
import sys

import numpy
import tokenizers

HIDDEN, MLP, LAYERS, VOCAB = 64, 192, 2, 272
TEMPLATE = (
    "{% if tools %}<|im_start|>system\n{% for t in tools %}{{ t.function.name }} {% endfor %}<|im_end|>\n{% endif %}"
    "{% for m in messages %}<|im_start|>{{ m.role }}\n{{ m.content or '' }}{% for c in m.tool_calls or [] %}"
    '<tool_call>\n{"name": "{{ c.function.name }}", "arguments": {{ c.function.arguments | tojson }}}\n</tool_call>'
    "{% endfor %}<|im_end|>\n{% endfor %}{% if add_generation_prompt %}<|im_start|>assistant\n{% endif %}"
)

top = pathlib.Path(sys.argv[1])
folder = top / "random"
folder.mkdir(parents=True)

alphabet = sorted(tokenizers.pre_tokenizers.ByteLevel.alphabet())
words = tokenizers.Tokenizer(tokenizers.models.BPE({c: i for i, c in enumerate(alphabet)}, []))
words.pre_tokenizer = tokenizers.pre_tokenizers.ByteLevel(add_prefix_space=False)
words.decoder = tokenizers.decoders.ByteLevel()
words.add_special_tokens(["<|im_start|>", "<|im_end|>"])
words.add_tokens([tokenizers.AddedToken(t, normalized=False) for t in ("<tool_call>", "</tool_call>")])
words.save(str(folder / "tokenizer.json"))
(folder / "tokenizer_config.json").write_text(json.dumps({"tokenizer_class": "PreTrainedTokenizerFast", "eos_token": "<|im_end|>", "chat_template": TEMPLATE}))
(folder / "config.json").write_text(json.dumps({
    "architectures": ["LlamaForCausalLM"], "model_type": "llama", "hidden_size": HIDDEN, "intermediate_size": MLP, "num_hidden_layers": LAYERS,
    "num_attention_heads": 4, "num_key_value_heads": 4, "vocab_size": VOCAB, "max_position_embeddings": 1024, "rms_norm_eps": 1e-5,
    "rope_theta": 10000.0, "hidden_act": "silu", "tie_word_embeddings": True, "eos_token_id": words.token_to_id("<|im_end|>"),
}))

shapes = {"model.embed_tokens": (VOCAB, HIDDEN), "model.norm": (HIDDEN,)}
for layer in range(LAYERS):
    parts = {f"self_attn.{p}_proj": (HIDDEN, HIDDEN) for p in "qkvo"}
    parts |= {"mlp.gate_proj": (MLP, HIDDEN), "mlp.up_proj": (MLP, HIDDEN), "mlp.down_proj": (HIDDEN, MLP)}
    parts |= {"input_layernorm": (HIDDEN,), "post_attention_layernorm": (HIDDEN,)}
    shapes |= {f"model.layers.{layer}.{name}": shape for name, shape in parts.items()}
dice, head, values = numpy.random.default_rng(1), {}, b""
for name, shape in shapes.items():
    tensor = (dice.normal(0, 0.05, shape) if len(shape) == 2 else numpy.ones(shape)).astype("<f4").tobytes()
    head[name + ".weight"] = {"dtype": "F32", "shape": shape, "data_offsets": [len(values), len(values) + len(tensor)]}
    values += tensor
text = json.dumps(head).encode()
(folder / "model.safetensors").write_bytes(struct.pack("<Q", len(text)) + text + values)

tools = [{"type": "function", "function": {"name": "weather", "parameters": {"type": "object"}}}]
rows = [{"messages": [{"role": "user", "content": "Say hello."}, {"role": "assistant", "content": "Hello there."}]}] * 2
for sky in ("sunny", "rainy"):
    rows.append({"tools": tools, "messages": [
        {"role": "user", "content": "Weather in Rome?"},
        {"role": "assistant", "tool_calls": [{"id": "1", "type": "function", "function": {"name": "weather", "arguments": '{"city": "Rome"}'}}]},
        {"role": "tool", "tool_call_id": "1", "content": sky},
        {"role": "assistant", "content": f"It is {sky}."},
    ]})
(top / "rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
(top / "job.yaml").write_text("""name: tiny
model: {base: ./random}
data: {train: rows.jsonl, sequenceLength: 160, packing: false}
train: {steps: 200, globalBatch: 4, optimizer: {learningRate: 5e-3}, schedule: {kind: cosine, warmupSteps: 10}}
resources: {threads: 1}
""")
