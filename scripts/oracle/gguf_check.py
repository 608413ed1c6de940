"""Writes model/gguf/testdata/llamacpp.json: the logits that llama.cpp computes from GGUF files of tiny models that Skein wrote.

    .cache/oracle/bin/python scripts/oracle/gguf_check.py PREFIX [SOURCE]

PREFIX is where llama.cpp is installed, with include/ and lib/ (conda-forge's llama.cpp 9222 made the committed numbers). With SOURCE,
a folder of llama.cpp's sources, its converter makes a file of each model too, which Skein must read as the same model.
"""

import hashlib
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).parents[2]
WRITTEN_ONLY = {"gemma4-e2b", "gemma4-moe", "gemma4-unified", "gpt-oss", "apertus"}


def test(out, **how):
    return subprocess.run(["go", "test", "-count=1", "-run", "TestLlamaCppComputes", "./model/gguf"], cwd=ROOT, env=dict(os.environ, SKEIN_EXPORT_TO=out), **how)


def convert(folder):
    import conversion
    import gguf

    path = folder / "config.json"
    config = json.loads(path.read_text())
    if config["model_type"] == "hunyuan_v1_moe":  # the converter reads these as the published file has them, by layer
        config |= {k: [v] for k, v in dict(moe_topk=config["moe_topk"], num_shared_expert=1, moe_intermediate_size=config["intermediate_size"]).items()}
    if config["model_type"] == "granitemoehybrid" and "mamba" in config["layer_types"]:
        config = dict(intermediate_size=config["shared_intermediate_size"]) | config
    elif config["model_type"] == "granitemoehybrid":
        config |= dict(intermediate_size=config["shared_intermediate_size"], mamba_n_groups=1, mamba_expand=2, mamba_n_heads=8, mamba_d_conv=4, mamba_d_state=8, mamba_d_head=8)
    if config["model_type"].startswith("qwen3_5"):  # the converter expects a layer for multi-token prediction, as published files have
        config |= dict(mtp_num_hidden_layers=1)
    path.write_text(json.dumps(config))
    model = conversion.get_model_class(config["architectures"][0])(folder, gguf.LlamaFileType.ALL_F32, Path(f"{folder}.converted"))
    getattr(model, "impl", model).set_vocab = lambda: None  # the models have no tokenizer
    model.write()


def main():
    prefix, golden = sys.argv[1], {}
    with tempfile.TemporaryDirectory() as out:
        program = f"{out}/gguf_logits"
        subprocess.run(["cc", "-o", program, Path(__file__).with_name("gguf_logits.c"), f"-I{prefix}/include", f"-L{prefix}/lib", f"-Wl,-rpath,{prefix}/lib",
                        "-lllama", "-lggml"], check=True)
        test(out, stdout=subprocess.DEVNULL)  # it fails where a file has changed
        for file in sorted(Path(out).glob("*.gguf")):
            ran = subprocess.run([program, file, *file.with_suffix(".ids").read_text().split()], capture_output=True, text=True)
            if ran.returncode:
                sys.exit(f"{file.stem}: {ran.stderr[-1000:]}")
            golden[file.stem] = {"sha256": hashlib.sha256(file.read_bytes()).hexdigest(), "logits": [float(x) for x in ran.stdout.split()]}
        lines = (f"{json.dumps(name)}: {json.dumps(x)}" for name, x in golden.items())
        (ROOT / "model/gguf/testdata/llamacpp.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")
        if len(sys.argv) > 2:
            sys.path[:0] = [sys.argv[2], f"{sys.argv[2]}/gguf-py"]
            for name in golden.keys() - WRITTEN_ONLY:
                convert(Path(out) / name)
        return test(out).returncode


sys.exit(main())
