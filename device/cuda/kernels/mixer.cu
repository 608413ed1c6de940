#include "numbers.h"

// Linear attention, short convolutions and the gate on attention's output; see device.Mixers.
//
// The recurrence runs token by token. Columns of a state S do not depend on each other, so a warp keeps one in its
// registers. The gradients of queries and keys are sums over columns; for them a warp keeps a row.

enum { DeltaNet = 1, Mamba = 2, Short = 3 };
enum { Chunk = 64, BundleHeads = 4, PerLane = 8 }; // PerLane·32 is the largest head

// All kernels of a mixer take this.
template <class T> struct Mix {
  uint64_t size;
  Mat<const T> in;
  Mat<T> raw, out, dIn;
  Mat<const T> dOut;
  const T *conv, *convBias, *aLog, *stepBias, *skip, *norm;
  float *dConv, *dConvBias, *dALog, *dStepBias, *dSkip, *dNorm; // null: not wanted
  float *state;                                                 // or null
  const int32_t *cu;

  // The workspace. A ShortConv has only dx; the forward has x and gates.
  Mat<float> x;     // [rows, channels] the convolution's result, with normed queries and keys
  Mat<float> gates; // [rows, 2·heads + 2·keyHeads] β, the decay, and the factors that normed queries and keys
  Mat<float> dx;    // the gradient at x, then further gradients of queries and keys for each bundle of heads but the first
  Mat<float> dRaw, recalled, betaTerms, decayTerms, normTerms; // [rows, width]; recalled is Sᵀk before a token's update
  Mat<float> headTerms; // [rows, 3·heads] of the gradients of aLog, stepBias and skip
  float *kept;          // [rows/Chunk, width, keyDim] the states between chunks

  int64_t rows, seq;
  int32_t docs, kind, heads, keyHeads, keyDim, valueDim, taps, channels;
  int32_t convAt, q, k, v, gate, beta, step; // see device.MixerColumns
  float eps, stepMin, stepMax;

  METHOD int width() const { return heads * valueDim; }
  METHOD int group() const { return heads / keyHeads; }
  METHOD int bundles() const { return (group() + BundleHeads - 1) / BundleHeads; }
  METHOD int keysAt() const { return q < k ? q : k; }
  // shift is how far a bundle's gradients of queries and keys lie from their channels.
  METHOD int shift(int bundle) const { return bundle ? channels - keysAt() + (bundle - 1) * 2 * keyHeads * keyDim : 0; }

  // document is the one that has a row.
  METHOD int document(int64_t row) const {
    int lo = 0, hi = docs;
    while (hi - lo > 1) {
      int mid = (lo + hi) / 2;
      if (cu[mid] <= row) lo = mid;
      else hi = mid;
    }
    return lo;
  }
  METHOD float *history(int64_t j, int64_t c) const { return state + (int64_t)width() * keyDim + j * channels + c; }
  // input is what the convolution reads in a row, which may lie before the first one of its document.
  METHOD float input(int64_t row, int64_t first, int64_t c) const {
    if (row < first) return state ? *history(taps - 1 + row - first, c) : 0;
    float value = get(in.row(row) + convAt + c);
    return kind == Short ? value * get(in.row(row) + 2 * channels + c) : value;
  }
  METHOD float convolved(int64_t row, int64_t c) const {
    int64_t first = cu[document(row)];
    float sum = convBias ? get(convBias + c) : 0;
    for (int j = 0; j < taps; j++) sum = fmaf(get(conv + c * taps + j), input(row - (taps - 1) + j, first, c), sum);
    return sum;
  }
};

#define LANE ((int)(threadIdx.x % 32))
#define WARP (((int64_t)blockIdx.x * blockDim.x + threadIdx.x) / 32)
#define OWN(n) UNROLL for (int n = 0; n < PerLane; n++)

DEVICE float logistic(float x) { return 1 / (1 + exponential(-x)); }

// A lane's part of n numbers.
struct Part {
  float v[PerLane];
  METHOD void load(const float *p, int n, int64_t stride = 1) { OWN(i) v[i] = LANE + 32 * i < n ? p[(LANE + 32 * i) * stride] : 0; }
  METHOD void store(float *p, int n, int64_t stride = 1) const {
    OWN(i) if (LANE + 32 * i < n) p[(LANE + 32 * i) * stride] = v[i];
  }
  METHOD void scale(float by) { OWN(i) v[i] *= by; }
  METHOD void add(const Part &x, float by) { OWN(i) v[i] = fmaf(x.v[i], by, v[i]); }
  METHOD float dot(const Part &x) const {
    float sum = 0;
    OWN(i) sum = fmaf(v[i], x.v[i], sum);
    return sum_lanes(sum);
  }
};

