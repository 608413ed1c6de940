// Causal attention over packed documents and its gradient; T×T is never stored. A block owns a tile of N rows, a warp
// 16 of them, and the rows that they meet pass by in tiles of M. Tiles begin at each document's first token, so that no
// document's bits depend on its neighbours. Two tiles pass in each turn, and one is copied while the other is multiplied.
// Heads have up to D elements; beyond 256, the grid's z counts parts of the result's columns.
// BF16 is multiplied on tensor cores, F32 element by element.
#pragma once
#include "heads.h"
#include "tiles.h"

struct Place { int begin, length, first; }; // of a tile: its document's rows, its own first row within

// The grid is an upper bound: length is 0 for blocks without a tile.
DEVICE Place place(const Heads &a, int tile, int n) {
  for (int doc = 0; doc < a.docs; doc++) {
    int length = a.cu[doc + 1] - a.cu[doc], tiles = (length + n - 1) / n;
    if (tile < tiles) return {a.cu[doc], length, tile * n};
    tile -= tiles;
  }
  return {0, 0, 0};
}

// Number i of entry j of a warp's 16 rows stands in this row and column of the tile.
DEVICE int row_of(int i) { return threadIdx.x / 32 * 16 + threadIdx.x % 32 / 4 + i / 2 * 8; }
DEVICE int col_of(int j, int i) { return 8 * j + threadIdx.x % 4 * 2 + i % 2; }
#define EACH_SCORE(M) UNROLL for (int j = 0; j < M / 8; j++) UNROLL for (int i = 0; i < 4; i++)

// A query sees the keys whose distance from it is in [0, reach).
DEVICE int reach_of(const Heads &a) { return a.window ? a.window : 0x7fffffff; }

// A row of a warp's numbers lies in four neighbouring lanes.
DEVICE float most4(float v) {
  v = fmaxf(v, __shfl_xor_sync(~0u, v, 1));
  return fmaxf(v, __shfl_xor_sync(~0u, v, 2));
}
DEVICE float sum4(float v) {
  v += __shfl_xor_sync(~0u, v, 1);
  return v + __shfl_xor_sync(~0u, v, 2);
}

DEVICE void put2(float *p, float x, float y) { p[0] = x, p[1] = y; }
DEVICE void put2(bf16 *p, float x, float y) { *(uint32_t *)p = pair(x, y); }

