"""elements.cu, dropout.cu, fp8.cu and columns.cu."""

import math

import numpy as np
from rig import BOTH, NO_MATRIX, NULL, check, f32, i32, pieces, u32

ROWS, COLS = 5, 301  # more than one turn for a thread, and a last vector that is short
SILU, GELU, GELU_TANH, RELU2 = range(4)


def threads_for(cols):
    return (32, 2) if cols < 1024 else (128, 2)


def elementwise(g, name, y, a=NO_MATRIX, b=NO_MATRIX, factor=0, act=0, cols=None):
    g.launch(name, (1, 2), threads_for(y.shape[1]), y, a, b, y.shape[0], cols or y.shape[1], f32(factor), i32(act))


def single(t):
    return t.v.astype(f32)


@check(*BOTH)
def arithmetic(g, kind, rows=ROWS, cols=COLS):
    a, b = g.normal(kind, rows, cols), g.normal(kind, rows, cols)
    for name, other, want in (("add", b, single(a) + single(b)), ("scale", b, single(a) * f32(0.3) + single(b)),
                              ("scale", NO_MATRIX, single(a) * f32(0.3)), ("copy", NO_MATRIX, a.v), ("fill", NO_MATRIX, f32(0.3))):  # fmt: skip
        y = g.out(kind, rows, cols)
        elementwise(g, f"{name}_{kind}", y, a, other, 0.3)
        g.exact(name, y, want)


@check()
def conversions(g):
    values = g.random.standard_normal((ROWS, COLS))
    values[0, :4] = 1 + 2**-8, 1 + 3 * 2**-8, 1 + 2**-8 + 2**-23, np.nan  # ties go to the even number
    x, narrow, wide, doubles = g.put("f32", values), g.out("bf16", ROWS, COLS), g.out("f32", ROWS, COLS), g.out("f64", ROWS, COLS)
    elementwise(g, "cast_f32_bf16", narrow, x)
    g.exact("narrow", narrow, x.v)
    elementwise(g, "cast_bf16_f32", wide, narrow)
    g.exact("wide", wide, narrow.v)
    elementwise(g, "fill_f64", doubles, factor=0.3)
    g.exact("doubles", doubles, f32(0.3))


@check()
def cap(g):
    x, y = g.normal("f32", ROWS, COLS, scale=4), g.out("f32", ROWS, COLS)
    elementwise(g, "cap", y, x, factor=3)
    g.expect("y", y, 3 * np.tanh(x.v / 3))


def activation(x, act):
    """It and its slope."""
    if act == RELU2:
        return np.maximum(x, 0) ** 2, 2 * np.maximum(x, 0)
    if act == GELU:
        cdf = np.vectorize(math.erfc)(-x / math.sqrt(2)) / 2
        return x * cdf, cdf + x * np.exp(-x * x / 2) / math.sqrt(2 * math.pi)
    c = 2 * math.sqrt(2 / math.pi)
    u, du = (x, 1) if act == SILU else (c * (x + 0.044715 * x**3), c * (1 + 3 * 0.044715 * x * x))
    s = 1 / (1 + np.exp(-u))
    return x * s, s + x * s * (1 - s) * du


@check(*[(kind, act) for kind in BOTH for act in (GELU, GELU_TANH, RELU2)])
def activate(g, kind, act, rows=ROWS, cols=COLS):
    x, dy, y, dx = g.normal(kind, rows, cols, scale=2), g.normal(kind, rows, cols), g.out(kind, rows, cols), g.out(kind, rows, cols)
    want, slope = activation(x.v, act)
    elementwise(g, f"activate_{kind}", y, x, act=act)
    g.expect("y", y, want)
    elementwise(g, f"activate_grad_{kind}", dx, dy, x, act=act)
    g.expect("dx", dx, dy.v * slope)


@check(*[(kind, act) for kind in BOTH for act in (SILU, GELU, GELU_TANH)])
def glu(g, kind, act, rows=ROWS, cols=COLS + 3):
    both, dy, y = g.normal(kind, rows, 2 * cols, scale=2, writable=True), g.normal(kind, rows, cols), g.out(kind, rows, cols)
    (gate, slope), up = activation(both.v[:, :cols], act), both.v[:, cols:]
    elementwise(g, f"glu_{kind}", y, both, act=act)
    g.expect("y", y, gate * up)
    elementwise(g, f"glu_grad_{kind}", both, dy, both, act=act, cols=cols)  # in place
    g.expect("gradient", both, np.hstack([dy.v * up * slope, dy.v * gate]))


@check()
def exponential(g):
    """Far below zero, SiLU is x·e^x. Each element is held to its own size, which e^x by a single F32 would miss."""
    x = np.linspace(-80, -20, ROWS * COLS).reshape(ROWS, COLS)
    both, y = g.put("f32", np.hstack([x, np.ones_like(x)])), g.out("f32", ROWS, COLS)
    elementwise(g, "glu_f32", y, both, act=SILU)
    error = y.v / activation(both.v[:, :COLS], SILU)[0] - 1
    g.expect("1 + ten times the relative error", 1 + 10 * error, 1, "f32")


