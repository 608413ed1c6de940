// Attention of one row over the pages of a cache, with the bits that attention.c and attention_amx.c give that row: the
// same sums in the same order, key tile by key tile. There the lanes of a vector are queries. Here they are keys, and the
// rows of scores T [heads, 64] are the query heads that read one key head.
#ifndef SKEIN_ROW_H
#define SKEIN_ROW_H

#include "table.h"
#include "window.h"

enum { ROW_HEADS = 16 };  // kernel.RowHeadsMax

// row has the arrays in scratch memory. Those by head have room for 32, which a product on AMX takes.
struct row {
  float *largest, *total, *decay;
  float *t, *weights, *q, *o;
  float *keys, *values;  // packed
};

INLINE AVX512 struct row row_in(float *scratch, i64 width) {
  struct row r;
  r.largest = scratch;
  r.total = r.largest + ROW_HEADS;
  r.decay = r.total + ROW_HEADS;
  r.t = r.decay + ROW_HEADS;
  r.weights = r.t + 32 * TILE;
  r.q = r.weights + 16 * TILE;
  r.o = r.q + 32 * width + GAP;
  r.keys = r.o + 32 * width + GAP;
  r.values = r.keys + TILE * (width + 16) + GAP;
  return r;
}

INLINE AVX512 void clear(float *p, i64 n) {
  for (i64 i = 0; i < n; i += 16) _mm512_store_ps(p + i, zero());
}

INLINE AVX512 void row_begin(const struct row *r, i64 heads, i64 width) {
  _mm512_store_ps(r->largest, set1(-__builtin_inff()));
  _mm512_store_ps(r->total, zero());
  clear(r->o, heads * width);
}

// head_softmax is online_softmax for the scores [lo, n) of one head, without their sum. The others become zero.
INLINE AVX512 void head_softmax(const struct attention_args *a, const struct row *r, i64 h, i64 lo, i64 n) {
  const vec by = set1(a->scale * LOG2E);
  float *t = r->t + h * TILE;
  vec most = set1(r->largest[h]);
  for (i64 k = lo & ~15; k < n; k += 16) {
    const __mmask16 seen = first(n - k) & ~first(lo - k);
    vec x = _mm512_load_ps(t + k);
    if (a->cap != 0) x = _mm512_mul_ps(vtanh(_mm512_mul_ps(x, set1(a->scale / a->cap))), set1(a->cap / a->scale));
    if (seen != 0xffff) x = _mm512_mask_mov_ps(set1(-__builtin_inff()), seen, x);
    _mm512_store_ps(t + k, x);
    most = _mm512_max_ps(most, x);
  }
  const float largest = _mm512_reduce_max_ps(most), shift = largest != -__builtin_inff() ? largest : 0;
  clear(t, lo & ~15);
  i64 k = lo & ~15;
  for (; k < n; k += 16) _mm512_store_ps(t + k, vexp2(_mm512_mul_ps(_mm512_sub_ps(_mm512_load_ps(t + k), set1(shift)), by)));
  clear(t + k, TILE - k);
  r->decay[h] = _mm512_cvtss_f32(vexp2(_mm512_mul_ps(set1(r->largest[h] - shift), by)));
  r->largest[h] = largest;
}

// row_softmax turns the scores of keys [lo, n) into weights, and scales the earlier sums down.
HELPER AVX512 void row_softmax(const struct attention_args *a, const struct row *r, i64 heads, i64 width, i64 lo, i64 n) {
  for (i64 h = 0; h < heads; h++) {
    head_softmax(a, r, h, lo, n);
    const vec decay = set1(r->decay[h]);
    for (float *o = r->o + h * width; o < r->o + (h + 1) * width; o += 16) _mm512_store_ps(o, _mm512_mul_ps(_mm512_load_ps(o), decay));
  }
  // A head's weights are added one after the other, so four heads take turns.
  for (i64 h = 0; h < heads; h += 4) {
#define FOUR(X) X(0) X(1) X(2) X(3)
#define DECLARE(i)                                                     \
  const float *t##i = r->t + (h + i < heads ? h + i : h) * TILE;       \
  float added##i = 0;
    FOUR(DECLARE)
#define ADD(i) added##i += t##i[k];
    for (i64 k = lo; k < n; k++) { FOUR(ADD) }
#define PUT(i) \
  if (h + i < heads) r->total[h + i] = __builtin_fmaf(r->total[h + i], r->decay[h + i], added##i);
    FOUR(PUT)
#undef DECLARE
#undef ADD
#undef PUT
  }
}

HELPER AVX512 void row_finish(const struct attention_args *a, const struct row *r, i64 query, i64 head, i64 heads, i64 width, int bf16) {
  const i64 d = a->head_dim;
  _mm512_store_ps(r->decay, fma(_mm512_load_ps(r->largest), set1(a->scale), vlog(_mm512_load_ps(r->total))));
  for (i64 h = 0; h < heads; h++) {
    ((float *)a->lse)[(head + h) * a->ld_lse + query] = r->decay[h];
    const vec inv = set1(1.0f / r->total[h]);
    for (i64 j = 0; j < d; j += 16)
      put(a->o, query * a->ld_o + (head + h) * d + j, first(d - j), _mm512_mul_ps(_mm512_load_ps(r->o + h * width + j), inv), bf16);
  }
}

// prefetch asks for n bytes.
INLINE AVX512 void prefetch(const char *p, i64 n) {
  for (i64 i = 0; i < n; i += 64) _mm_prefetch(p + i, _MM_HINT_T1);
}

#endif