template <class T> DEVICE void mix_convolve(const Mix<T> &a) {
  EACH(a.rows, a.channels) {
    float y = a.convolved(r, c);
    if (a.kind == Short) put(a.out.row(r) + c, y * get(a.in.row(r) + a.gate + c));
    else a.x.row(r)[c] = silu(y).y;
  }
}
BOTH(mix_convolve, Mix)

// Keeps the convolution's last inputs in the state. An old one is read before its place is written.
template <class T> DEVICE void mix_history(const Mix<T> &a) {
  EACH(1, a.channels) for (int j = 0; j < a.taps - 1; j++) *a.history(j, c) = a.input(a.rows - (a.taps - 1) + j, 0, c);
}
BOTH(mix_history, Mix)

// The step of a head at a token and its slope, and the rate by which it becomes the logarithm of the decay.
struct Step { float y, slope, rate; };

template <class T> DEVICE Step step_of(const Mix<T> &a, int64_t row, int head) {
  float dt = get(a.in.row(row) + a.step + head) + get(a.stepBias + head), tail = exponential(-fabsf(dt)), sum = 1 + tail;
  if (sum != 1) tail = logarithm(sum) * (tail / (sum - 1)); // makes up for the rounding of the sum
  Step s = {(dt > 0 ? dt : 0) + tail, logistic(dt), -exponential(get(a.aLog + head))};
  if (a.kind == Mamba && (s.y < a.stepMin || s.y > a.stepMax)) s.y = s.y < a.stepMin ? a.stepMin : a.stepMax, s.slope = 0;
  return s;
}

// A warp computes the gates of a row, and norms its queries and keys.
template <class T> DEVICE void mix_prepare(const Mix<T> &a) {
  int64_t row = WARP;
  if (row >= a.rows) return;
  float *gates = a.gates.row(row);
  for (int h = LANE; h < a.heads; h += 32) {
    Step s = step_of(a, row, h);
    gates[h] = a.kind == Mamba ? s.y : logistic(get(a.in.row(row) + a.beta + h));
    gates[a.heads + h] = exponential(s.rate * s.y);
  }
  for (int h = 0; a.kind == DeltaNet && h < 2 * a.keyHeads; h++) { // queries come first
    Part x;
    x.load(a.x.row(row) + h * a.keyDim, a.keyDim);
    float by = (h < a.keyHeads ? 1 / sqrtf((float)a.keyDim) : 1) / sqrtf(x.dot(x) + 1e-6f);
    x.scale(by);
    x.store(a.x.row(row) + h * a.keyDim, a.keyDim);
    if (LANE == 0) gates[2 * a.heads + h] = by;
  }
}
BOTH(mix_prepare, Mix)

// What a column of a head's state meets at a token.
struct Token {
  Part q, k;
  float v, beta, decay;
  template <class T> METHOD void load(const Mix<T> &a, int64_t row, int col) {
    int head = col / a.valueDim, key = head / a.group() * a.keyDim;
    const float *x = a.x.row(row);
    q.load(x + a.q + key, a.keyDim);
    k.load(x + a.k + key, a.keyDim);
    v = x[a.v + col], beta = a.gates.row(row)[head], decay = a.gates.row(row)[a.heads + head];
  }
};

// A warp computes one column of raw for a document.
template <class T> DEVICE void mix_scan(const Mix<T> &a) {
  int64_t doc = WARP / a.width();
  if (doc >= a.docs) return;
  int col = (int)(WARP % a.width()), head = col / a.valueDim;
  float *state = a.state ? a.state + (int64_t)head * a.keyDim * a.valueDim + col % a.valueDim : nullptr;
  float skip = a.kind == Mamba ? get(a.skip + head) : 0;
  Part s = {};
  if (state) s.load(state, a.keyDim, a.valueDim);
  for (int64_t row = a.cu[doc], end = a.cu[doc + 1]; row < end; row++) {
    Token t = {};
    t.load(a, row, col);
    s.scale(t.decay);
    s.add(t.k, t.beta * (a.kind == DeltaNet ? t.v - s.dot(t.k) : t.v));
    float o = fmaf(skip, t.v, s.dot(t.q));
    if (LANE == 0) put(a.raw.row(row) + col, o);
  }
  if (state) s.store(state, a.keyDim, a.valueDim);
}
BOTH(mix_scan, Mix)

