#include "attention.h"

// Attention over the pages of KV caches, with the bits of attention.h: a row meets the same tiles of keys in the same order,
// and no row of a product depends on another. In a prefill, a block owns a tile of queries of one head. In decoding, it owns
// one query, and the rows of its tile are the heads that read one key head.
enum { PageRows = 64 };

struct Piece { // rows of one sequence that lie in one page
  int row, rows; // of q
  int before;    // tokens of the sequence before them
  int pages;     // where the sequence's pages begin in the list
};

template <class T> struct Paged {
  uint64_t size;
  Mat<T> o;
  Mat<float> lse; // [heads, rows]
  Mat<const T> q, k, v;
  const Piece *pieces;
  T *const *pages; // this attention's part of each: [kvHeads][keys, values][PageRows][dim]
  int64_t decode;
  Heads shape;
};

// The keys (0) or values (1) of a key head in the page that has a token.
template <class T> DEVICE T *cached(const Paged<T> &all, const Piece &w, int token, int kvHead, int which) {
  T *page = all.pages[w.pages + token / PageRows];
#ifdef __CUDA_ARCH__
  __builtin_assume(__isGlobal(page)); // else an address that was read from memory is a generic one
#endif
  return page + (2 * kvHead + which) * PageRows * all.shape.dim;
}

// A block copies the new keys and values of one piece and key head to their page.
template <class T> DEVICE void paged_store(const Paged<T> &all) {
  const Piece w = all.pieces[blockIdx.x];
  int dim = all.shape.dim, kvHead = blockIdx.y, first = w.before % PageRows * dim;
  T *keys = cached(all, w, w.before, kvHead, 0) + first, *values = cached(all, w, w.before, kvHead, 1) + first;
  ROLLED for (int i = threadIdx.x; i < w.rows * dim; i += blockDim.x) {
    keys[i] = all.k.row(w.row + i / dim)[kvHead * dim + i % dim];
    values[i] = all.v.row(w.row + i / dim)[kvHead * dim + i % dim];
  }
}
BOTH(paged_store, Paged)

template <int D, int N, int M, class T> DEVICE void paged(const Paged<T> &all) {
  typedef Attend<T, D, N, M> A;
  DYNAMIC(memory);
  typename A::Own &q = *(typename A::Own *)memory;
  typename A::Passing *passing = (typename A::Passing *)(&q + 1), &k = passing[0], &v = passing[1];
  const Heads &a = all.shape;
  const Piece w = all.pieces[blockIdx.x];
  const bool decode = all.decode;
  const int group = a.heads / a.kvHeads, kvHead = decode ? blockIdx.y : blockIdx.y / group;
  const int tile = blockIdx.z / (D / A::Span), first = blockIdx.z % (D / A::Span) * A::Span; // of the heads, and the block's first column
  const int head = decode ? kvHead * group + tile * N : blockIdx.y; // of the tile's first row
  const Place own = {0, decode ? min(N, group - tile * N) : w.rows, 0};
  const Keys<N, M> keys(a, {0, w.before + w.rows, w.before});
  auto fetch = [&](typename A::Passing &to, int key, int which) {
    A::fetch(to, Mat<const T>{cached(all, w, key, kvHead, which), a.dim}, a, {0, keys.end - key + key % PageRows, 0}, 0, key % PageRows);
  };
  A::fetch(q, Mat<const T>{all.q.row(w.row), decode ? a.dim : all.q.ld}, a, own, head, 0);
  fetch(k, keys.first, 0);
  typename A::Whole o = {};
  float top[2] = {NO_SCORE, NO_SCORE}, sum[2] = {0, 0};
  ROLLED for (int key = keys.first; key < keys.end; key += M) {
    const bool edge = decode ? key + M > keys.end || w.before - key >= keys.reach : keys.edge(key);
    A::arrive(k, false);
    fetch(v, key, 1);
    typename A::Scores s;
    A::dots(s, q, k, a.dim);
    bool strange = A::arrive(v, decode ? edge : keys.diagonal(key));
    if (key + M < keys.end) fetch(k, key + M, 0);
    A::score(s, a);
    if (edge) A::template mask<-1>(s, {w.before + (decode ? 0 : row_of(0)) - key, w.before + (decode ? 0 : row_of(2)) - key}, {keys.reach, keys.reach}, -INFINITY);
    float high[2] = {top[0], top[1]};
    EACH_SCORE(M) high[i / 2] = fmaxf(high[i / 2], s[j][i]);
    UNROLL for (int h = 0; h < 2; h++) {
      high[h] = most4(high[h]);
      float shrink = weight_of(top[h] - high[h]);
      top[h] = high[h];
      sum[h] *= shrink;
      UNROLL for (int d = 0; d < A::Span / 8; d++) o[d][2 * h] *= shrink, o[d][2 * h + 1] *= shrink;
    }
    EACH_SCORE(M) sum[i / 2] += s[j][i] = weight_of(s[j][i] - top[i / 2]);
    A::add(o, s, v, first, a.dim, strange);
  }
  float part[2];
  UNROLL for (int h = 0; h < 2; h++) {
    float whole = sum4(sum[h]);
    part[h] = 1 / whole;
    int row = row_of(2 * h);
    if (row < own.length && first == 0 && threadIdx.x % 4 == 0) all.lse.row(head)[w.row + row * (decode ? all.lse.ld : 1)] = top[h] + logarithm(whole);
  }
  A::write(Mat<T>{all.o.row(w.row), decode ? a.dim : all.o.ld}, o, part, q, a, own, head, first);
}

#define PAGED(name, T, D, N, M) \
  KERNEL(paged_##name, Paged<T>) { paged<D, N, M>(a); }

PAGED(bf16_64, bf16, 64, 64, 64)
PAGED(bf16_128, bf16, 128, 64, 64)
PAGED(bf16_256, bf16, 256, 64, 32)
PAGED(bf16_512, bf16, 512, 32, 16)
PAGED(f32_64, float, 64, 32, 32)
PAGED(f32_256, float, 256, 32, 16)
PAGED(f32_512, float, 512, 16, 8)
