"""tokens.cu and update.cu."""

import numpy as np
from rig import BOTH, NO_MATRIX, NULL, Tensor, check, f32, i32, pieces


@check(*BOTH)
def embed(g, kind, cols=45):
    ids, table, fault = [3, 0, 6, 7, 3], g.normal(kind, 7, cols), g.fault()
    y = g.out(kind, len(ids), cols)
    g.launch(f"embed_{kind}", 1, (32, 2), y, table, g.put("i32", ids).p, fault.p, len(ids), cols, i32(7))
    g.exact("y", y, np.vstack([table.v, np.full(cols, np.nan)])[ids])  # the row of a wrong id is left as it was
    g.exact("fault", fault, [7, 1 << 24 | 3])


@check(*BOTH)
def embed_grad(g, kind, tokens=60, slots=5, cols=45):
    ids = g.random.integers(0, slots, tokens)
    order, starts = np.argsort(ids, kind="stable"), np.searchsorted(np.sort(ids), np.arange(slots + 1))
    dx, rows = g.normal(kind, tokens, cols), g.normal("f32", slots, cols, writable=True)
    want = rows.v + (ids == np.arange(slots)[:, None]) @ dx.v
    g.launch(f"embed_grad_{kind}", (2, 3), (32, 2), rows, dx, g.put("i32", order).p, g.put("i32", starts).p, g.fault().p, slots, cols, tokens, 20)
    g.expect("rows", rows, want)


def head(g, name, grid, block, targets, *, logits=None, index=NULL, count=NULL, nll=NULL, dx=NO_MATRIX, loss=NULL, first=0, seq=1, cols=0,
         vocab=50, cap=0, smooth=0, every_row=0, weights=NULL):  # fmt: skip
    n, (at, ld) = len(targets), (logits.p, logits.ld) if logits else NO_MATRIX
    g.launch(name, grid, block, at, g.put("i32", targets).p, index, count, nll, dx, loss, g.fault().p, ld, first, n, n, seq, cols,
             i32(vocab), i32(1), f32(0.25), f32(cap), f32(smooth), i32(every_row), weights)  # fmt: skip


@check(0, 1)
def head_rows(g, every_row, rows=80, first=6):
    targets, row = g.random.integers(-30, 50, rows), np.arange(rows)
    index, count, nll = g.out("i32", rows), g.out("i32", 1), g.out("f32", rows)
    head(g, "head_rows", 1, 32, targets, index=index.p, count=count.p, nll=nll.p, first=first, every_row=every_row)
    listed = row[(row >= first) & ((targets >= 0) | bool(every_row))]
    g.exact("count", count, [len(listed)])
    g.expect("index", index.v[: len(listed)], listed, "exact")
    g.exact("nll", nll, np.where((row >= first) & (targets < 0), 0, np.nan))


@check(*BOTH)
def head_clear(g, kind):
    dx = g.normal(kind, 4, 45, writable=True)
    want = dx.v * [[1], [0], [1], [0]]
    head(g, f"head_clear_{kind}", 1, (32, 2), [0, -1, 49, -7], dx=dx, cols=45)
    g.exact("dx", dx, want)


@check(*[(kind, *rest) for kind in BOTH for rest in ((33, 0, 0), (10_003, 0, 0), (2051, 3, 0.25))])
def cross_entropy(g, kind, vocab, cap, smooth, rows=3):
    targets = np.array([vocab - 1, -1, 0][:rows])
    logits, nll = g.normal("f32", rows, vocab, scale=4, writable=True), g.put("f32", np.zeros(rows), writable=True)
    z = cap * np.tanh(logits.v / cap) if cap else logits.v
    logp, hot = z - np.log(np.exp(z).sum(1, keepdims=True)), targets[:, None] == np.arange(vocab)
    want = (np.exp(logp) - (1 - smooth) * hot - smooth / vocab) * (1 - (z / cap) ** 2 if cap else 1) * 0.25 * (targets[:, None] >= 0)
    weights = np.array([-1.5, 1, 0.375][:rows]) if smooth else None
    want = want if weights is None else want * weights[:, None]
    head(g, f"cross_entropy_{kind}", rows, 256, targets, logits=logits, index=g.put("i32", np.arange(rows)).p, count=g.put("i32", [rows]).p,
         nll=nll.p, vocab=vocab, cap=cap, smooth=smooth, every_row=1, weights=NULL if weights is None else g.put("f32", weights).p)  # fmt: skip
    g.expect("nll", nll, -(logp * hot).sum(1))
    gradient = Tensor(g.memory, logits.p - g.memory.base, (rows, vocab), logits.ld * (2 if kind == "bf16" else 1), kind)  # in their place
    g.expect("gradient", gradient, want)
    g.expect("gradient beside the target", gradient.v * ~hot, want * ~hot, kind)


