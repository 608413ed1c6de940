#include "numbers.h"

// Routing of rows to the experts of a mixture; see device.Routing. k of the experts compute each row.
template <class T> struct Route {
  uint64_t size;
  Mat<float> p; // [rows, experts]: logits, then their scores
  int *of, *starts, *slots;
  float *shares;
  const float *dShares;
  Mat<T> dLogits;
  uint64_t *fault;
  int64_t rows, experts, k;
  const float *bias; // may be null; this and the rest are a device.Router
  float factor;
  int normed, sigmoid, groups, rowGroups, pairs;
};

// The number by which expert e is chosen.
DEVICE float merit(const Route<float> &a, const float *p, int e) { return a.bias ? p[e] + a.bias[e] : p[e]; }

// A bit for each group among whose experts a row chooses. An array of the groups' merits would need a stack.
DEVICE uint64_t open_groups(const Route<float> &a, const float *p, int size) {
  if (a.groups <= 1) return 1;
  uint64_t open = 0;
  for (int i = 0; i < a.rowGroups; i++) {
    int best = -1;
    float most = 0;
    for (int g = 0; g < a.groups; g++) {
      if (open >> g & 1) continue;
      float first = -INFINITY, second = -INFINITY;
      for (int e = g * size; e < (g + 1) * size; e++) {
        float v = merit(a, p, e);
        second = v > first ? first : v > second ? v : second;
        first = v > first ? v : first;
      }
      if (a.pairs) first += second;
      if (best < 0 || first > most) best = g, most = first;
    }
    open |= (uint64_t)1 << best;
  }
  return open;
}

// A thread has a row: the scores, and the choice of the k best, of equal ones the first. slots keeps the choices.
KERNEL(route_choose, Route<float>) {
  int64_t r = (int64_t)blockIdx.x * blockDim.x + threadIdx.x;
  if (r >= a.rows) return;
  float *p = a.p.row(r), top = p[0], sum = 0;
  if (a.sigmoid) {
    for (int e = 0; e < a.experts; e++) p[e] = 1 / (1 + exponential(-p[e]));
  } else {
    for (int e = 0; e < a.experts; e++) top = p[e] > top || p[e] != p[e] ? p[e] : top;
    for (int e = 0; e < a.experts; e++) sum += p[e] = exponential(p[e] - top);
    for (int e = 0; e < a.experts; e++) p[e] /= sum;
  }
  int *best = a.slots + r * a.k, n = 0, size = a.groups > 1 ? (int)a.experts / a.groups : (int)a.experts;
  uint64_t open = open_groups(a, p, size);
  for (int lo = 0; open; lo += size, open >>= 1) {
    for (int e = lo; e < lo + size && open & 1; e++) {
      int at = n;
      float v = merit(a, p, e);
      while (at > 0 && v > merit(a, p, best[at - 1])) at--;
      if (at == a.k) continue;
      if (n < a.k) n++;
      for (int i = n - 1; i > at; i--) best[i] = best[i - 1];
      best[at] = e;
    }
  }
}

// A warp counts the choices of all experts before expert blockIdx.x: its slots start there.
KERNEL(route_count, Route<float>) {
  int n = 0;
  for (int64_t i = threadIdx.x; i < a.rows * a.k; i += 32) n += a.slots[i] < (int)blockIdx.x;
  for (int i = 16; i > 0; i /= 2) n += __shfl_xor_sync(~0u, n, i);
  if (threadIdx.x == 0) a.starts[blockIdx.x] = n;
}

// A warp gives slots to the choices of expert blockIdx.x. A choice is replaced by the complement of its slot, which is
// negative, so that no other warp takes it for an expert.
KERNEL(route_place, Route<float>) {
  int slot = a.starts[blockIdx.x];
  for (int64_t lo = 0; lo < a.rows * a.k; lo += 32) {
    int64_t i = lo + threadIdx.x;
    bool mine = i < a.rows * a.k && *(volatile int *)&a.slots[i] == (int)blockIdx.x;
    unsigned all = __ballot_sync(~0u, mine);
    if (mine) {
      int own = slot + __popc(all & ((1u << threadIdx.x) - 1));
      a.of[own] = (int)(i / a.k);
      *(volatile int *)&a.slots[i] = ~own;
    }
    slot += __popc(all);
  }
}