// The columns of a row that a warp norms together.
template <class T> struct Span {
  int64_t row;
  int lo, n;
  const T *raw, *z, *w;
  bool gateFirst;
  METHOD bool find(const Mix<T> &a) {
    gateFirst = a.kind == Mamba;
    int spans = gateFirst ? a.keyHeads : a.heads;
    n = a.width() / spans, row = WARP / spans, lo = (int)(WARP % spans) * n;
    raw = a.raw.row(row) + lo, z = a.in.row(row) + a.gate + lo, w = a.norm + (gateFirst ? lo : 0);
    return row < a.rows;
  }
  METHOD float input(int j) const { return gateFirst ? get(raw + j) * silu(get(z + j)).y : get(raw + j); }
  METHOD float after(int j) const { return gateFirst ? 1 : silu(get(z + j)).y; }
  METHOD float rstd(float eps) const {
    float sum = 0;
    for (int j = LANE; j < n; j += 32) sum = fmaf(input(j), input(j), sum);
    return 1 / sqrtf(sum_lanes(sum) / n + eps);
  }
};

template <class T> DEVICE void mix_norm(const Mix<T> &a) {
  Span<T> s;
  if (!s.find(a)) return;
  float rstd = s.rstd(a.eps);
  for (int j = LANE; j < s.n; j += 32) put(a.out.row(s.row) + s.lo + j, s.input(j) * rstd * s.after(j) * get(s.w + j));
}
BOTH(mix_norm, Mix)

template <class T> DEVICE void mix_norm_grad(const Mix<T> &a) {
  Span<T> s;
  if (!s.find(a)) return;
  const T *dy = a.dOut.row(s.row) + s.lo;
  float rstd = s.rstd(a.eps), along = 0;
  for (int j = LANE; j < s.n; j += 32) along = fmaf(get(dy + j) * get(s.w + j) * s.after(j), s.input(j) * rstd, along);
  along = sum_lanes(along) / s.n;
  for (int j = LANE; j < s.n; j += 32) {
    Gate gate = silu(get(s.z + j));
    float u = s.input(j) * rstd, weighted = get(dy + j) * get(s.w + j), du = rstd * (weighted * s.after(j) - u * along);
    a.normTerms.row(s.row)[s.lo + j] = get(dy + j) * s.after(j) * u;
    a.dRaw.row(s.row)[s.lo + j] = s.gateFirst ? du * gate.y : du;
    put(a.dIn.row(s.row) + a.gate + s.lo + j, (s.gateFirst ? du * get(s.raw + j) : weighted * u) * gate.slope);
  }
}
BOTH(mix_norm_grad, Mix)

// A warp goes through a column of a document forward and then backward, and computes the gradient at its values and its
// terms of those at β and g. That at g is ⟨dS, S⟩ before the token's update. It follows from the next token's, and is
// computed anew from a kept state at the beginning of each chunk, so that roundings do not add up.
KERNEL(mix_scan_grad, Mix<float>) {
  int64_t doc = WARP / a.width();
  if (doc >= a.docs) return;
  int col = (int)(WARP % a.width());
  int64_t first = a.cu[doc], end = a.cu[doc + 1];
  bool delta = a.kind == DeltaNet;
  Part s = {}, ds = {};
  Token t = {};
  for (int64_t row = first; row < end; row++) {
    if (row > first && (row - first) % Chunk == 0) s.store(a.kept + ((row / Chunk - 1) * a.width() + col) * a.keyDim, a.keyDim);
    t.load(a, row, col);
    s.scale(t.decay);
    float recalled = delta ? s.dot(t.k) : 0, earlier = s.dot(t.q);
    s.add(t.k, t.beta * (t.v - recalled));
    if (LANE == 0) a.recalled.row(row)[col] = recalled, a.decayTerms.row(row)[col] = earlier;
  }
  float dg = 0; // of lane 0, which alone reads what it wrote above
  for (int64_t row = end - 1; row >= first; row--) {
    t.load(a, row, col);
    float dO = a.dRaw.row(row)[col], later = ds.dot(t.k);
    ds.add(t.q, dO);
    float du = ds.dot(t.k), dz = t.beta * du, whole = 0;
    if (delta) ds.add(t.k, -dz);
    ds.scale(t.decay);
    bool begins = (row - first) % Chunk == 0;
    if (begins && row > first) {
      s.load(a.kept + ((row / Chunk - 1) * a.width() + col) * a.keyDim, a.keyDim);
      whole = ds.dot(s);
    }
    if (LANE != 0) continue;
    float recalled = a.recalled.row(row)[col], z = t.v - recalled;
    dg = begins ? whole : dg + (dO * a.decayTerms.row(row)[col] - t.beta * z * later - dz * recalled);
    a.decayTerms.row(row)[col] = dg, a.betaTerms.row(row)[col] = du * z, a.dx.row(row)[a.v + col] = dz;
  }
}

