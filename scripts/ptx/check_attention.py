"""attention.cu, attention32.cu, attention512.cu and decode.cu."""

import numpy as np
from rig import BOTH, NULL, check, f32, i32, pieces

# Rows of the tiles that a block owns and of those that pass by, by type and width.
TILES = {("bf16", 64): (64, 64), ("bf16", 128): (64, 64), ("bf16", 256): (64, 32), ("f32", 64): (32, 32), ("f32", 256): (32, 16),
         ("bf16", 512): (32, 16), ("f32", 512): (16, 8)}  # fmt: skip


def geometry(cu, rows, docs, heads, kv_heads, dim, window, cap):
    return cu, rows, *map(i32, (docs, heads, kv_heads, dim, window)), f32(dim**-0.5), f32(cap), i32(0)


def by_head(x, heads, repeat=1):
    return x.reshape(len(x), heads, -1).swapaxes(0, 1).repeat(repeat, 0)


def by_row(x):
    return x.swapaxes(0, 1).reshape(x.shape[1], -1)


def softmax_of(q, k, seen, cap):
    """The weights of the keys, the log of their sum before they were divided by it, and the slope of scores at dot products."""
    scale = float(f32(q.shape[2] ** -0.5))
    scores = q @ k.swapaxes(1, 2) * scale
    if cap:
        scores = cap * np.tanh(scores / cap)
    weights = np.exp(scores) * seen
    whole = weights.sum(2, keepdims=True)
    return weights / whole, np.log(whole[..., 0]), scale * (1 - (scores / cap) ** 2 if cap else 1)


class Pack:
    """Packed documents, and the launches of attention over them."""

    def __init__(self, g, kind, dim, docs, window, cap, heads, kv_heads):
        self.g, self.heads, self.kv_heads, self.dim, rows = g, heads, kv_heads, dim, docs[-1]
        width = min(w for k, w in TILES if k == kind and w >= dim)
        (own, passing), row_bytes = TILES[kind, width], width * (2 if kind == "bf16" else 4) + 16
        self.name, self.threads, self.tiles = f"{kind}_{width}", 2 * own, sum(pieces(n, own) for n in np.diff(docs))
        self.shared = [(n * own + 2 * passing) * row_bytes for n in (1, 2)]
        self.shape = geometry(g.put("i32", docs).p, rows, len(docs) - 1, heads, kv_heads, dim, window, cap)
        self.q, self.dout, self.k, self.v = [g.normal(kind, rows, n * dim, writable=True) for n in (heads, heads, kv_heads, kv_heads)]
        self.o, self.dq, self.dk, self.dv = [g.out(kind, rows, n * dim) for n in (heads, heads, kv_heads, kv_heads)]
        self.lse, self.delta = g.out("f32", heads, rows), g.out("f32", heads, rows, dense=True)
        doc, distance = np.searchsorted(docs, np.arange(rows), "right"), np.arange(rows)[:, None] - np.arange(rows)
        self.seen = (doc[:, None] == doc) & (distance >= 0) & (distance < (window or rows))

    def forward(self):
        self.g.launch(f"attention_{self.name}", (self.tiles, self.heads, pieces(self.dim, 256)), self.threads, self.o, self.lse, self.q, self.k, self.v, self.shape, shared=self.shared[0])

    def backward(self):
        fields = self.dq, self.dk, self.dv, self.dout, self.q, self.k, self.v, self.o, self.lse, self.delta.p, self.shape
        self.g.launch(f"attention_delta_{self.q.kind}", (pieces(self.q.shape[0], 32), self.heads), 256, *fields)
        self.g.launch(f"attention_dq_{self.name}", (self.tiles, self.heads, pieces(self.dim, 256)), self.threads, *fields, shared=self.shared[1])
        self.g.launch(f"attention_dkv_{self.name}", (self.tiles, self.kv_heads, pieces(self.dim, 128)), self.threads, *fields, shared=self.shared[1])


@check(("bf16", 64, (0, 1, 1, 200), 0, 0), ("bf16", 36, (0, 200), 130, 0), ("bf16", 128, (0, 5, 135), 0, 0), ("bf16", 80, (0, 70), 7, 3),
       ("bf16", 256, (0, 100), 0, 0), ("bf16", 160, (0, 100), 40, 3), ("f32", 20, (0, 3, 70), 0, 0), ("f32", 64, (0, 40), 9, 3), ("f32", 136, (0, 40), 20, 0),
       ("bf16", 512, (0, 40), 0, 0), ("f32", 264, (0, 20), 9, 0))  # fmt: skip
