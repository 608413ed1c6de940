"""Writes model/loss/testdata/trl.json: what TRL's own loss functions make of some log-probabilities, and their gradients.

The functions are taken out of TRL's wheel, which `make fetch` has put into the cache; so only torch has to be installed.

    .cache/oracle/bin/python scripts/oracle/losses_golden.py
"""

import __future__

import ast
import collections
import contextlib
import json
import math
import types
import warnings
import zipfile

import torch
import torch.nn.functional as F

WHEEL = zipfile.ZipFile(".cache/downloads/trl-1.20.0-py3-none-any.whl")
POLICY = [[-0.5, -1.0, -0.25], [-1.5, -0.75], [-2.0, -0.5], [-0.3, -0.9, -1.2, -0.6]]  # pairs are (0, 1) and (2, 3)
REFERENCE = [[-0.7, -0.9, -0.35], [-1.2, -0.8], [-1.8, -0.7], [-0.4, -1.0, -1.0, -0.5]]
MISMATCHED = {"policy": [-3.0, -2.5, -4.0, -1.0], "reference": [-2.9, -2.9, -3.5, -1.4]}
REWARDS, LONGEST, WIDTH = [1.0, 0.0, 0.5, 0.0], 8, 4

NAMES = {
    "torch": torch, "F": F, "math": math, "warnings": warnings, "is_peft_model": lambda _: False, "nanmin": torch.min, "nanmax": torch.max,
    "disable_gradient_checkpointing": lambda *_: contextlib.nullcontext(), "log1mexp": lambda x: torch.log(-torch.expm1(x)),
}  # fmt: skip


def method(file, of, name="_compute_loss"):
    """A method of one of TRL's classes, as a function."""
    tree = ast.parse(WHEEL.read("trl/" + file))
    f = next(f for c in tree.body if isinstance(c, ast.ClassDef) and c.name == of for f in c.body if getattr(f, "name", "") == name)
    f.decorator_list = []
    space = dict(NAMES)
    exec(compile(ast.Module([f], []), file, "exec", __future__.annotations.compiler_flag, True), space)
    return space[name]


def rows(lists):
    """Lists as a matrix with zeros behind, and its mask."""
    values = torch.tensor([x + [0.0] * (WIDTH - len(x)) for x in lists], dtype=torch.float64)
    return values.requires_grad_(), (values != 0).long()


class Model:
    """Answers with given log-probabilities."""

    training = True

    def __init__(self, x=None):
        self.x = x

    def __call__(self, **_):
        return types.SimpleNamespace(log_probs=self.x, entropy=self.x * 0, mean_logits=self.x * 0, is_top1=self.x > 0)


def trainer(**more):
    def same(x, *_, **__):
        return x

    accelerator = types.SimpleNamespace(device="cpu", gather=same, gather_for_metrics=same, reduce=same, unwrap_model=same, num_processes=1, sync_gradients=False)
    args = types.SimpleNamespace(gradient_checkpointing_kwargs=None, delta=None, steps_per_generation=1)
    return types.SimpleNamespace(accelerator=accelerator, args=args, _metrics=collections.defaultdict(lambda: collections.defaultdict(list)), beta=more.pop("beta", 0.1),
                                 aux_loss_enabled=False, _total_train_tokens=0, _tp_size=1, _entropy_bonus_enabled=False, precompute_ref_logps=False, **more)  # fmt: skip


def result(loss, p, order=range(4)):
    loss.backward()
    gradients = {i: p.grad[row, : len(POLICY[i])].tolist() for row, i in enumerate(order)}
    return {"loss": loss.item(), "gradients": [gradients[i] for i in range(4)]}


def behind_a_prompt(mask):
    mask = torch.cat([mask[:, :1] * 0, mask], 1)
    return {"input_ids": mask * 0 + 5, "attention_mask": mask * 0 + 1, "completion_mask": mask}


