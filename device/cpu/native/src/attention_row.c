// Attention of one row over a cache, with the bits of attention.c (see row.h).
#include "row.h"

// AttentionRow is kernel.Attention for one row of up to 16 query heads that read one key head, and the keys [from, to) in
// pages. Only the first call may begin within a page, and only the last one may end there.
struct attention_row {
  const void *args;   // kernel.Attention
  float *scratch;     // kept from the call that begins to the one that ends
  const void *pages;  // kernel.Attention.Pages
  int64_t query;
  int64_t head;
  int64_t heads;
  int64_t from;
  int64_t to;
  int64_t begin;  // 1: first call of the row
  int64_t end;    // 1: last call
  int64_t bf16;
};

// key_panel is tile_panel for the blocks of 16 keys that [lo, n) touches. BF16 is transposed in pairs. It asks for the
// values of those keys meanwhile, which follow the keys of a page.
HELPER AVX512 void key_panel(float *dst, const char *src, i64 lo, i64 n, i64 d, int bf16) {
  const i64 row = d * (bf16 ? 2 : 4);
  for (i64 r = lo & ~15; r < n; r += 16) {
    prefetch(src + (TILE + r) * row, 16 * row);
    for (i64 j = 0; j < d; j += bf16 ? 32 : 16) {
      const uint32_t words = d - j >= 32 ? 0xffffffff : (1u << (d - j)) - 1;
      vec x[16];
#pragma GCC unroll 16
      for (int i = 0; i < 16; i++) {
        const char *key = src + (r + i < n ? r + i : r) * row;  // rows from n on may hold anything
        x[i] = bf16 ? _mm512_castsi512_ps(_mm512_maskz_loadu_epi16(words, key + 2 * j)) : load(key, j, first(d - j), 0);
      }
      transpose(x);
#pragma GCC unroll 16
      for (int i = 0; i < 16; i++) {
        if (PAIR == 2 || !bf16) {
          _mm512_store_ps(dst + (j / PAIR + i) * TILE + r, x[i]);
          continue;
        }
        const __m512i pair = _mm512_castps_si512(x[i]);
        _mm512_store_si512(dst + (j + 2 * i) * TILE + r, _mm512_slli_epi32(pair, 16));
        _mm512_store_si512(dst + (j + 2 * i + 1) * TILE + r, _mm512_and_si512(pair, _mm512_set1_epi32((int)0xffff0000)));
      }
    }
  }
}

// product_args describe C [heads, columns] += A [heads, terms]·B [terms, columns]; with pairs a term is a pair.
struct product_args {
  float *c;
  const float *a, *b;
  i64 ldc, lda, ldb, terms;
};

#define CELLS_OF(X, h) X(h, 0) X(h, 1) X(h, 2) X(h, 3)
#define CELLS(X) CELLS_OF(X, 0) CELLS_OF(X, 1) CELLS_OF(X, 2) CELLS_OF(X, 3)

// product_block computes up to 4 heads by 4 vectors from column j on.
INLINE AVX512 void product_block(const struct product_args *p, i64 j, int heads, int vectors) {
#define GET(h, w) vec x##h##w = h < heads && w < vectors ? _mm512_load_ps(p->c + h * p->ldc + j + 16 * w) : zero();
  CELLS(GET)
  const float *a = p->a, *b = p->b + j;
  for (i64 k = 0; k < p->terms; k++, a++, b += p->ldb) {
#define STEP(h, w) \
  if (h < heads && w < vectors) x##h##w = product(set1(a[h * p->lda]), _mm512_load_ps(b + 16 * w), x##h##w);
    CELLS(STEP)
  }
#define PUT(h, w) \
  if (h < heads && w < vectors) _mm512_store_ps(p->c + h * p->ldc + j + 16 * w, x##h##w);
  CELLS(PUT)
#undef GET
#undef STEP
#undef PUT
}

INLINE AVX512 void product_heads(const struct product_args *p, i64 j, i64 end, int heads) {
#ifdef SKEIN_AVX2
  const int vectors = heads == 1 ? 4 : heads == 2 ? 2 : 1;
#else
  const int vectors = 4;
#endif
  for (; vectors > 1 && j + 16 * vectors <= end; j += 16 * vectors) product_block(p, j, heads, vectors);
  for (; j < end; j += 16) product_block(p, j, heads, 1);
}

// row_product computes the columns [from, to), multiples of 16. Each sum is one chain over ascending terms.
HELPER AVX512 void row_product(const struct product_args *all, i64 heads, i64 from, i64 to) {
  for (struct product_args p = *all; heads > 0; heads -= 4, p.c += 4 * p.ldc, p.a += 4 * p.lda) {
    if (heads == 1)
      product_heads(&p, from, to, 1);
    else if (heads == 2)
      product_heads(&p, from, to, 2);
    else if (heads == 3)
      product_heads(&p, from, to, 3);
    else
      product_heads(&p, from, to, 4);
  }
}

// row_weights returns the weights as a product reads them: in pairs of BF16, or as they are.
INLINE AVX512 const float *row_weights(const struct row *r, i64 heads) {
#ifdef SKEIN_PAIRS
  for (i64 i = 0; i < heads * TILE; i += 32)
    _mm512_store_ps(r->weights + i / 2, (vec)_mm512_cvtne2ps_pbh(_mm512_load_ps(r->t + i + 16), _mm512_load_ps(r->t + i)));
  return r->weights;
#else
  return (void)heads, r->t;
#endif
}

KERNEL(PAIRED, attention_row) {
  const int bf16 = (int)p->bf16;
  const struct attention_args *a = p->args;
  const char *const *pages = p->pages;
  const i64 d = a->head_dim, dp = (d + 15) & ~15, half = TILE * d * (bf16 ? 2 : 4), offset = p->head * a->kv_heads / a->heads * 2 * half;
  const struct row r = row_in(p->scratch, dp);
  if (p->begin) {
    row_begin(&r, p->heads, dp);
    for (i64 h = 0; h < p->heads; h++)
      for (i64 j = 0; j < dp; j += 16 * PAIR) {
        const i64 i = p->query * a->ld_q + (p->head + h) * d + j;
        _mm512_store_ps(r.q + h * dp + j / PAIR, bf16 ? part(a->q, i, elements(d - j), 1) : part(a->q, i, elements(d - j), 0));
      }
  }
  for (i64 k = p->from & -TILE; k < p->to; k += TILE) {
    const i64 lo = k < p->from ? p->from - k : 0, n = p->to - k < TILE ? p->to - k : TILE, even = lo & -PAIR;
    const char *keys = pages[k / TILE] + offset;
    key_panel(r.keys, keys, lo, n, d, bf16);
    clear(r.t, p->heads * TILE);
    row_product(&(struct product_args){r.t, r.q, r.keys, TILE, dp, TILE, dp / PAIR}, p->heads, lo & ~15, (n + 15) & ~15);
    if (k + TILE < p->to) prefetch(pages[k / TILE + 1] + offset, half);
    row_softmax(a, &r, p->heads, dp, lo, n);
    tile_rows(r.values, dp, at(keys + half, even * d, bf16), d, n - even, d, bf16);
    const float *weights = row_weights(&r, p->heads) + even / PAIR;
    row_product(&(struct product_args){r.o, weights, r.values, dp, TILE / PAIR, PAIR * dp, (n - even + PAIR - 1) / PAIR}, p->heads, 0, dp);
  }
  if (p->end) row_finish(a, &r, p->query, p->head, p->heads, dp, bf16);
}
