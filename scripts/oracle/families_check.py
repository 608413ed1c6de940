"""Loads a model of every family, as Skein exports it, with transformers, and compares it with the original.

    .cache/oracle/bin/python scripts/oracle/families_check.py [NAME...]

The models are those of model_golden.py. transformers must load each folder without a warning, a missing, an unexpected or a
mismatched key, hold the same values, and give the same logits. (GELU by tanh goes by two names, which round differently.)
"""

import logging
import os
import subprocess
import sys
import tempfile
import warnings
from pathlib import Path

import torch
from transformers import logging as transformers_logging

import model_golden as golden

ROOT = Path(__file__).parents[2]


class Keep(logging.Handler):
    def __init__(self):
        super().__init__(logging.WARNING)
        self.lines = []

    def emit(self, record):
        self.lines.append(record.getMessage())


def main():
    said = Keep()
    transformers_logging.get_logger("transformers").addHandler(said)
    failed = 0
    with tempfile.TemporaryDirectory() as out:
        subprocess.run(["go", "test", "-count=1", "-run", "TestExportEveryFamily|TestAMultimodalExport", "./model/hf"], cwd=ROOT, check=True,
                       env=dict(os.environ, SKEIN_EXPORT_TO=out))
        for name, conf in (golden.MODELS | golden.MULTIMODAL).items():
            if sys.argv[1:] and name not in sys.argv[1:]:
                continue
            original = golden.build(conf)
            said.lines.clear()
            with warnings.catch_warnings(record=True) as warned:
                warnings.simplefilter("always")
                model, report = golden.auto(conf).from_pretrained(f"{out}/{name}", dtype=torch.float32, attn_implementation="eager", **golden.EXPERTS,
                    output_loading_info=True)
            model.eval()
            problems = [f"{k}: {v}" for k, v in report.items() if v] + [str(w.message) for w in warned] + [line for line in said.lines if "CUDA-fused xIELU" not in line]
            want, got = original.state_dict(), model.state_dict()
            problems += [f"{k} differs" for k in want if k not in got or not torch.equal(want[k], got[k])]
            ids = torch.arange(40).remainder(model.config.get_text_config().vocab_size)[None]
            with torch.no_grad():
                if not torch.allclose(original(ids).logits, model(ids).logits, rtol=0, atol=1e-5):
                    problems.append("logits differ")
            failed += bool(problems)
            print(f"{name}: {'; '.join(problems) or 'loads without a warning, equal'}")
    return 1 if failed else 0


sys.exit(main())