def dpo(kind, smoothing=0.0):
    """TRL has no conservative DPO, which is DPO on the pairs as they are and, with the weight of the smoothing, turned round."""
    order = [0, 2, 1, 3]
    (p, mask), (o, _) = (rows([x[i] for i in order]) for x in (POLICY, REFERENCE))

    def loss(at):
        self = trainer(model=Model(p[at]), ref_model=Model(o[at].detach()), ld_alpha=None, f_divergence_type="reverse_kl", use_weighting=False,
                       label_smoothing=0.0, loss_types=[kind], loss_weights=[1.0])  # fmt: skip
        return method("trainer/dpo_trainer.py", "DPOTrainer")(self, self.model, behind_a_prompt(mask[at]), False)

    return result((1 - smoothing) * loss([0, 1, 2, 3]) + smoothing * loss([2, 3, 0, 1]), p, order)


def kto():
    (p, mask), (o, _) = rows(POLICY), rows(REFERENCE)
    policy = Model(p)
    self = trainer(model=policy, ref_model=Model(o.detach()), calculate_KL=True, loss_type="kto", desirable_weight=1.0, undesirable_weight=1.5,
                   _compute_kl_logps=lambda m, _: torch.tensor(MISMATCHED["policy" if m is policy else "reference"], dtype=torch.float64))  # fmt: skip
    return result(method("trainer/kto_trainer.py", "KTOTrainer")(self, policy, behind_a_prompt(mask) | {"label": torch.tensor([1, 0, 1, 0])}, False), p)


def orpo():
    """The odds ratio is TRL's. The cross-entropy is the paper's: TRL's has the prompt's tokens too."""
    p, mask = rows(POLICY)
    means = (p * mask).sum(1) / mask.sum(1)
    odds = method("experimental/orpo/orpo_trainer.py", "ORPOTrainer", "odds_ratio_loss")(trainer(), means[[0, 2]], means[[1, 3]])[0]
    return result(-means[[0, 2]].mean() - odds.mean(), p)


def simpo():
    p, mask = rows(POLICY)
    means = (p * mask).sum(1) / mask.sum(1)
    self = trainer(alpha=0.0, loss_type="simpo", simpo_gamma=0.5, label_smoothing=0.0)
    return result(method("experimental/cpo/cpo_trainer.py", "CPOTrainer", "cpo_loss")(self, means[[0, 2]], means[[1, 3]])[0].mean(), p)


def grpo(kind, level="token", scale=True, high=0.2):
    """On policy: the answers were sampled with the probabilities that are trained."""
    p, mask = rows(POLICY)
    rewards = torch.tensor(REWARDS, dtype=torch.float64)
    advantages = (rewards - rewards.mean()) / (rewards.std() + 1e-4 if scale else 1)
    self = trainer(model=Model(), _get_per_token_logps_and_entropies=lambda *_, **__: (p, p.detach() * 0, None), top_entropy_quantile=1.0, use_vllm=False,
                   off_policy_mask_threshold=None, importance_sampling_level=level, beta=0.0, loss_type=kind, epsilon_low=0.2, epsilon_high=high,
                   current_gradient_accumulation_steps=1, max_completion_length=LONGEST)  # fmt: skip
    inputs = {"prompt_ids": mask[:, :1], "prompt_mask": mask[:, :1], "completion_ids": mask, "completion_mask": mask, "advantages": advantages, "num_items_in_batch": mask.sum()}
    return result(method("trainer/grpo_trainer.py", "GRPOTrainer")(self, self.model, inputs), p)


warnings.filterwarnings("ignore")
losses = {
    "dpo": dpo("sigmoid"), "cdpo": dpo("sigmoid", 0.1), "ipo": dpo("ipo"), "kto": kto(), "orpo": orpo(), "simpo": simpo(),
    "grpo": grpo("grpo"), "dapo": grpo("dapo"), "drgrpo": grpo("dr_grpo", scale=False), "gspo": grpo("grpo", "sequence"), "cispo": grpo("cispo", high=5.0),
}  # fmt: skip
with open("model/loss/testdata/trl.json", "w") as out:
    head = {"policy": POLICY, "reference": REFERENCE, "mismatched": MISMATCHED, "rewards": REWARDS, "longest": LONGEST}
    out.write(json.dumps(head)[:-1] + ', "losses": {\n' + ",\n".join(f' "{name}": {json.dumps(x)}' for name, x in losses.items()) + "\n}}\n")
