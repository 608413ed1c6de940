#include "numbers.h"

// Attention sinks, activations with parameters, and the biases of experts.

// Parameters of either type.
struct Either {
  const void *p;
  int64_t ld, narrow; // BF16, else F32
  METHOD float at(int64_t r, int64_t c) const { return narrow ? get((const bf16 *)p + r * ld + c) : get((const float *)p + r * ld + c); }
};

// The row of a warp, where each warp of the grid has one.
DEVICE int64_t warp_row() { return (int64_t)blockIdx.x * (blockDim.x / 32) + threadIdx.x / 32; }

template <class T> struct Sinks {
  uint64_t size;
  Mat<T> o;
  Mat<const T> dout;
  Mat<float> lse, dRows;
  Either sinks;
  int64_t rows, dim;
};

// A warp has a row of head blockIdx.y.
template <class T> DEVICE void add_sinks(const Sinks<T> &a) {
  int64_t row = warp_row(), head = blockIdx.y;
  bool inside = row < a.rows, first = threadIdx.x % 32 == 0;
  float lse = sum_lanes(inside && first ? a.lse.row(head)[row] : 0.0f); // only the lane that writes it reads it
  if (!inside) return;
  float sink = a.sinks.at(0, head), top = fmaxf(lse, sink), keys = exponential(lse - top), all = keys + exponential(sink - top);
  if (first) a.lse.row(head)[row] = top + logarithm(all);
  T *o = a.o.row(row) + head * a.dim;
  for (int64_t c = threadIdx.x % 32; c < a.dim; c += 32) put(o + c, get(o + c) * (keys / all));
}
BOTH(add_sinks, Sinks)

template <class T> DEVICE void sinks_grad(const Sinks<T> &a) {
  int64_t row = warp_row(), head = blockIdx.y;
  float sum = 0;
  for (int64_t c = threadIdx.x % 32; row < a.rows && c < a.dim; c += 32)
    sum += get(a.dout.row(row) + head * a.dim + c) * get(a.o.row(row) + head * a.dim + c);
  sum = sum_lanes(sum);
  if (row < a.rows && threadIdx.x % 32 == 0) a.dRows.row(row)[head] = -exponential(a.sinks.at(0, head) - a.lse.row(head)[row]) * sum;
}
BOTH(sinks_grad, Sinks)

struct AddColumnSums {
  uint64_t size;
  float *sums;
  Mat<const float> x;
  int64_t rows, seq;
};

// A block is one warp and has a column.
KERNEL(add_column_sums, AddColumnSums) {
  float all = threadIdx.x == 0 ? a.sums[blockIdx.x] : 0;
  for (int64_t first = 0, end; first < a.rows; first = end) {
    end = block_end(first, a.seq);
    float sum = 0;
    for (int64_t r = first + threadIdx.x; r < end; r += 32) sum += a.x.row(r)[blockIdx.x];
    all += sum_lanes(sum);
  }
  if (threadIdx.x == 0) a.sums[blockIdx.x] = all;
}

template <class T> struct Activation {
  uint64_t size;
  Mat<T> y; // of a gradient, it may be x
  Mat<const T> x, dy;
  Mat<float> dRows;
  const float *p;
  int64_t rows, cols;
  float alpha, limit;
};

DEVICE float soft_plus(float x) { return x <= 20 ? logarithm(1 + exponential(x)) : x; }
DEVICE float logistic(float x) { return 1 / (1 + exponential(-x)); }

template <class T> DEVICE void xielu(const Activation<T> &a) {
  float beta = a.p[2], eps = a.p[3], above = soft_plus(a.p[0]), below = beta + soft_plus(a.p[1]);
  EACH(a.rows, a.cols) {
    float x = get(a.x.row(r) + c);
    put(a.y.row(r) + c, (x > 0 ? above * x * x : (exponential(fminf(x, eps)) - 1 - x) * below) + beta * x);
  }
}
BOTH(xielu, Activation)