template <class T, int D, int N, int M> struct Attend {
  typedef Tile<T, N, D> Own;
  typedef Tile<T, M, D> Passing;
  typedef float Scores[M / 8][4];
  enum { Threads = 2 * N, Part = D < 128 ? D : 128, Span = D < 256 ? D : 256 }; // columns that a block has of dk and dv, and of o and dq
  enum { Count = Wide<T>::Count, Across = D / Count < Threads ? D / Count : Threads, Down = Threads / Across }; // how threads share the copying of a tile
  typedef float Half[Part / 8][4];
  typedef float Whole[Span / 8][4];

  // Begins to copy the rows of a head from first on, with zeros outside of the document and the head. Rows that do not
  // lie on multiples of 16 bytes are copied at once.
  template <int R> static METHOD void fetch(Tile<T, R, D> &to, const Mat<const T> &m, const Heads &a, const Place &p, int head, int first) {
    ROLLED for (int left = 0; left < D; left += Across * Count) { // once, unless a row has more vectors than a block has threads
      int r = threadIdx.x / Across, c = left + threadIdx.x % Across * Count, rows = c < a.dim ? p.length - first - r : 0;
      const T *from = m.row(p.begin + first + r) + (head * a.dim + c);
      if (aligned(m.p) && ((int)m.ld | a.dim) % Count == 0) {
        UNROLL for (int i = 0; i < R; i += Down, from += Down * m.ld) copy_async(&to.at[r + i][c], from, i < rows);
      } else {
        ROLLED for (int i = 0; i < R; i += Down, from += Down * m.ld)
          ROLLED for (int j = 0; j < Count; j++) to.at[r + i][c + j] = i < rows && c + j < a.dim ? from[j] : 0;
      }
    }
    copies_commit();
  }

  // Waits for a tile, and for all threads to be done with what they did before. With watch, the result says whether the
  // tile has a NaN or an infinity that tensor cores would spread.
  static METHOD bool arrive(const Passing &t, bool watch) {
    copies_wait<0>();
    uint32_t carries = 0; // out of exponents that are all ones
    if (sizeof(T) == sizeof(bf16) && watch) {
      UNROLL for (int i = 0; i < M; i += Down) {
        Vec<bf16> v = *(const Vec<bf16> *)&t.at[threadIdx.x / Across + i][threadIdx.x % Across * Count];
        UNROLL for (int j = 0; j < 4; j++) carries |= (v.w[j] & 0x7f807f80) + 0x00800080;
      }
    }
    return __syncthreads_or(carries & 0x80008000);
  }

  // s = a · bᵀ
  static METHOD void dots(Scores &s, const Tile<bf16, N, D> &a, const Tile<bf16, M, D> &b, int dim) {
    int lane = threadIdx.x % 32, warp = threadIdx.x / 32;
    EACH_SCORE(M) s[j][i] = 0;
    UNROLL for (int d = 0; d < D / 16; d++) {
      if (SkipPadding && 16 * d >= dim) continue;
      uint32_t left[4];
      ldmatrix(left, &a.at[16 * warp + lane % 16][lane / 16 * 8] + 16 * d);
      UNROLL for (int j = 0; j < M / 16; j++) {
        uint32_t r[4];
        ldmatrix(r, &b.at[16 * j + lane / 16 * 8 + lane % 8][lane / 8 % 2 * 8] + 16 * d);
        uint32_t x[2] = {r[0], r[1]}, y[2] = {r[2], r[3]};
        mma(s[2 * j], left, x);
        mma(s[2 * j + 1], left, y);
      }
    }
  }
  static METHOD void dots(Scores &s, const Tile<float, N, D> &a, const Tile<float, M, D> &b, int dim) {
    EACH_SCORE(M) s[j][i] = 0;
    const float *rows[2] = {a.at[row_of(0)], a.at[row_of(2)]}, *cols = b.at[col_of(0, 0)];
    ROLLED for (int d = 0; d < dim; d++)
      EACH_SCORE(M) s[j][i] += rows[i / 2][d] * cols[(8 * j + i % 2) * (D + Count) + d];
  }

  // Numbers become with unless the distance of their query from their key is in [0, reach). In the thread's row h, it is
  // distance[h] in column 0 of the tile and changes by Step from column to column. Only tiles at an edge need this.
  template <int Step> static METHOD void mask(Scores &s, const int (&distance)[2], const int (&reach)[2], float with) {
    int own[2] = {distance[0] + Step * col_of(0, 0), distance[1] + Step * col_of(0, 0)};
    EACH_SCORE(M) s[j][i] = (unsigned)(own[i / 2] + Step * (8 * j + i % 2)) < (unsigned)reach[i / 2] ? s[j][i] : with;
  }

  // Dot products become scores.
  static METHOD void score(Scores &s, const Heads &a) {
    EACH_SCORE(M) s[j][i] *= a.scale;
    if (a.cap != 0) {
      EACH_SCORE(M) s[j][i] = capped(s[j][i], a.cap);
    }
  }

  // Slopes at the scores s become slopes at the scaled dot products.
  static METHOD void uncap(Scores &ds, const Scores &s, const Heads &a) {
    if (a.cap != 0) {
      EACH_SCORE(M) ds[j][i] *= cap_slope(s[j][i], a.cap);
    }
  }

  // o += p · b for the columns from first on, p rounded to type T. A row with p = 0 is left out, whatever b has there.
  template <int C> static METHOD void add_seen(float (&o)[C][4], const Scores &p, const Passing &b, int first, int dim) {
    ROLLED for (int k = 0; k < M; k++) {
      float w[2] = {}; // of column k, in the lane that has it
      EACH_SCORE(M) w[i / 2] = (k & ~6) == 8 * j + i % 2 ? p[j][i] : w[i / 2];
      unsigned long long both = __shfl_xor_sync(~0u, bits(w[0]) | (unsigned long long)bits(w[1]) << 32, (threadIdx.x ^ k / 2) % 4);
      w[0] = Stored<T>::of(from_bits((uint32_t)both)), w[1] = Stored<T>::of(from_bits((uint32_t)(both >> 32)));
      const T *x = &b.at[k][first + col_of(0, 0)];
      UNROLL for (int d = 0; d < C; d++) {
        if (SkipPadding && first + 8 * d >= dim) continue;
        UNROLL for (int i = 0; i < 4; i++) {
          float more = o[d][i] + w[i / 2] * get(x + 8 * d + i % 2);
          o[d][i] = w[i / 2] != 0 ? more : o[d][i];
        }
      }
    }
  }

  // The same by tensor cores, which multiply a NaN by zero too. So where rows of b that are not seen may have one,
  // strange is true.
  template <int C> static METHOD void add(float (&o)[C][4], const Scores &p, const Tile<bf16, M, D> &b, int first, int dim, bool strange) {
    if (strange) return add_seen(o, p, b, first, dim);
    int lane = threadIdx.x % 32;
    UNROLL for (int j = 0; j < M / 16; j++) {
      const float *x = p[2 * j], *y = p[2 * j + 1];
      uint32_t a[4] = {pair(x[0], x[1]), pair(x[2], x[3]), pair(y[0], y[1]), pair(y[2], y[3])};
      UNROLL for (int d = 0; d < C / 2; d++) {
        if (SkipPadding && first + 16 * d >= dim) continue;
        uint32_t r[4];
        ldmatrix_transposed(r, &b.at[16 * j + lane % 16][first + lane / 16 * 8] + 16 * d);
        uint32_t u[2] = {r[0], r[1]}, v[2] = {r[2], r[3]};
        mma(o[2 * d], a, u);
        mma(o[2 * d + 1], a, v);
      }
    }
  }
  template <int C> static METHOD void add(float (&o)[C][4], const Scores &p, const Tile<float, M, D> &b, int first, int dim, bool) {
    add_seen(o, p, b, first, dim);
  }

  // Where a document has rows, they become s · factor. Each warp turns its numbers into whole vectors in its rows of via.
  template <int C>
  static METHOD void write(const Mat<T> &to, const float (&s)[C][4], const float (&factor)[2], Own &via, const Heads &a, const Place &p, int head, int first) {
    UNROLL for (int d = 0; d < C; d++)
      UNROLL for (int h = 0; h < 2; h++) put2(&via.at[row_of(2 * h)][col_of(d, 0)], s[d][2 * h] * factor[h], s[d][2 * h + 1] * factor[h]);
    __syncwarp();
    int c = threadIdx.x % C * VecLen, top = threadIdx.x / 32 * 16, end = min(top + 16, p.length - p.first);
    ROLLED for (int r = top + threadIdx.x % 32 / C; r < end; r += 32 / C)
      store(to.row(p.begin + p.first + r) + (head * a.dim + first + c), a.dim - first - c, *(const Vec<T> *)&via.at[r][c]);
  }
};

