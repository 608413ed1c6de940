"""product.cu, wide.cu and experts.cu."""

import numpy as np
from rig import BOTH, NO_MATRIX, NULL, check, f32, i32, pieces

EXPERTS_MAX = 128
ALONG, ACROSS = 32 * (128 + 8) * 2, 128 * (32 + 8) * 2  # bytes of a wide operand in one of four stages


def tiling(name):
    """The type of the operands, the side of a tile, and its threads."""
    return ("bf16", 128, 256) if name == "wide" else (name, 64, 128)


def shared(name, *operands):
    return 4 * sum(operands) if name == "wide" else 0


@check(*[(name, form) for name in BOTH for form in ("linear", "linear_dx")])
def linear(g, name, form, rows=70, cols=72, deep=88):
    """With rows that are gathered and scattered, a bias and a sum; into the operands' type, and into F32."""
    (kind, side, threads), dx = tiling(name), form == "linear_dx"
    x, w, bias = g.normal(kind, rows, deep), g.normal(kind, *((deep, cols) if dx else (cols, deep))), g.normal(kind, cols)
    gather, scatter, to = g.random.permutation(rows), g.random.permutation(rows), "f32" if dx else kind
    y = g.normal(to, rows, cols, writable=True)
    want, n = y.v, rows - 1
    want[scatter[:n]] += x.v[gather[:n]] @ (w.v if dx else w.v.T) + bias.v
    g.launch(f"{form}_{name}", (pieces(cols, side), pieces(rows, side)), threads, y, y, bias.p, x, w, *[g.put("i32", v).p for v in (gather, scatter, [n])],
             rows, cols, deep, i32(to == "f32"), i32(kind == "f32"), shared=shared(name, ACROSS, ALONG if dx else ACROSS))  # fmt: skip
    g.expect("y", y, want)


