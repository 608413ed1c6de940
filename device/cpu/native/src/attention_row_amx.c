// Attention of one row over a cache, with the bits of attention_amx.c (see row.h). A and B of its products have changed
// places, which changes no sum.
#include "row.h"
#include "matrix.h"

// AttentionRowAMX is [AttentionRow] for BF16.
struct attention_row_amx {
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
};

KERNEL(AMX, attention_row_amx) {
  const struct attention_args *a = p->args;
  const char *const *pages = p->pages;
  const i64 d = a->head_dim, width = up32(d), half = TILE * d * 2, offset = p->head * a->kv_heads / a->heads * 2 * half;
  const struct row r = row_in(p->scratch, width);
  uint16_t *weights = (uint16_t *)r.weights;
  configure_tiles();
  if (p->begin) {
    row_begin(&r, 32, width);
    clear(r.weights, 16 * TILE);
    rows_of(r.q, at(a->q, p->query * a->ld_q + p->head * d, 1), d, p->heads, d);
  }
  for (i64 k = p->from & -TILE; k < p->to; k += TILE) {
    const i64 lo = k < p->from ? p->from - k : 0, n = p->to - k < TILE ? p->to - k : TILE;
    const char *keys = pages[k / TILE] + offset, *values = keys + half;
    pack_panel(r.keys, keys, d, n, d);
    multiply(r.t, 4 * TILE, r.q, 2 * width, r.keys, 4 * TILE, 32, TILE, width, 1, ALL);
    const int sound = pack_twins(r.values, width, values, d, n, d);
    if (k + TILE < p->to) prefetch(pages[k / TILE + 1] + offset, half);
    row_softmax(a, &r, p->heads, width, lo, n);
    for (i64 i = 0; i < p->heads * TILE; i += 32)
      _mm512_store_si512(weights + i, (__m512i)_mm512_cvtne2ps_pbh(_mm512_load_ps(r.t + i + 16), _mm512_load_ps(r.t + i)));
    multiply(r.o, 4 * width, weights, 2 * TILE, r.values, 4 * width, 32, width, TILE, 0, ALL);
    for (i64 h = 0; !sound && h < p->heads; h++)
      amend_rows(r.o + h * width, width, 1, weights + h * TILE, values, d, n, d, (struct bounds){lo, n});
  }
  if (p->end) row_finish(a, &r, p->query, p->head, p->heads, width, 1);
  _tile_release();
}