// The keys [first, end) that a tile of N queries meets, in tiles of M.
template <int N, int M> struct Keys {
  int first, end, queries, reach;
  METHOD Keys(const Heads &a, const Place &p)
      : first(max(0, p.first - reach_of(a) + 1) / M * M), end(min(p.first + N, p.length)), queries(p.first), reach(reach_of(a)) {}
  METHOD bool diagonal(int key) const { return key >= queries; }
  METHOD bool edge(int key) const { return diagonal(key) || queries + N - 1 - key >= reach; }
};

template <class T> struct Attention {
  uint64_t size;
  Mat<T> o;
  Mat<float> lse; // [heads, rows], or null
  Mat<const T> q, k, v;
  Heads shape;
};

template <int D, int N, int M, class T> DEVICE void attention(const Attention<T> &all) {
  typedef Attend<T, D, N, M> A;
  DYNAMIC(memory);
  typename A::Own &q = *(typename A::Own *)memory;
  typename A::Passing *passing = (typename A::Passing *)(&q + 1), &k = passing[0], &v = passing[1];
  const Heads &a = all.shape;
  Place p = place(a, blockIdx.x, N);
  if (p.length == 0) return;
  int head = blockIdx.y, kvHead = head * a.kvHeads / a.heads, first = D > A::Span ? blockIdx.z * A::Span : 0;
  Keys<N, M> keys(a, p);
  A::fetch(q, all.q, a, p, head, p.first);
  A::fetch(k, all.k, a, p, kvHead, keys.first);
  typename A::Whole o = {};
  float top[2] = {NO_SCORE, NO_SCORE}, sum[2] = {0, 0};
  ROLLED for (int key = keys.first; key < keys.end; key += M) {
    A::arrive(k, false);
    A::fetch(v, all.v, a, p, kvHead, key);
    typename A::Scores s;
    A::dots(s, q, k, a.dim);
    bool strange = A::arrive(v, keys.diagonal(key));
    if (key + M < keys.end) A::fetch(k, all.k, a, p, kvHead, key + M);
    A::score(s, a);
    if (keys.edge(key)) A::template mask<-1>(s, {p.first + row_of(0) - key, p.first + row_of(2) - key}, {keys.reach, keys.reach}, -INFINITY);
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
    int row = p.first + row_of(2 * h);
    if (all.lse.p && first == 0 && row < p.length && threadIdx.x % 4 == 0) all.lse.row(head)[p.begin + row] = top[h] + logarithm(whole);
  }
  A::write(all.o, o, part, q, a, p, head, first);
}