@check()
def head_loss(g, seq=530):
    nll, loss = g.normal("f32", 2 * seq), g.put("f64", [3.5], writable=True)
    head(g, "head_loss", 1, 256, np.zeros(2 * seq), nll=nll.p, loss=loss.p, seq=seq)
    g.expect("loss", loss, 3.5 + nll.v.sum())


def state(g, n):
    """Master weights, first moments and gradients: tensors, and their values in F32."""
    tensors = [g.normal("f32", n, writable=i < 2) for i in range(3)]
    return tensors, [t.v.astype(f32) for t in tensors]


@check(*BOTH)
def adamw(g, kind, n=1003):
    (master, first, grad), (p, m, d) = state(g, n)
    second, work = g.put("f32", g.random.random(n), writable=True), g.out(kind, n)
    numbers = scale, decay, rest1, beta2, rest2, step, correction, eps = [f32(x) for x in (0.5, 1e-3, 0.1, 0.999, 0.001, 1e-2, 0.9, 1e-8)]
    d = d * scale
    m, v = m + (d - m) * rest1, second.v.astype(f32) * beta2 + d * d * rest2
    p = p - p * decay - step * (m / (np.sqrt(v) / correction + eps))
    g.launch(f"adamw_{kind}", 2, 256, master.p, first.p, second.p, grad.p, work.p, n, *numbers)
    for name, t, want in (("master", master, p), ("m", first, m), ("v", second, v), ("work", work, p)):
        g.exact(name, t, want)


@check("lion", "sgd")
def momentum(g, rule, n=1003):
    (master, first, grad), (p, m, d) = state(g, n)
    numbers = scale, rate, beta1, beta2, decay, _ = [f32(x) for x in (0.5, 0.01, 0.9, 0.99, 0.1, 0)]
    d = d * scale
    if rule == "lion":
        p, m = p - p * (rate * decay) - rate * np.sign(m * beta1 + d * (1 - beta1)), m * beta2 + d * (1 - beta2)
    else:
        m = m * beta1 + (d + p * decay)
        p = p - rate * m
    g.launch(rule, 2, 256, master.p, first.p, grad.p, n, *numbers)
    g.exact("master", master, p)
    g.exact("m", first, m)


@check()
def sqnorm(g, n=2 * 4096 + 77):
    x, sums, total = g.normal("f32", n), g.out("f64", 3), g.put("f64", [2.5], writable=True)
    for name in ("sqnorm", "sqnorm_total"):
        g.launch(name, 1, 256, x.p, sums.p, total.p, n, i32(0))
    g.expect("sums", sums, np.add.reduceat(x.v**2, [0, 4096, 8192]))
    g.expect("total", total, 2.5 + (x.v**2).sum())


@check()
def add_rows(g, cols=45, lo=60, n=150):
    ids, piece = [2, 0, 4, 2, 1, 9], g.normal("f32", n, writable=True)
    rows, whole = g.normal("f32", len(ids), cols), np.zeros(10 * cols, f32)
    whole[lo : lo + n] = piece.v
    np.add.at(whole.reshape(10, cols), ids, rows.v.astype(f32))
    g.launch("add_rows", (1, 3), 64, piece.p, rows, g.put("i32", ids).p, g.fault().p, lo, n, len(ids), cols)
    g.exact("piece", piece, whole[lo : lo + n])


@check(*[(kind, nested) for kind in BOTH for nested in (False, True)])
def dequantize(g, kind, nested, n=701):
    codes, scales = g.random.integers(0, 256, pieces(n, 2)), g.random.integers(0, 256, pieces(n, 64))
    factors, table, y = g.normal("f32", len(scales)), g.normal("f32", 256 + 16), g.out(kind, n)
    levels, block = table.v.astype(f32), factors.v.astype(f32)
    if nested:
        block = levels[scales] * block[0] + f32(0.5)
    g.launch(f"dequantize_{kind}", 2, 256, y.p, g.put("u8", codes).p, g.put("u8", scales).p if nested else NULL, factors.p, table.p, n, f32(0.5))
    g.exact("y", y, levels[256 + np.stack([codes >> 4, codes & 15], 1).ravel()[:n]] * block.repeat(64)[:n])