@check(*[(name, form) for name in BOTH for form in ("linear_each", "linear_dx_each")])
def linear_each(g, name, form, starts=(0, 67, 67, 72), cols=24, deep=40):
    (kind, side, threads), dx, rows = tiling(name), form == "linear_dx_each", starts[-1]
    x, y = g.normal(kind, rows, deep), g.out(kind, rows, cols)
    weights = [g.normal(kind, *((deep, cols) if dx else (cols, deep))) for _ in starts[1:]]
    product = y, NO_MATRIX, NULL, x, NO_MATRIX, NULL, NULL, NULL, rows, cols, deep, i32(kind == "f32"), i32(0)
    g.launch(f"{form}_{name}", (pieces(cols, side), rows // side + len(weights)), threads, *product, g.put("i32", starts).p, g.fault().p, len(weights),
             *weights, *[NO_MATRIX] * (EXPERTS_MAX - len(weights)), shared=shared(name, ACROSS, ALONG if dx else ACROSS))  # fmt: skip
    g.expect("y", y, np.vstack([part @ (w.v if dx else w.v.T) for part, w in zip(np.split(x.v, starts[1:-1]), weights)]))


@check(*BOTH)
def linear_dw(g, name, seq=40, sequences=2, out=72, width=80, calls=1):
    (kind, side, threads), rows = tiling(name), seq * sequences // calls
    dw = g.normal("f32", out, width, writable=True)
    want = dw.v
    for _ in range(calls):
        dy, x = g.normal(kind, rows, out), g.normal(kind, rows, width)
        want += dy.v.T @ x.v
        g.launch(f"linear_dw_{name}", (pieces(width, side), pieces(out, side)), threads, dw, dy, x, NULL, NULL, NULL, NULL, g.fault().p,
                 rows, out, width, seq, shared=shared(name, ALONG, ALONG))  # fmt: skip
    g.expect("dw", dw, want)


@check(skew=False)
def wide_tiles(g):
    """They are for operands that lie on multiples of 16 bytes. There are more steps than stages."""
    for form in ("linear", "linear_dx"):
        linear(g, "wide", form, 130, 136, 168)
        linear_each(g, "wide", form + "_each", (0, 131, 131, 140))
    linear_dw(g, "wide", 80, 2, 136, 144)


@check(("f32", 0, 0, 0), ("bf16", 1, 0, 0), ("f32", 1, 1, 3), ("bf16", 0, 1, 0), ("f32", 0, 0, 2))
def route(g, kind, normed, sigmoid, groups, rows=45, experts=6, k=2):
    """With groups there is a bias and a factor too, and with sigmoids a group counts as its two best."""
    p, d_shares, d_logits = g.normal("f32", rows, experts, writable=True), g.normal("f32", rows * k), g.out(kind, rows, experts)
    of, starts, slots, shares = g.out("i32", rows * k), g.out("i32", experts + 1), g.out("i32", rows * k), g.out("f32", rows * k)
    bias, factor = g.normal("f32", experts), 2.5 if groups else 1
    scores = merit = 1 / (1 + np.exp(-p.v)) if sigmoid else np.exp(p.v) / np.exp(p.v).sum(1, keepdims=True)
    if groups:
        merit = (scores + bias.v).reshape(rows, groups, -1)
        worst = np.sort(merit, 2)[:, :, -1 - sigmoid :].sum(2).argmin(1)
        merit[np.arange(rows), worst] = -np.inf
    chosen = np.argsort(-merit.reshape(rows, experts), 1)[:, :k]
    order = np.argsort(chosen.ravel(), kind="stable")
    slot, own = np.argsort(order).reshape(rows, k), np.take_along_axis(scores, chosen, 1)
    share = factor * (own / own.sum(1, keepdims=True) if normed else own)
    for name, blocks, threads in (("route_choose", 1, 64), ("route_count", experts + 1, 32), ("route_place", experts, 32), ("route_share", 1, 64),
                                  (f"route_grad_{kind}", 1, 64)):  # fmt: skip
        g.launch(name, blocks, threads, p, of.p, starts.p, slots.p, shares.p, d_shares.p, d_logits, g.fault().p, rows, experts, k,
                 bias.p if groups else 0, f32(factor), i32(normed), i32(sigmoid), i32(groups), i32(groups - 1), i32(sigmoid))  # fmt: skip
    g.expect("p", p, scores)
    g.exact("starts", starts, np.searchsorted(chosen.ravel()[order], np.arange(experts + 1)))
    g.exact("slots", slots, slot.ravel())
    g.exact("rows of slots", of, order // k)
    g.expect("shares", shares, share.ravel()[order])
    mean = (share * d_shares.v[slot]).sum(1, keepdims=True) * (normed or not sigmoid)
    want = -scores * mean * (1 - normed)
    np.put_along_axis(want, chosen, share * (d_shares.v[slot] - mean / factor) * (1 - own * sigmoid), 1)
    g.expect("gradient", d_logits, want)


@check(*BOTH)
def scale_rows(g, kind, rows=11, cols=45):
    x, dy, y = g.normal(kind, rows, cols), g.normal(kind, rows, cols), g.out(kind, rows, cols)
    shares, d_shares = g.normal("f32", rows), g.out("f32", rows)
    for field, scaled in ((NO_MATRIX, x), (dy, dy)):
        g.launch(f"scale_rows_{kind}", 2, 256, y, x, field, shares.p, d_shares.p, rows, cols)
        g.expect("y", y, scaled.v * shares.v[:, None])
    g.expect("gradient of shares", d_shares, (dy.v * x.v).sum(1))


@check(*BOTH)
def sum_slots(g, kind, rows=7, cols=45, k=3):
    x, add, y, slots = g.normal(kind, rows * k, cols), g.normal(kind, rows, cols), g.out(kind, rows, cols), g.random.permutation(rows * k)
    g.launch(f"sum_slots_{kind}", (1, 2), (32, 2), y, x, add, g.put("i32", slots).p, g.fault().p, rows, cols, k)
    g.expect("y", y, x.v[slots].reshape(rows, k, cols).sum(1) + add.v)
