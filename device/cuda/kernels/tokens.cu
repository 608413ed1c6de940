#include "vectors.h"

// y [rows, cols] = rows ids of table.
template <class T> struct Embed {
  uint64_t size;
  Mat<T> y;
  Mat<const T> table;
  const int *ids;
  uint64_t *fault;
  int64_t rows, cols;
  int vocab;
};

template <class T> DEVICE void embed(const Embed<T> &a) {
  EACH_VEC(a.rows, a.cols) {
    int id = a.ids[r];
    if (id < 0 || id >= a.vocab) {
      report(a.fault, BadToken, r, id);
      continue;
    }
    store(a.y.row(r) + c, n, load(a.table.row(id) + c, n));
  }
}
BOTH(embed, Embed)

// A thread has one column of one slot: it sums the slot's tokens in order, block by block.
template <class T> struct EmbedGrad {
  uint64_t size;
  Mat<float> rows;
  Mat<const T> dx;
  const int *order, *starts;
  uint64_t *fault;
  int64_t slots, cols, tokens, seq;
};

template <class T> DEVICE void embed_grad(const EmbedGrad<T> &a) {
  EACH(a.slots, a.cols) {
    int lo = a.starts[r], hi = a.starts[r + 1];
    if (lo < 0 || hi < lo || hi > a.tokens || (r == 0 && lo != 0)) {
      report(a.fault, BadOrder, r, hi);
      continue;
    }
    float row = a.rows.row(r)[c];
    for (int i = lo; i < hi;) {
      float sum = 0;
      int64_t end = 0;
      for (int before = -1; i < hi; i++) {
        int token = a.order[i];
        if (token <= before || token >= a.tokens || (before < 0 && i > lo && token <= a.order[i - 1])) {
          report(a.fault, BadOrder, r, token);
          return;
        }
        if (before < 0) end = block_end(token, a.seq);
        if (token >= end) break;
        sum += get(a.dx.row(token) + c);
        before = token;
      }
      row += sum;
    }
    a.rows.row(r)[c] = row;
  }
}
BOTH(embed_grad, EmbedGrad)

// The head works on chunks of rows. index lists those rows of a chunk that have a target, or all, and count says how many.
template <class T> struct Head {
  uint64_t size;
  float *logits; // [rows of the chunk, ld]; the gradients overwrite them, in type T
  const int *targets;
  int *index, *count;
  float *nll; // of all rows, 0 without a target
  Mat<T> dx;  // or null
  double *loss;
  uint64_t *fault;
  int64_t ld, first, end, rows, seq, cols;
  int vocab, grad;
  float scale, cap, smooth;
  int all; // rows without a target are listed, too, and get gradients of zero
  const float *weights; // factors on scale, by row; or null
};

// One warp. Rows without a target get a loss of 0.
KERNEL(head_rows, Head<float>) {
  int n = 0;
  for (int64_t lo = a.first; lo < a.end; lo += 32) {
    int64_t row = lo + threadIdx.x;
    int target = row < a.end ? a.targets[row] : -1;
    if (target >= a.vocab) report(a.fault, BadTarget, row, target), target = -1;
    bool listed = row < a.end && (a.all || target >= 0);
    unsigned have = __ballot_sync(~0u, listed);
    if (listed) a.index[n + __popc(have & ((1u << threadIdx.x) - 1))] = (int)row;
    if (row < a.end && target < 0) a.nll[row] = 0;
    n += __popc(have);
  }
  if (threadIdx.x == 0) *a.count = n;
}

template <class T> DEVICE void head_clear(const Head<T> &a) {
  EACH(a.rows, a.cols) if (a.targets[r] < 0 || a.targets[r] >= a.vocab) put(a.dx.row(r) + c, 0);
}
BOTH(head_clear, Head)

enum { HeadThreads = 256, HeadWarps = HeadThreads / 32, HeadRound = HeadThreads * VecLen };

// The first n logits at l, capped; −∞ for the others.
DEVICE void logits_at(float (&v)[VecLen], const float *l, int n, float cap) {
  Vec<float> raw = load(l, n);
  EIGHT(i) v[i] = raw[i];
  if (cap != 0) {
    EIGHT(i) v[i] = capped(v[i], cap);
  }
  if (n < VecLen) {
    EIGHT(i) v[i] = i < n ? v[i] : -INFINITY;
  }
}

// The largest logit of a row, and Σ exp(l − top).
struct Softmax { float top, sum; };