// What a row of a head's state meets at a token: the update u, and the gradients at the output and at v − Sᵀk.
struct Update {
  Part u, dO, dz;
  float q, k, decay;
  METHOD void load(const Mix<float> &a, int64_t row, int head, int key) {
    int col = head * a.valueDim;
    u.load(a.x.row(row) + a.v + col, a.valueDim);
    dz.load(a.recalled.row(row) + col, a.valueDim);
    u.add(dz, -1);
    u.scale(a.gates.row(row)[head]);
    dO.load(a.dRaw.row(row) + col, a.valueDim);
    dz.load(a.dx.row(row) + a.v + col, a.valueDim);
    q = a.x.row(row)[a.q + key], k = a.x.row(row)[a.k + key], decay = a.gates.row(row)[a.heads + head];
  }
};

// A warp computes the gradients at one element of the queries and keys of a document, for a bundle of heads.
KERNEL(mix_keys_grad, Mix<float>) {
  int keys = a.keyHeads * a.keyDim, key = (int)(WARP % keys), bundle = (int)(WARP / keys % a.bundles());
  int64_t doc = WARP / keys / a.bundles();
  if (doc >= a.docs) return;
  int64_t first = a.cu[doc], end = a.cu[doc + 1];
  bool delta = a.kind == DeltaNet;
  for (int h = 0; h < BundleHeads && bundle * BundleHeads + h < a.group(); h++) {
    int head = key / a.keyDim * a.group() + bundle * BundleHeads + h, at = a.shift(bundle) + key;
    Part s = {}, ds = {};
    Update t = {};
    for (int64_t row = first; row < end; row++) {
      t.load(a, row, head, key);
      s.scale(t.decay);
      float dk = delta ? -s.dot(t.dz) : 0;
      s.add(t.u, t.k);
      float dq = s.dot(t.dO), *dx = a.dx.row(row) + at;
      if (LANE == 0) dx[a.q] = h ? dx[a.q] + dq : dq, dx[a.k] = h ? dx[a.k] + dk : dk;
    }
    for (int64_t row = end - 1; row >= first; row--) {
      t.load(a, row, head, key);
      ds.add(t.dO, t.q);
      float dk = ds.dot(t.u);
      if (delta) ds.add(t.dz, -t.k);
      ds.scale(t.decay);
      if (LANE == 0) a.dx.row(row)[at + a.k] += dk;
    }
  }
}

// A warp is the backward of mix_prepare for a row. It adds up the bundles, and the terms of each head.
template <class T> DEVICE void mix_prepare_grad(const Mix<T> &a) {
  int64_t row = WARP;
  if (row >= a.rows) return;
  const float *gates = a.gates.row(row);
  for (int h = 0; h < 2 * a.keyHeads; h++) {
    int at = a.keysAt() + h * a.keyDim;
    Part dx = {}, x;
    for (int bundle = 0; bundle < a.bundles(); bundle++) {
      x.load(a.dx.row(row) + at + a.shift(bundle), a.keyDim);
      dx.add(x, 1);
    }
    if (a.kind == DeltaNet) {
      x.load(a.x.row(row) + at, a.keyDim);
      dx.add(x, -dx.dot(x) * (h < a.keyHeads ? a.keyDim : 1));
      dx.scale(gates[2 * a.heads + h]);
    }
    dx.store(a.dx.row(row) + at, a.keyDim);
  }
  for (int h = LANE; h < a.heads; h += 32) {
    float dBeta = 0, dg = 0, dSkip = 0;
    for (int j = h * a.valueDim; j < (h + 1) * a.valueDim; j++) {
      dBeta += a.betaTerms.row(row)[j], dg += a.decayTerms.row(row)[j];
      if (a.kind != Mamba) continue;
      float dO = a.dRaw.row(row)[j];
      dSkip = fmaf(dO, a.x.row(row)[a.v + j], dSkip);
      a.dx.row(row)[a.v + j] += dO * get(a.skip + h);
    }
    Step s = step_of(a, row, h);
    float dt = (dg * s.rate + (a.kind == Mamba ? dBeta : 0)) * s.slope, *terms = a.headTerms.row(row) + h;
    if (a.kind == DeltaNet) put(a.dIn.row(row) + a.beta + h, dBeta * gates[h] * (1 - gates[h]));
    put(a.dIn.row(row) + a.step + h, dt);
    terms[0] = dg * s.rate * s.y, terms[a.heads] = dt, terms[2 * a.heads] = dSkip;
  }
  for (int j = LANE; a.kind == DeltaNet && j < a.valueDim; j += 32) // all heads have one weight
    for (int h = 1; h < a.heads; h++) a.normTerms.row(row)[j] += a.normTerms.row(row)[h * a.valueDim + j];
}
BOTH(mix_prepare_grad, Mix)