template <class T> struct AttentionGrad {
  uint64_t size;
  Mat<T> dq, dk, dv;
  Mat<const T> dout, q, k, v, o;
  Mat<const float> lse;
  float *delta; // [heads, rows]: sums of do·o
  Heads shape;
};

// Eight lanes have a row of one head.
template <class T> DEVICE void attention_delta(const AttentionGrad<T> &all) {
  int64_t row = ((int64_t)blockIdx.x * blockDim.x + threadIdx.x) / 8;
  int head = blockIdx.y, dim = all.shape.dim;
  bool inside = row < all.shape.rows;
  float sum = 0;
  for (int c = threadIdx.x % 8 * VecLen; inside && c < dim; c += 8 * VecLen) {
    Vec<T> dout = load(all.dout.row(row) + head * dim + c, dim - c), o = load(all.o.row(row) + head * dim + c, dim - c);
    EIGHT(i) sum = fmaf(dout[i], o[i], sum);
  }
  sum = sum4(sum + __shfl_xor_sync(~0u, sum, 4));
  if (inside && threadIdx.x % 8 == 0) all.delta[head * all.shape.rows + row] = sum;
}

// A tile of queries of one head: dq = scale · dS · K, dS = P ∘ (dO·Vᵀ − delta). A query that sees only one key gives
// it the weight 1, whatever the score is, so there dS is 0, unless there are sinks.
template <int D, int N, int M, class T> DEVICE void attention_dq(const AttentionGrad<T> &all) {
  typedef Attend<T, D, N, M> A;
  DYNAMIC(memory);
  typename A::Own *own = (typename A::Own *)memory, &q = own[0], &dout = own[1];
  typename A::Passing *passing = (typename A::Passing *)(own + 2), &k = passing[0], &v = passing[1];
  const Heads &a = all.shape;
  Place p = place(a, blockIdx.x, N);
  if (p.length == 0) return;
  int head = blockIdx.y, kvHead = head * a.kvHeads / a.heads, first = D > A::Span ? blockIdx.z * A::Span : 0;
  Keys<N, M> keys(a, p);
  A::fetch(q, all.q, a, p, head, p.first);
  A::fetch(dout, all.dout, a, p, head, p.first);
  A::fetch(v, all.v, a, p, kvHead, keys.first);
  float lse[2] = {}, delta[2] = {};
  UNROLL for (int h = 0; h < 2; h++) {
    int row = p.first + row_of(2 * h);
    if (row < p.length) lse[h] = all.lse.row(head)[p.begin + row], delta[h] = all.delta[head * a.rows + p.begin + row];
  }
  typename A::Whole dq = {};
  ROLLED for (int key = keys.first; key < keys.end; key += M) {
    A::arrive(v, false);
    A::fetch(k, all.k, a, p, kvHead, key);
    typename A::Scores s, ds;
    A::dots(ds, dout, v, a.dim);
    bool strange = A::arrive(k, keys.diagonal(key));
    if (key + M < keys.end) A::fetch(v, all.v, a, p, kvHead, key + M);
    A::dots(s, q, k, a.dim);
    A::score(s, a);
    EACH_SCORE(M) ds[j][i] = weight_of(s[j][i] - lse[i / 2]) * (ds[j][i] - delta[i / 2]);
    A::uncap(ds, s, a);
    if (keys.edge(key)) {
      int query = p.first + row_of(0), reach = a.window == 1 && !a.sinks ? 0 : keys.reach;
      A::template mask<-1>(ds, {query - key, query + 8 - key}, {query == 0 && !a.sinks ? 0 : reach, reach}, 0);
    }
    A::add(dq, ds, k, first, a.dim, strange);
  }
  A::write(all.dq, dq, {a.scale, a.scale}, dout, a, p, head, first);
}

