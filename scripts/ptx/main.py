"""Runs the PTX of every compiled kernel in an interpreter and compares its results with numpy's; make kernels-test calls it.

    main.py FOLDER [PATTERN]

FOLDER has the .ptx files. PATTERN selects checks by their names; "costs" selects the table of instructions and bytes.
Without one, everything runs, and a kernel that no check has launched is a failure.
"""

import functools
import re
import sys
from pathlib import Path

import check_attention
import check_elements
import check_mixer  # noqa: F401, it registers its checks
import check_norms
import check_products
import check_rowwise
import check_tokens
import syntax
from machine import Program
from memory import Fault
from rig import CHECKS, Mismatch, Rig

# Sizes of real models, on few rows: what is computed, the kernels that are shown, the check and its arguments.
COSTS = [
    ("8 × 1,024 rows of 768", "fold", check_norms.fold, (1, 1024, 8, 768)),
    ("32 rows of 4,096", "", check_norms.rmsnorm, ("bf16", 32, 1, 4096)),
    ("32 rows of 4,096", "", check_norms.norm_grad, ("bf16", 0, 32, 1, 4096, 1)),
    ("4 rows of 3,072", "add", check_elements.arithmetic, ("bf16", 4, 3072)),
    ("4 rows of 3,072, GELU by tanh", "", check_elements.activate, ("bf16", check_elements.GELU_TANH, 4, 3072)),
    ("4 rows of 3,072, SiLU", "", check_elements.glu, ("bf16", check_elements.SILU, 4, 3072)),
    ("4 rows of 32 heads of 128", "", check_elements.rope, ("bf16", 0, 64, 4, 32, 128)),
    ("1 row of 50,257", "", check_tokens.cross_entropy, ("bf16", 50_257, 0, 0, 1)),
    ("128 × 128 weights, 4 × 512 rows", "", check_products.linear_dw, ("wide", 512, 4, 128, 128, 4)),
    ("128 × 128 weights, 2,048 rows", "", check_products.linear_dw, ("wide", 512, 4, 128, 128)),
    ("1,024 tokens, 1 head of 64", "", check_attention.attention, ("bf16", 64, (0, 1024), 0, 0, 1, 1)),
    ("1,024 tokens, 1 head of 128", "", check_attention.attention, ("bf16", 128, (0, 1024), 0, 0, 1, 1)),
    ("2,048 keys, 1 head of 128", "", check_attention.paged, ("bf16", 128, 2048, 0, 0, 1, 1, False)),
]
COLUMNS = ("blocks", "instructions", "busiest", "f64", "mma", "barriers", "accesses", "read", "written")

# Wrong kernels, which have to be found: a check, its arguments, a change of the PTX, and what is said.
MUTANTS = [
    (check_elements.arithmetic, ("f32",), r"add\.rn\.f32", "sub.rn.f32", "want"),
    (check_elements.arithmetic, ("f32",), r"add\.rn\.f32", "add.f32", "rounding"),
    (check_elements.arithmetic, ("f32",), r"(ld\.global\.v4.*\[%rd\d+)\]", r"\1+4]", "misaligned"),
    (check_elements.arithmetic, ("f32",), r"(st\.global\.v4\S* \[%rd\d+)\]", r"\1+-16]", "not the kernel's"),
    (check_attention.later_nan, (64,), r"cp\.async\.wait_group 0", "cp.async.wait_group 1", "want"),
]


def programs_of(sources, change=lambda text: text):
    return functools.cache(lambda name: Program(syntax.parse(name, change(sources[name]))))


def run(programs, f, args, skew=False):
    """Runs a check, with skew in both layouts, and returns the counts of the kernels that it has launched."""
    rigs = [Rig(programs, skewed) for skewed in (False, True)[: 1 + skew]]
    for g in rigs:
        f(g, *args)
        if g.unchecked:
            raise Mismatch(f"nothing is expected of {', '.join(sorted(g.unchecked))}")
    for (name, aligned), (_, skewed) in zip(rigs[0].results, rigs[-1].results):
        if aligned != skewed:
            raise Mismatch(f"the bits of {name} depend on where rows begin")
    return rigs[0].counts


def run_checks(programs, pattern):
    """Returns the failures, and the kernels that have passed."""
    failures, passed = [], set()
    for f, args, skew in CHECKS:
        name = " ".join(map(str, (f.__name__, *args)))
        if re.search(pattern, name):
            try:
                passed |= run(programs, f, args, skew).keys()
                print(f"ok      {name}", flush=True)
            except (Fault, Mismatch) as error:
                print(f"FAILED  {name}: {error}", flush=True)
                failures.append(f"{name}: {error}")
    return failures, passed


def missed_mutants(sources):
    for f, args, old, new, want in MUTANTS:
        try:
            run(programs_of(sources, functools.partial(re.sub, old, new)), f, args)
            said = "nothing"
        except (Fault, Mismatch) as error:
            said = str(error)
        if want not in said:
            yield f"with {new} for {old}, {f.__name__} says {said}"


def print_costs(programs):
    print("\nPTX instructions of all warps and of the busiest one; of them, in F64, on tensor cores, barriers, and accesses to global")
    print("memory; bytes that are read and written there, whether or not a cache has them.\n")
    print(f"{'':56}" + "".join(f"{column:>13}" for column in COLUMNS))
    for what, shown, f, args in COSTS:
        for kernel, counts in run(programs, f, args).items():
            if kernel.startswith(shown):
                print(f"{kernel:25}{what:31}" + "".join(f"{counts[column]:13,}" for column in COLUMNS), flush=True)


def main(folder, pattern=""):
    sources = {name: text for file in sorted(Path(folder).glob("*.ptx")) for name, text in syntax.sources_of(file.read_text()).items()}
    if not sources:
        sys.exit(f"kernels: {folder} has no PTX")
    programs = programs_of(sources)
    failures, passed = run_checks(programs, pattern)
    if not pattern:
        failures += [f"{name} has no check that passes; they are in scripts/ptx/check_*.py" for name in sorted(sources.keys() - passed)]
        failures += missed_mutants(sources)
    elif pattern != "costs" and not passed and not failures:
        failures = [f"no check's name fits {pattern}"]
    if failures:
        sys.exit("\n".join(f"kernels: {line}" for line in failures))
    if pattern in ("", "costs"):
        print_costs(programs)
    if passed:
        print(f"\n{len(passed)} of {len(sources)} kernels agree with numpy")


if __name__ == "__main__":
    main(*sys.argv[1:])