// Takes dx to before the activation, or before the gate of a ShortConv.
template <class T> DEVICE void mix_activate_grad(const Mix<T> &a) {
  EACH(a.rows, a.channels) {
    float y = a.convolved(r, c), *dx = a.dx.row(r) + c;
    if (a.kind != Short) {
      *dx *= silu(y).slope;
      continue;
    }
    float dy = get(a.dOut.row(r) + c);
    *dx = dy * get(a.in.row(r) + a.gate + c);
    put(a.dIn.row(r) + a.gate + c, dy * y);
  }
}
BOTH(mix_activate_grad, Mix)

template <class T> DEVICE void mix_convolve_grad(const Mix<T> &a) {
  EACH(a.rows, a.channels) {
    int64_t end = a.cu[a.document(r) + 1], second = 2 * a.channels + c;
    float sum = 0;
    for (int j = 0; j < a.taps && r + j < end; j++) sum = fmaf(get(a.conv + c * a.taps + a.taps - 1 - j), a.dx.row(r + j)[c], sum);
    if (a.kind == Short) put(a.dIn.row(r) + second, sum * get(a.in.row(r) + c)), sum *= get(a.in.row(r) + second);
    put(a.dIn.row(r) + a.convAt + c, sum);
  }
}
BOTH(mix_convolve_grad, Mix)

// A thread adds up the gradient of one weight by blocks of rows. Its row in the grid is a tap, or one of five vectors.
template <class T> DEVICE void mix_weights_grad(const Mix<T> &a) {
  EACH(a.taps + 5, a.channels) {
    int vector = (int)r - a.taps, n = a.channels;
    float *to = vector < 0 ? a.dConv : a.dConvBias;
    Mat<float> terms = a.dx;
    if (vector == 4) to = a.dNorm, terms = a.normTerms, n = a.kind == Mamba ? a.width() : a.valueDim;
    else if (vector > 0) {
      to = vector == 1 ? a.dALog : vector == 2 ? a.dStepBias : a.dSkip;
      terms = {a.headTerms.p + (vector - 1) * a.heads, a.headTerms.ld}, n = a.heads;
    }
    if (!to || c >= n) continue;
    to += vector < 0 ? c * a.taps + r : c;
    float all = *to;
    for (int64_t row = 0, doc = 0; row < a.rows;) {
      float sum = 0;
      for (int64_t end = block_end(row, a.seq); row < end; row++) {
        while (a.cu[doc + 1] <= row) doc++;
        sum = fmaf(terms.row(row)[c], vector < 0 ? a.input(row + vector + 1, a.cu[doc], c) : 1, sum);
      }
      all += sum;
    }
    *to = all;
  }
}
BOTH(mix_weights_grad, Mix)

// Gate and, with dy, its backward, in which y is dx and may be dy. A thread has a gate and its width columns.
template <class T> struct OutputGate {
  uint64_t size;
  Mat<T> y, dGate;
  Mat<const T> x, gate, dy;
  int64_t rows, gates, width;
};

template <class T> DEVICE void output_gate(const OutputGate<T> &a) {
  EACH(a.rows, a.gates) {
    float share = logistic(get(a.gate.row(r) + c)), sum = 0;
    for (int64_t j = c * a.width; j < (c + 1) * a.width; j++) {
      float x = get(a.x.row(r) + j), from = a.dy.p ? get(a.dy.row(r) + j) : x;
      sum = fmaf(from, x, sum);
      put(a.y.row(r) + j, from * share);
    }
    if (a.dy.p) put(a.dGate.row(r) + c, sum * (share * (1 - share)));
  }
}
BOTH(output_gate, OutputGate)