@check(*[(kind, interleaved, half) for kind in BOTH for interleaved, half in ((0, 16), (0, 11), (1, 11))])
def rope(g, kind, interleaved, half, rows=ROWS, heads=3, dim=32):
    x, table, pos = g.normal(kind, rows, heads * dim, writable=True), g.normal("f32", 9, 2 * half), g.random.integers(0, 9, rows)
    want, inverse = single(x).reshape(rows, heads, dim), interleaved
    cos, sin = single(table)[pos, None, :half], single(table)[pos, None, half:] * f32(1 - 2 * inverse)
    first, second = (np.s_[0 : 2 * half : 2], np.s_[1 : 2 * half : 2]) if interleaved else (np.s_[:half], np.s_[half : 2 * half])
    u, v = want[..., first].copy(), want[..., second].copy()
    want[..., first], want[..., second] = u * cos - v * sin, v * cos + u * sin
    g.launch(f"rope_{kind}", (1, 2), threads_for(heads * dim), x, table, g.put("i32", pos).p, g.fault().p, rows, *map(i32, (heads, dim, half, interleaved, inverse, 9)))
    g.exact("x", x, want.reshape(rows, -1))


def scramble(x):
    """The finalizer of SplitMix64."""
    x = (x ^ x >> 30) * np.uint64(0xBF58476D1CE4E5B9)
    x = (x ^ x >> 27) * np.uint64(0x94D049BB133111EB)
    return x ^ x >> 31


@check(*BOTH)
def dropout(g, kind):
    x, add, y = g.normal(kind, ROWS, COLS), g.normal(kind, ROWS, COLS), g.out(kind, ROWS, COLS)
    key, first, limit, odd = 0xABCDEF0123456789, 1 << 35, 1 << 30, np.uint64(0x9E3779B97F4A7C15)
    rows, cols = np.arange(first, first + ROWS, dtype=np.uint64)[:, None], np.arange(COLS, dtype=np.uint64)
    draws = scramble(scramble(np.uint64(key) + rows * odd) + (cols // 2 + 1) * odd) >> cols % 2 * 32 & 0xFFFFFFFF
    g.launch(f"dropout_{kind}", (1, 2), (32, 2), y, x, add, ROWS, COLS, key, first, u32(limit), f32(4 / 3))
    g.exact("y", y, single(x) * np.where(draws >= limit, f32(4 / 3), f32(0)) + single(add))


@check()
def round_fp8(g):
    """Four significant bits, on a grid that is even below 2⁻¹³ of the power of two of the block's largest number."""
    x = g.put("f32", (g.random.standard_normal((9, 256)) * 2.0 ** g.random.integers(-20, 3, (9, 256))).ravel())
    y, blocks = g.out("f32", 9 * 256), x.v.reshape(9, 256)
    fraction, exponent = np.frexp(np.abs(blocks).max(1, keepdims=True))
    top = exponent + (np.round(fraction * 16) == 16)
    unit = np.ldexp(1.0, np.maximum(np.frexp(blocks)[1], top - 14) - 4)
    g.launch("round_fp8", 2, 256, y.p, x.p, 9)
    g.exact("y", y, (np.round(blocks / unit) * unit).ravel())


def vector(t):
    return t.p, int(t.kind == "bf16")


@check(*BOTH)
def row_lengths(g, kind):
    w, delta, n = g.normal(kind, 40, 70), g.normal("f32", 40, 70), g.out("f32", 40)
    g.launch(f"row_lengths_{kind}", 2, 256, n.p, w, delta, 40, 70, f32(0.5))
    g.expect("n", n, np.linalg.norm(w.v + 0.5 * delta.v, axis=1))


@check(*BOTH)
def directions(g, kind):
    whole, n, change, scale, unit = g.normal("f32", COLS), g.normal("f32", COLS), g.normal(kind, COLS), g.out("f32", COLS), g.out("f32", COLS)
    g.launch("directions", 2, 256, scale.p, unit.p, whole.p, n.p, vector(change), COLS)
    g.exact("scale", scale, (single(whole) + single(change)) / single(n))
    g.exact("unit", unit, 1 / single(n))


@check(*BOTH)
def scale_columns(g, kind, seq=21, sequences=9, cols=40):
    rows = seq * sequences
    x, dy, y, bias = g.normal(kind, rows, cols), g.normal(kind, rows, cols), g.out(kind, rows, cols), g.normal(kind, cols)
    scale, unit, change = g.normal("f32", cols), g.normal("f32", cols), g.normal("f32", cols, writable=True)
    for field, add in ((vector(bias), single(bias)), ((NULL, 0), f32(0))):
        g.launch(f"scale_columns_{kind}", (1, 8), (32, 8), y, x, scale.p, field, rows, cols)
        g.exact("y", y, single(x) * single(scale) + add)
    want = change.v + unit.v * (dy.v * x.v).sum(0)
    g.launch(f"scale_columns_grad_{kind}", pieces(cols, 32), 256, y, dy, x, change.p, scale.p, unit.p, cols, seq, sequences, 1)
    g.exact("dx", y, single(dy) * single(scale))
    g.expect("change", change, want)