// A warp has a row.
template <class T> DEVICE void xielu_grad(const Activation<T> &a) {
  int64_t row = warp_row();
  float beta = a.p[2], eps = a.p[3], above = soft_plus(a.p[0]), below = beta + soft_plus(a.p[1]), dAbove = 0, dBelow = 0;
  for (int64_t c = threadIdx.x % 32; row < a.rows && c < a.cols; c += 32) {
    float x = get(a.x.row(row) + c), dy = get(a.dy.row(row) + c), e = exponential(fminf(x, eps)) - 1;
    dAbove += x > 0 ? dy * x * x : 0;
    dBelow += x > 0 ? 0 : dy * (e - x);
    put(a.y.row(row) + c, dy * ((x > 0 ? 2 * above * x : (x > eps ? -1 : e) * below) + beta));
  }
  dAbove = sum_lanes(dAbove), dBelow = sum_lanes(dBelow);
  if (row < a.rows && threadIdx.x % 32 == 0) a.dRows.row(row)[0] = dAbove * logistic(a.p[0]), a.dRows.row(row)[1] = dBelow * logistic(a.p[1]);
}
BOTH(xielu_grad, Activation)

// With dy, the gradient. A NaN passes the clamps.
template <class T> DEVICE void clamped_glu(const Activation<T> &a) {
  EACH(a.rows, a.cols) {
    float gate = get(a.x.row(r) + 2 * c), up = get(a.x.row(r) + 2 * c + 1);
    float g = gate > a.limit ? a.limit : gate, u = up > a.limit ? a.limit : up < -a.limit ? -a.limit : up, s = logistic(a.alpha * g);
    if (!a.dy.p) {
      put(a.y.row(r) + c, g * s * (u + 1));
      continue;
    }
    float dy = get(a.dy.row(r) + c);
    put(a.y.row(r) + 2 * c, gate > a.limit ? 0 : dy * (u + 1) * (s * (1 + a.alpha * g * (1 - s))));
    put(a.y.row(r) + 2 * c + 1, fabsf(up) > a.limit ? 0 : dy * (g * s));
  }
}
BOTH(clamped_glu, Activation)

template <class T> struct BiasEach {
  uint64_t size;
  Mat<T> y; // or its gradient
  Either bias;
  Mat<float> dBias;
  const int *of, *starts;
  const float *shares; // or null
  float *dShares;
  int64_t slots, cols, experts, seq;
};

// A warp has a slot. With dShares, it adds to that and leaves y.
template <class T> DEVICE void bias_each(const BiasEach<T> &a) {
  int64_t slot = warp_row(), e = 0;
  for (int64_t hi = a.experts - 1; e < hi;) {
    int64_t middle = (e + hi) / 2;
    if (a.starts[middle + 1] > slot) hi = middle;
    else e = middle + 1;
  }
  bool inside = slot < a.slots;
  float share = inside && a.shares ? a.shares[slot] : 1, sum = 0;
  for (int64_t c = threadIdx.x % 32; inside && c < a.cols; c += 32) {
    float y = get(a.y.row(slot) + c), bias = a.bias.at(e, c);
    if (a.dShares) sum += y * bias;
    else put(a.y.row(slot) + c, y + share * bias);
  }
  sum = sum_lanes(sum);
  if (inside && a.dShares && threadIdx.x % 32 == 0) a.dShares[slot] += sum;
}
BOTH(bias_each, BiasEach)

// A thread has one column of one expert: it sums the expert's slots in order, block by block.
template <class T> DEVICE void bias_each_grad(const BiasEach<T> &a) {
  EACH(a.experts, a.cols) {
    float all = a.dBias.row(r)[c];
    int64_t slot = a.starts[r] < 0 ? 0 : a.starts[r], last = a.starts[r + 1] < a.slots ? a.starts[r + 1] : a.slots;
    while (slot < last) {
      int64_t end = block_end(a.of[slot], a.seq);
      float sum = 0;
      do sum += (a.shares ? a.shares[slot] : 1) * get(a.y.row(slot) + c);
      while (++slot < last && a.of[slot] < end);
      all += sum;
    }
    a.dBias.row(r)[c] = all;
  }
}
BOTH(bias_each_grad, BiasEach)