// One pass over the row: each thread keeps a running sum, which shrinks when a larger logit comes. All threads of the
// block get the same result.
DEVICE Softmax softmax_of(const float *l, int vocab, float cap) {
  __shared__ Softmax ofWarps[HeadWarps];
  float top = -3.4028235e38f, sum = 0; // finite, so that a logit of −∞ has the weight 0
  for (int c = threadIdx.x * VecLen; c < vocab; c += HeadRound) {
    float v[VecLen], high = top, some = 0;
    logits_at(v, l + c, vocab - c, cap);
    EIGHT(i) high = fmaxf(high, v[i]);
    EIGHT(i) some += exponential(v[i] - high);
    sum = fmaf(sum, exponential(top - high), some);
    top = high;
  }
  float high = top;
  for (int i = 16; i > 0; i /= 2) high = fmaxf(high, __shfl_xor_sync(~0u, high, i));
  sum = sum_lanes(sum * exponential(top - high));
  if (threadIdx.x % 32 == 0) ofWarps[threadIdx.x / 32] = {high, sum};
  __syncthreads();
  Softmax all = {high, 0};
  for (int w = 0; w < HeadWarps; w++) all.top = fmaxf(all.top, ofWarps[w].top);
  for (int w = 0; w < HeadWarps; w++) all.sum = fmaf(ofWarps[w].sum, exponential(ofWarps[w].top - all.top), all.sum);
  return all;
}

// A block has one row: loss = log Σ exp(l − m) + (m − l[target]), with m the largest logit.
template <class T> DEVICE void cross_entropy(const Head<T> &a) {
  if ((int)blockIdx.x >= *a.count) return;
  float *l = a.logits + blockIdx.x * a.ld;
  int row = a.index[blockIdx.x], target = a.targets[row];
  if (target < 0 || target >= a.vocab) {
    for (int c = threadIdx.x * VecLen; a.grad && c < a.vocab; c += HeadRound) store((T *)l + c, a.vocab - c, Vec<T>{});
    return;
  }
  float own = a.cap != 0 ? capped(l[target], a.cap) : l[target];
  Softmax s = softmax_of(l, a.vocab, a.cap);
  if (threadIdx.x == 0) a.nll[row] = logarithm(s.sum) + (s.top - own);
  if (!a.grad) return;
  float part = 1 / s.sum, even = a.smooth / a.vocab, scale = a.weights ? a.scale * a.weights[row] : a.scale;
  for (int round = 0; round * HeadRound < a.vocab; round++) {
    int c = round * HeadRound + threadIdx.x * VecLen;
    float v[VecLen], g[VecLen];
    logits_at(v, l + c, a.vocab - c, a.cap);
    EIGHT(i) g[i] = exponential(v[i] - s.top) * part - (target - c == i ? 1 - a.smooth : 0) - even;
    if (a.cap != 0) {
      EIGHT(i) g[i] *= cap_slope(v[i], a.cap);
    }
    EIGHT(i) g[i] *= scale;
    // Gradients in BF16 overwrite the logits of round/2, so a barrier in rounds 0, 1, 2, 4, 8, … is enough.
    if (sizeof(T) < sizeof(float) && (round & (round - 1)) == 0) {
      __syncthreads();
    }
    store((T *)l + c, a.vocab - c, g);
  }
}
BOTH(cross_entropy, Head)

// loss += the sum of each block of rows, in order. A thread sums one block at a time.
KERNEL(head_loss, Head<float>) {
  __shared__ double sums[HeadThreads];
  int64_t blocksPerSeq = (a.seq + BlockRows - 1) / BlockRows, blocks = a.rows / a.seq * blocksPerSeq;
  double total = *a.loss;
  for (int64_t b = 0; b < blocks; b += HeadThreads) {
    int64_t mine = b + threadIdx.x;
    double sum = 0;
    if (mine < blocks) {
      int64_t lo = mine / blocksPerSeq * a.seq + mine % blocksPerSeq * BlockRows, hi = block_end(lo, a.seq);
      for (int64_t r = lo; r < hi; r++) sum += (double)a.nll[r];
    }
    sums[threadIdx.x] = sum;
    __syncthreads();
    if (threadIdx.x == 0)
      for (int i = 0; i < HeadThreads && b + i < blocks; i++) total += sums[i];
    __syncthreads();
  }
  if (threadIdx.x == 0) *a.loss = total;
}