// The expert that has a slot.
DEVICE int expert_of(const int *starts, int64_t experts, int slot) {
  int64_t lo = 0, hi = experts;
  while (lo < hi) {
    int64_t middle = (lo + hi) / 2;
    if (starts[middle + 1] > slot) hi = middle;
    else lo = middle + 1;
  }
  return (int)lo;
}

// A thread has a row: the slots in place of their complements, and the shares.
KERNEL(route_share, Route<float>) {
  int64_t r = (int64_t)blockIdx.x * blockDim.x + threadIdx.x;
  if (r >= a.rows) return;
  float sum = 1;
  int *slots = a.slots + r * a.k;
  for (int i = 0; i < a.k; i++) slots[i] = ~slots[i];
  if (a.normed) {
    sum = 0;
    for (int i = 0; i < a.k; i++) sum += a.p.row(r)[expert_of(a.starts, a.experts, slots[i])];
    if (sum < 1e-20f) sum = 1e-20f;
  }
  for (int i = 0; i < a.k; i++) a.shares[slots[i]] = a.p.row(r)[expert_of(a.starts, a.experts, slots[i])] / sum * a.factor;
}

// With mean the sum of share·dShare, the gradient of a chosen expert's logit is share·(dShare − mean/factor), and that of
// another one −p·mean or, if normed, 0. Sigmoids add the factor 1 − p, and have no mean unless they are normed.
template <class T> DEVICE void route_grad(const Route<T> &a) {
  int64_t r = (int64_t)blockIdx.x * blockDim.x + threadIdx.x;
  if (r >= a.rows) return;
  const int *slots = a.slots + r * a.k;
  float mean = 0;
  for (int i = 0; i < a.k; i++) {
    if (slots[i] < 0 || slots[i] >= a.rows * a.k) return report(a.fault, BadSlot, r, slots[i]);
    mean += a.shares[slots[i]] * a.dShares[slots[i]];
  }
  if (a.sigmoid && !a.normed) mean = 0;
  for (int e = 0; e < a.experts; e++) put(a.dLogits.row(r) + e, -((a.normed ? 0 : a.p.row(r)[e]) * mean));
  for (int i = 0; i < a.k; i++) {
    int e = expert_of(a.starts, a.experts, slots[i]);
    if (e >= a.experts) continue;
    float grad = a.shares[slots[i]] * (a.dShares[slots[i]] - mean / a.factor);
    put(a.dLogits.row(r) + e, a.sigmoid ? grad * (1 - a.p.row(r)[e]) : grad);
  }
}
BOTH(route_grad, Route)

// Rows times their shares. A warp has a row.
template <class T> struct Shares {
  uint64_t size;
  Mat<T> y;
  Mat<const T> x, dy; // dy may be null or y
  const float *shares;
  float *dShares;
  int64_t rows, cols;
};

template <class T> DEVICE void scale_rows(const Shares<T> &a) {
  int64_t row = (int64_t)blockIdx.x * (blockDim.x / 32) + threadIdx.x / 32;
  if (row >= a.rows) return;
  const T *x = a.x.row(row), *from = a.dy.p ? a.dy.row(row) : x;
  float dot = 0, share = a.shares[row];
  for (int64_t c = threadIdx.x % 32; c < a.cols; c += 32) {
    if (a.dy.p) dot += get(from + c) * get(x + c);
    put(a.y.row(row) + c, get(from + c) * share);
  }
  if (!a.dy.p) return; // the whole block
  dot = sum_lanes(dot);
  if (threadIdx.x % 32 == 0) a.dShares[row] = dot;
}
BOTH(scale_rows, Shares)

// y = the sum of each row's k slots of x, + add.
template <class T> struct SumSlots {
  uint64_t size;
  Mat<T> y;
  Mat<const T> x, add;
  const int *slots;
  uint64_t *fault;
  int64_t rows, cols, k;
};

template <class T> DEVICE void sum_slots(const SumSlots<T> &a) {
  EACH(a.rows, a.cols) {
    float sum = 0;
    for (int64_t i = r * a.k; i < (r + 1) * a.k; i++) {
      int slot = a.slots[i];
      if (slot < 0 || slot >= a.rows * a.k) {
        report(a.fault, BadSlot, r, slot);
        return;
      }
      sum += get(a.x.row(slot) + c);
    }
    put(a.y.row(r) + c, a.add.p ? sum + get(a.add.row(r) + c) : sum);
  }
}
BOTH(sum_slots, SumSlots)
