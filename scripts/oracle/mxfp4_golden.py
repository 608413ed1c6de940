"""A tiny gpt-oss whose experts are in MXFP4, as the published files have them, and the values that transformers reads of them.

Usage: mxfp4_golden.py [OUT]      (OUT defaults to model/hf/testdata/mxfp4)

OUT/packed is the folder. OUT/values.safetensors has the stacks of experts after transformers has dequantized them.
"""
import json, os, sys
import torch
from safetensors.torch import save_file
from transformers import GptOssConfig, GptOssForCausalLM
from transformers.integrations.mxfp4 import convert_moe_packed_tensors

OUT = sys.argv[1] if len(sys.argv) > 1 else os.path.join(os.path.dirname(__file__), "../../model/hf/testdata/mxfp4")
torch.manual_seed(0)
config = GptOssConfig(vocab_size=16, hidden_size=64, intermediate_size=32, num_hidden_layers=1, num_attention_heads=2, num_key_value_heads=1, head_dim=4,
    num_local_experts=2, num_experts_per_tok=1, sliding_window=8, architectures=["GptOssForCausalLM"], dtype="bfloat16")
tensors, values = GptOssForCausalLM(config).to(torch.bfloat16).state_dict(), {}
for name in [name for name in tensors if name.endswith(("experts.gate_up_proj", "experts.down_proj"))]:
    experts, inputs, outputs = tensors.pop(name).shape
    blocks = tensors[name + "_blocks"] = torch.randint(0, 256, (experts, outputs, inputs // 32, 16), dtype=torch.uint8)
    scales = tensors[name + "_scales"] = torch.randint(115, 126, blocks.shape[:-1], dtype=torch.uint8)
    values[name] = convert_moe_packed_tensors(blocks, scales)
os.makedirs(f"{OUT}/packed", exist_ok=True)
save_file(tensors, f"{OUT}/packed/model.safetensors", {"format": "pt"})
save_file(values, f"{OUT}/values.safetensors")
with open(f"{OUT}/packed/config.json", "w") as f:
    json.dump(json.loads(config.to_json_string()) | {"quantization_config": {"quant_method": "mxfp4"}}, f, indent=1)
    f.write("\n")