def attention(g, kind, dim, docs, window, cap, heads=2, kv_heads=1):
    a, group = Pack(g, kind, dim, docs, window, cap, heads, kv_heads), heads // kv_heads
    q, dout, k, v = by_head(a.q.v, heads), by_head(a.dout.v, heads), by_head(a.k.v, kv_heads, group), by_head(a.v.v, kv_heads, group)
    p, lse, slope = softmax_of(q, k, a.seen, cap)
    a.forward()
    g.expect("o", a.o, by_row(p @ v))
    g.expect("lse", a.lse, lse)
    a.backward()
    delta = (dout * by_head(a.o.v, heads)).sum(2)
    ds = p * (dout @ v.swapaxes(1, 2) - delta[..., None]) * slope
    g.expect("delta", a.delta, delta)
    g.expect("dq", a.dq, by_row(ds @ k))
    for name, t, each in (("dk", a.dk, ds.swapaxes(1, 2) @ q), ("dv", a.dv, p.swapaxes(1, 2) @ dout)):
        g.expect(name, t, by_row(each.reshape(kv_heads, group, *each.shape[1:]).sum(1)))


@check(64, 128, 256, skew=False)
def later_nan(g, dim, rows=30, bad=20):
    """A NaN in a value reaches no earlier query, although tensor cores multiply it by zero."""
    a = Pack(g, "bf16", dim, (0, rows), 0, 0, 1, 1)
    values = a.v.v
    want = by_row(softmax_of(by_head(a.q.v, 1), by_head(a.k.v, 1), a.seen, 0)[0] @ values)
    values[bad, 5] = want[bad:, 5] = np.nan
    a.v.write(values)
    a.forward()
    g.expect("o", a.o, want)


@check(*[(kind, *rest) for kind in BOTH for rest in ((20, 3, 0, 0), (128, 200, 0, 0), (64, 270, 150, 3), (200, 70, 0, 0), (264, 20, 0, 0))])
def paged(g, kind, dim, n, window, cap, heads=4, kv_heads=2, prefill=True):
    """The rows of a sequence's last page as a prefill, then its last row as decoding does it."""
    width = min(w for k, w in TILES if k == kind and w >= dim)
    (own, passing), row_bytes = TILES[kind, width], width * (2 if kind == "bf16" else 4) + 16
    q, k, v = [g.normal(kind, n, x * dim) for x in (heads, kv_heads, kv_heads)]
    distance, group = np.arange(n)[:, None] - np.arange(n), heads // kv_heads
    p, lse, _ = softmax_of(by_head(q.v, heads), by_head(k.v, kv_heads, group), (distance >= 0) & (distance < (window or n)), cap)
    want = by_row(p @ by_head(v.v, kv_heads, group))
    for decode, before in ((0, (n - 1) // 64 * 64), (1, n - 1))[not prefill :]:
        cached = np.full((pieces(n, 64) * 64, kv_heads, 2, dim), np.nan)
        cached[:before] = np.stack([x.v[:before].reshape(before, kv_heads, dim) for x in (k, v)], 2)
        pages = [g.put(kind, page.transpose(1, 2, 0, 3).ravel(), dense=True, writable=True) for page in cached.reshape(-1, 64, kv_heads, 2, dim)]
        table = g.put("i32", np.array([page.p for page in pages], np.uint64).view(np.int32), dense=True)
        work = [(r, min(own, n - before - r), before + r, 0) for r in range(0, n - before, own)]
        o, sums = g.out(kind, n - before, heads * dim), g.out("f32", heads, n - before)
        new = [g.put(kind, x.v[before:]) for x in (q, k, v)]
        fields = o, sums, *new, g.put("i32", np.ravel(work), dense=True).p, table.p, decode, geometry(NULL, n, 0, heads, kv_heads, dim, window, cap)
        g.launch(f"paged_store_{kind}", (len(work), kv_heads), 256, *fields)
        g.launch(f"paged_{kind}_{width}", (len(work), kv_heads if decode else heads, pieces(width, 256)), 2 * own, *fields, shared=(own + 2 * passing) * row_bytes)
        g.expect("o", o, want[before:])
        g.expect("lse", sums, lse[:, before:])
