"""lm-eval scores a model through /v1/completions as `skein eval` scores its files.

    check_lm_eval.py SKEIN MODEL
"""

import json
import logging
import math
import os
import pathlib
import subprocess
import sys

import lm_eval
import lm_eval.tasks

logging.getLogger("lm_eval").setLevel(logging.ERROR)
skein, model = sys.argv[1:]
folder = pathlib.Path("tasks").resolve()
folder.mkdir()
words = ["sunny", "rainy", "Rome", "there", "weather"]
rows = [{"text": text, "words": words, "right": i % len(words)} for i, text in enumerate(["It is", "Hello", "Weather in", "Say", "It is not", "Is it"] * 2)]
(folder / "rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
common = {"dataset_path": "json", "dataset_kwargs": {"data_files": {"test": str(folder / "rows.jsonl")}}, "test_split": "test"}
tasks = {
    "choice": {"output_type": "multiple_choice", "doc_to_text": "{{text}}", "doc_to_choice": "{{words}}", "doc_to_target": "{{right}}",
               "metric_list": [{"metric": "acc"}]},
    "likelihood": {"output_type": "loglikelihood", "doc_to_text": "{{text}}", "doc_to_target": " {{words[right]}}", "metric_list": [{"metric": "perplexity"}]},
    "rolling": {"output_type": "loglikelihood_rolling", "doc_to_text": "", "doc_to_target": "{{text}}", "metric_list": [{"metric": "bits_per_byte"}]},
    "generation": {"output_type": "generate_until", "doc_to_text": "<|im_start|>user\nSay hello.<|im_end|>\n<|im_start|>assistant\n", "doc_to_target": "Hello",
                   "generation_kwargs": {"until": [" "], "max_gen_toks": 20}, "metric_list": [{"metric": "exact_match"}]},
}
for name, task in tasks.items():
    (folder / f"{name}.yaml").write_text(json.dumps({"task": name, **common, **task}))

theirs = lm_eval.simple_evaluate(
    model="local-completions", tasks=list(tasks), task_manager=lm_eval.tasks.TaskManager(include_path=str(folder), include_defaults=False), bootstrap_iters=0,
    model_args=f"model=gpt-4o-mini,base_url={os.environ['OPENAI_BASE_URL']}/completions,num_concurrent=4,tokenizer_backend=remote,max_length=256")["results"]
for name, task in tasks.items():
    metric = task["metric_list"][0]["metric"]
    lines = subprocess.run([skein, "eval", model, "--task", folder / f"{name}.yaml", "--threads", "1", "-o", "json"], check=True, stdout=subprocess.PIPE).stdout
    ours = next(e["score"] for e in map(json.loads, lines.splitlines()) if e.get("metric") == metric)
    got = theirs[name][metric + ",none"] * (100 if metric in ("acc", "exact_match") else 1)
    print(f"lm-eval: {name} {metric} {got:.5g}, skein eval {ours:.5g}")
    assert got > 0 and math.isclose(got, ours, rel_tol=1e-3)
