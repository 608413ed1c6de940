"""mixer.cu."""

import numpy as np
from rig import BOTH, NO_MATRIX, NULL, check, f32, i32, pieces

DELTA_NET, MAMBA, SHORT = 1, 2, 3
EPS, STEP_MIN, STEP_MAX, TAPS, CHUNK = 1e-2, 0.3, 1.2, 3, 64


def silu(x):
    return x / (1 + np.exp(-x))


class Mixer:
    """The columns of a mixer, and its forward token by token. Complex inputs give derivatives."""

    def __init__(self, kind, heads, key_heads, key_dim, value_dim):
        self.kind, self.heads, self.key_heads, self.key_dim, self.value_dim = kind, heads, key_heads, key_dim, value_dim
        keys, width = key_heads * key_dim, heads * value_dim
        self.keys, self.width, self.channels = keys, width, 2 * keys + width
        both = self.channels + width
        self.conv, self.q, self.k, self.v, self.gate, self.beta, self.step, self.cols = {
            DELTA_NET: (0, 0, keys, 2 * keys, self.channels, both, both + heads, both + 2 * heads),
            MAMBA: (width, width + keys, width, 0, 0, 0, both, both + heads),
            SHORT: (0, 0, 0, 0, width, 0, 0, 3 * width),
        }[kind]
        self.vectors = dict(conv=self.channels * TAPS, bias=self.channels)
        if kind != SHORT:
            self.vectors.update(a_log=heads, step_bias=heads, norm=value_dim if kind == DELTA_NET else width)
        if kind == MAMBA:
            self.vectors.update(skip=heads)

    def document(self, x, w):
        n, z = len(x), x[:, self.gate : self.gate + self.width]
        read = x[:, self.conv : self.conv + self.channels] * (x[:, 2 * self.width :] if self.kind == SHORT else 1)
        read = np.vstack([np.zeros((TAPS - 1, self.channels)), read])
        y = w["bias"] + sum(read[j : j + n] * w["conv"][j::TAPS] for j in range(TAPS))
        if self.kind == SHORT:
            return y * z
        y = silu(y)
        q, k = [y[:, at : at + self.keys].reshape(n, self.key_heads, -1).repeat(self.heads // self.key_heads, 1) for at in (self.q, self.k)]
        v, step = y[:, self.v : self.v + self.width].reshape(n, self.heads, -1), np.log(1 + np.exp(x[:, self.step :] + w["step_bias"]))
        if self.kind == MAMBA:
            beta = step = np.where(step.real < STEP_MIN, STEP_MIN, np.where(step.real > STEP_MAX, STEP_MAX, step))
        else:
            q, k = [t / np.sqrt((t * t).sum(2, keepdims=True) + 1e-6) for t in (q, k)]
            q, beta = q / np.sqrt(self.key_dim), 1 / (1 + np.exp(-x[:, self.beta : self.step]))
        state, raw = np.zeros((self.heads, self.key_dim, self.value_dim)), []
        for t in range(n):
            state = state * np.exp(-np.exp(w["a_log"]) * step[t])[:, None, None]
            update = v[t] - (self.kind == DELTA_NET) * np.einsum("hkv,hk->hv", state, k[t])
            state = state + np.einsum("h,hk,hv->hkv", beta[t], k[t], update)
            raw.append(np.einsum("hkv,hk->hv", state, q[t]))
        raw = np.array(raw)
        if self.kind == MAMBA:
            raw = ((raw + w["skip"][:, None] * v).reshape(n, -1) * silu(z)).reshape(n, self.key_heads, -1)
        normed = raw / np.sqrt((raw * raw).mean(2, keepdims=True) + EPS)
        return normed.reshape(n, -1) * w["norm"] if self.kind == MAMBA else (normed * w["norm"]).reshape(n, -1) * silu(z)

    def forward(self, x, w, cu):
        return np.vstack([self.document(x[lo:hi], w) for lo, hi in zip(cu, cu[1:])])


def slopes(f, x):
    """The gradient of a function with one result, by complex steps."""
    return np.array([f(x + 1e-20j * np.eye(1, x.size, i).reshape(x.shape)).imag * 1e20 for i in range(x.size)]).reshape(x.shape)


def space(g, rows, cols):
    return g.out("f32", max(rows, 1), max(cols, 1), dense=True)


@check(*[(kind, *shape) for kind in BOTH for shape in [(DELTA_NET, 2, 1, 3, 2), (MAMBA, 5, 1, 2, 1), (SHORT, 1, 0, 0, 5)]], skew=False)
def mix(g, kind, *shape, cu=(0, 2, 6)):
    m, rows = Mixer(*shape), cu[-1]
    x, dy, docs = g.normal(kind, rows, m.cols), g.normal(kind, rows, m.width), g.put("i32", cu, dense=True)
    w = {name: g.normal(kind, n, scale=0.5) for name, n in m.vectors.items()}
    grads = {name: g.put("f32", np.zeros(n), writable=True) for name, n in m.vectors.items()}
    raw, out, dx = g.out(kind, rows, m.width), g.out(kind, rows, m.width), g.out(kind, rows, m.cols)
    bundles, spans = pieces(m.heads // max(m.key_heads, 1), 4), m.key_heads if m.kind == MAMBA else m.heads
    widths = [m.channels, 2 * (m.heads + m.key_heads), m.width + bundles * 2 * m.keys, *[m.width] * 5, 3 * m.heads]
    workspace = [*[space(g, rows, n) for n in widths], space(g, rows // CHUNK, m.width * m.key_dim).p]
    order = ("conv", "bias", "a_log", "step_bias", "skip", "norm")
    vectors = [of[name].p if name in of else NULL for of in (w, grads) for name in order]

    def launch(name, warps=None, lo=0, hi=rows, state=NULL, cu=docs):
        sizes = (cu.shape[0] - 1, *shape, TAPS, m.channels, m.conv, m.q, m.k, m.v, m.gate, m.beta, m.step)
        views = [(t.p + lo * t.ld * t.stored.itemsize, t.ld) for t in (x, raw, out, dx, dy)]
        grid, block = (1, (32, 2)) if warps is None else (pieces(warps, 2), 64)
        g.launch(name, grid, block, *views, *vectors, state, cu.p, *workspace, hi - lo, rows, *map(i32, sizes), f32(EPS), f32(STEP_MIN), f32(STEP_MAX))

    def forward(lo=0, hi=rows, **rest):
        launch(f"mix_convolve_{kind}", lo=lo, hi=hi, **rest)
        if rest:
            launch(f"mix_history_{kind}", lo=lo, hi=hi, **rest)
        for name, warps in [("prepare", hi - lo), ("scan", (len(cu) - 1) * m.width), ("norm", (hi - lo) * spans)] * (m.kind != SHORT):
            launch(f"mix_{name}_{kind}", warps, lo, hi, **rest)

    values = {name: t.v for name, t in w.items()}
    state = g.put("f32", np.zeros(m.width * m.key_dim + (TAPS - 1) * m.channels), writable=True)
    for lo, hi in ((0, 1), (1, rows)):
        forward(lo, hi, state=state.p, cu=g.put("i32", (0, hi - lo), dense=True))
    g.expect("out from a state", out, m.forward(x.v, values, (0, rows)))
    forward()
    g.expect("out", out, m.forward(x.v, values, cu))
    backward = [(f"norm_grad_{kind}", rows * spans), ("scan_grad", (len(cu) - 1) * m.width), ("keys_grad", (len(cu) - 1) * bundles * m.keys), (f"prepare_grad_{kind}", rows)]
    for name, warps in backward * (m.kind != SHORT) + [(f"{name}_grad_{kind}", None) for name in ("activate", "convolve", "weights")]:
        launch(f"mix_{name}", warps)
    got, want = [dx.v.ravel()], [slopes(lambda x: (m.forward(x, values, cu) * dy.v).sum(), x.v).ravel()]
    for name in w:
        got.append(grads[name].v)
        want.append(slopes(lambda v: (m.forward(x.v, values | {name: v}, cu) * dy.v).sum(), values[name]))
    g.expect("gradients", np.hstack(got), np.hstack(want), kind)


@check(*[(kind, width) for kind in BOTH for width in (1, 7)])
def output_gate(g, kind, width, rows=3, gates=37):
    x, dy, gate = g.normal(kind, rows, gates * width), g.normal(kind, rows, gates * width), g.normal(kind, rows, gates)
    y, dx, d_gate, share = g.out(kind, rows, gates * width), g.out(kind, rows, gates * width), g.out(kind, rows, gates), 1 / (1 + np.exp(-gate.v))
    g.launch(f"output_gate_{kind}", 1, (32, 2), y, NO_MATRIX, x, gate, NO_MATRIX, rows, gates, width)
    g.expect("y", y, x.v * share.repeat(width, 1))
    g.launch(f"output_gate_{kind}", 1, (32, 2), dx, d_gate, x, gate, dy, rows, gates, width)
    g.expect("dx", dx, dy.v * share.repeat(width, 1))
    g.expect("gradient of the gate", d_gate, (dy.v * x.v).reshape(rows, gates, width).sum(2) * share * (1 - share))
