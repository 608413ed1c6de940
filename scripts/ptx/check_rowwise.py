"""rowwise.cu."""

import numpy as np
from rig import BOTH, NO_MATRIX, NULL, check, f32, pieces


def either(t):
    return t.p, t.ld, int(t.kind == "bf16")


def logistic(x):
    return 1 / (1 + np.exp(-x))


@check(*BOTH)
def sinks(g, kind, rows=11, heads=3, dim=40):
    o, dout, lse, sink = g.normal(kind, rows, heads * dim, writable=True), g.normal(kind, rows, heads * dim), g.normal("f32", heads, rows, writable=True), g.normal(kind, heads)
    d_rows, whole = g.out("f32", rows, heads), np.logaddexp(lse.v, sink.v[:, None])
    want = o.v * np.exp(lse.v - whole).T.repeat(dim, 1)
    g.launch(f"add_sinks_{kind}", (pieces(rows, 8), heads), 256, o, NO_MATRIX, lse, NO_MATRIX, either(sink), rows, dim)
    g.expect("o", o, want)
    g.expect("lse", lse, whole)
    g.launch(f"sinks_grad_{kind}", (pieces(rows, 8), heads), 256, o, dout, lse, d_rows, either(sink), rows, dim)
    g.expect("dRows", d_rows, -np.exp(sink.v - lse.v.T) * (o.v * dout.v).reshape(rows, heads, dim).sum(2))


@check()
def add_column_sums(g, seq=600, cols=3):
    x, sums = g.normal("f32", 2 * seq, cols), g.normal("f32", cols, writable=True)
    want = sums.v + x.v.sum(0)
    g.launch("add_column_sums", cols, 32, sums.p, x, 2 * seq, seq)
    g.expect("sums", sums, want)


@check(*BOTH)
def xielu(g, kind, rows=9, cols=70):
    x, dy, y, d_rows, p = g.normal(kind, rows, cols), g.normal(kind, rows, cols), g.out(kind, rows, cols), g.out("f32", rows, 2), g.put("f32", [0.25, -1, 0.5, -0.125])
    above, below, e, v = np.logaddexp(0, 0.25), 0.5 + np.logaddexp(0, -1), np.expm1(np.minimum(x.v, -0.125)), x.v
    g.launch(f"xielu_{kind}", (1, 2), (32, 8), y, x, NO_MATRIX, NO_MATRIX, p.p, rows, cols, f32(0), f32(0))
    g.expect("y", y, np.where(v > 0, above * v * v, (e - v) * below) + v / 2)
    g.launch(f"xielu_grad_{kind}", pieces(rows, 8), 256, y, x, dy, d_rows, p.p, rows, cols, f32(0), f32(0))
    g.expect("dx", y, dy.v * (np.where(v > 0, 2 * above * v, np.where(v > -0.125, -1, e) * below) + 0.5))
    g.expect("dRows", d_rows, np.stack([(dy.v * v * v * (v > 0)).sum(1) * logistic(0.25), (dy.v * (e - v) * (v <= 0)).sum(1) * logistic(-1)], 1))


@check(*BOTH)
def clamped_glu(g, kind, rows=9, cols=40, alpha=1.75, limit=1):
    x, dy, y, dx = g.normal(kind, rows, 2 * cols), g.normal(kind, rows, cols), g.out(kind, rows, cols), g.out(kind, rows, 2 * cols)
    gate, up = np.minimum(x.v[:, ::2], limit), np.clip(x.v[:, 1::2], -limit, limit)
    s, rest = logistic(alpha * gate), (NO_MATRIX, NULL, rows, cols, f32(alpha), f32(limit))
    g.launch(f"clamped_glu_{kind}", (1, 2), (32, 8), y, x, NO_MATRIX, *rest)
    g.expect("y", y, gate * s * (up + 1))
    g.launch(f"clamped_glu_{kind}", (1, 2), (32, 8), dx, x, dy, *rest)
    both = dy.v * (up + 1) * s * (1 + alpha * gate * (1 - s)) * (gate == x.v[:, ::2]), dy.v * gate * s * (up == x.v[:, 1::2])
    g.expect("dx", dx, np.stack(both, 2).reshape(rows, -1))


@check(*BOTH)
def bias_each(g, kind, cols=40):
    of, starts, expert = g.put("i32", [0, 2, 5, 1, 3, 4, 0, 1, 2, 3]), g.put("i32", [0, 3, 3, 6, 10]), np.repeat([0, 2, 3], [3, 3, 4])
    y, bias, shares = g.normal(kind, 10, cols, writable=True), g.normal(kind, 4, cols), g.normal("f32", 10)
    d_bias, d_shares = g.normal("f32", 4, cols, writable=True), g.normal("f32", 10, writable=True)
    fields = lambda dot: (y, either(bias), d_bias, of.p, starts.p, shares.p, dot, 10, cols, 4, 3)
    want = y.v + shares.v[:, None] * bias.v[expert]
    g.launch(f"bias_each_{kind}", 2, 256, *fields(NULL))
    g.expect("y", y, want)
    want = d_shares.v + (y.v * bias.v[expert]).sum(1)
    g.launch(f"bias_each_{kind}", 2, 256, *fields(d_shares.p))
    g.expect("dShares", d_shares, want)
    want = d_bias.v + (expert == np.arange(4)[:, None]) @ (shares.v[:, None] * y.v)
    g.launch(f"bias_each_grad_{kind}", 1, (32, 8), *fields(d_shares.p))
    g.expect("dBias", d_bias, want)