// What the gradient needs of a query besides its row of dO, in whose padding it stands.
struct alignas(8) QueryStats { float lse, delta; };

// A tile of keys of one key head: over all queries that see it, of all heads that read it, in order. The grid's z
// counts parts of the head's columns.
template <int D, int N, int M, class T> DEVICE void attention_dkv(const AttentionGrad<T> &all) {
  typedef Attend<T, D, N, M> A;
  DYNAMIC(memory);
  typename A::Own *own = (typename A::Own *)memory, &k = own[0], &v = own[1];
  typename A::Passing *passing = (typename A::Passing *)(own + 2), &q = passing[0], &dout = passing[1];
  const Heads &a = all.shape;
  Place p = place(a, blockIdx.x, N);
  if (p.length == 0) return;
  int kvHead = blockIdx.y, group = a.heads / a.kvHeads, first = D > A::Part ? blockIdx.z * A::Part : 0;
  int head = kvHead * group, query = p.first, end = p.first + min(p.length - p.first, N - 1 + min(reach_of(a), p.length));
  A::fetch(k, all.k, a, p, kvHead, p.first);
  A::fetch(v, all.v, a, p, kvHead, p.first);
  A::fetch(q, all.q, a, p, head, query);
  typename A::Half dk = {}, dv = {};
  ROLLED for (bool more = true; more;) {
    bool diagonal = query < p.first + N, strangeQ = A::arrive(q, diagonal);
    A::fetch(dout, all.dout, a, p, head, query);
    QueryStats mine = {};
    if (int row = query + threadIdx.x; threadIdx.x < M && row < p.length)
      mine = {all.lse.row(head)[p.begin + row], all.delta[head * a.rows + p.begin + row]};
    typename A::Scores s, ds;
    A::dots(s, k, q, a.dim);
    A::score(s, a);
    if (threadIdx.x < M) *(QueryStats *)&dout.at[threadIdx.x][D] = mine;
    bool strangeOut = A::arrive(dout, diagonal);
    A::dots(ds, v, dout, a.dim);
    EACH_SCORE(M) ds[j][i] -= ((const QueryStats *)&dout.at[col_of(j, i)][D])->delta;
    A::uncap(ds, s, a);
    EACH_SCORE(M) ds[j][i] *= s[j][i] = weight_of(s[j][i] - ((const QueryStats *)&dout.at[col_of(j, i)][D])->lse);
    if (diagonal || query + M > p.length || query + M - 1 - p.first >= reach_of(a)) {
      int key = p.first + row_of(0), lone = key == 0 && !a.sinks; // query 0 sees only this key, so its dS is 0, as in a window of 1
      int reach[2] = {max(0, min(reach_of(a), p.length - key)), max(0, min(reach_of(a), p.length - key - 8))};
      A::template mask<1>(s, {query - key, query - key - 8}, reach, 0);
      bool single = a.window == 1 && !a.sinks;
      A::template mask<1>(ds, {query - key - lone, query - key - 8}, {single ? 0 : reach[0] - lone, single ? 0 : reach[1]}, 0);
    }
    A::add(dk, ds, q, first, a.dim, strangeQ);
    __syncthreads();
    if ((query += M) >= end) query = p.first, more = ++head < (kvHead + 1) * group;
    if (more) A::fetch(q, all.q, a, p, head, query);
    A::add(dv, s, dout, first, a.dim, strangeOut);
  }
  A::write(all.dv, dv, {1, 1}, v, a, p, kvHead, first);
  A::write(all.dk, dk, {a.scale, a.scale}, k, a, p, kvHead, first);
}

#define ATTENTION(name, T, D, N, M) \
  KERNEL(attention_##name, Attention<T>) { attention<D, N, M>(a); } \
  KERNEL(attention_dq_##name, AttentionGrad<T>) { attention_dq<D, N, M>(a); } \
  KERNEL(attention_dkv_##name, AttentionGrad<T>) { attention_dkv<D, N, M>(a); }
