// Operations on matrices that fit a core's cache, from which mixers are computed; see kernel.Small.
#include "tile.h"

// small is kernel.Small.
typedef struct {
  void *p;
  int32_t rows, cols, ld, bf16;
} small;

// SmallProduct is kernel.Table.SmallProduct.
struct small_product {
  float *c;
  const float *a;
  const float *b;
  int64_t rows;
  int64_t cols;
  int64_t terms;
  int64_t ld_c;
  int64_t ld_b;
  int64_t by_row;  // distance of two elements of a from row to row of c
  int64_t by_term;
  int64_t add;
};

// A block of sums is 4 rows by 4 vectors, or by 1 with AVX2, whose 16 registers hold half a vector each. One row alone
// has 4 vectors with either.
#ifdef SKEIN_AVX2
enum { BLOCK_VECTORS = 1 };
#else
enum { BLOCK_VECTORS = 4 };
#endif

#define EACH_VECTOR(X, i) X(i, 0) X(i, 1) X(i, 2) X(i, 3)
#define EACH_SUM(X) EACH_VECTOR(X, 0) EACH_VECTOR(X, 1) EACH_VECTOR(X, 2) EACH_VECTOR(X, 3)

// product_block computes rows by vectors sums from (r, col) on; m has the lanes of every vector.
INLINE AVX512 void product_block(const struct small_product *p, i64 r, i64 col, __mmask16 m, int rows, int vectors) {
  const i64 ld_c = p->ld_c, ld_b = p->ld_b, by_row = p->by_row, by_term = p->by_term;
  float *c = p->c + r * ld_c + col;
  const float *a = p->a + r * by_row, *b = p->b + col;
#define DECLARE_SUM(i, j) vec s##i##j = zero();
  EACH_SUM(DECLARE_SUM)
#define GET_SUM(i, j) \
  if (i < rows && j < vectors) s##i##j = load(c, i * ld_c + 16 * j, m, 0);
  if (p->add) { EACH_SUM(GET_SUM) }
  for (i64 k = p->terms; k > 0; k--, a += by_term, b += ld_b) {
#define LOAD_B(i, j) const vec b##j = j < vectors ? load(b, 16 * j, m, 0) : zero();
    EACH_VECTOR(LOAD_B, 0)
#define ADD_TERM(i, j) \
  if (i < rows && j < vectors) s##i##j = fma(set1(a[i * by_row]), b##j, s##i##j);
    EACH_SUM(ADD_TERM)
  }
#define PUT_SUM(i, j) \
  if (i < rows && j < vectors) store(c, i * ld_c + 16 * j, m, s##i##j, 0);
  EACH_SUM(PUT_SUM)
}

KERNEL(BOTH, small_product) {
  const i64 whole = p->rows & ~3;
  i64 col = 0;
  for (; col + 16 * BLOCK_VECTORS <= p->cols; col += 16 * BLOCK_VECTORS)
    for (i64 r = 0; r < whole; r += 4) product_block(p, r, col, 0xffff, 4, BLOCK_VECTORS);
  for (; col < p->cols; col += 16)
    for (i64 r = 0; r < whole; r += 4) product_block(p, r, col, first(p->cols - col), 4, 1);
  for (i64 r = whole; r < p->rows; r++) {
    for (col = 0; col + 64 <= p->cols; col += 64) product_block(p, r, col, 0xffff, 1, 4);
    for (; col < p->cols; col += 16) product_block(p, r, col, first(p->cols - col), 1, 1);
  }
}

INLINE AVX512 void *row_of(small s, i64 r) { return (char *)s.p + r * s.ld * (4 >> s.bf16); }

// SmallMulAdd is kernel.Table.SmallMulAdd.
struct small_mul_add {
  const void *operands;  // y, a, b and c as kernel.Small
};

enum factor { ONE, OF_ROW, OF_ELEMENT };

INLINE AVX512 void mul_add_lanes(void *y, const void *a, const void *b, const void *c, vec by, i64 j, __mmask16 m,
                                 enum factor factor, int y16, int a16, int b16) {
  vec x = load(a, j, m, a16);
  if (factor == OF_ELEMENT) by = load(b, j, m, b16);
  store(y, j, m, c ? fma(x, by, load(c, j, m, 0)) : _mm512_mul_ps(x, by), y16);
}

INLINE AVX512 void mul_add_rows(small y, small a, small b, small c, enum factor factor, int y16, int a16, int b16) {
  for (i64 r = 0; r < y.rows; r++) {
    void *to = row_of(y, r);
    const void *from = row_of(a, r), *by = row_of(b, r), *plus = c.p ? row_of(c, r) : 0;
    const vec all = set1(factor == OF_ROW ? _mm512_cvtss_f32(load(by, 0, 1, b16)) : 1);
    i64 j = 0;
    for (; j + 16 <= y.cols; j += 16) mul_add_lanes(to, from, by, plus, all, j, 0xffff, factor, y16, a16, b16);
    if (j < y.cols) mul_add_lanes(to, from, by, plus, all, j, first(y.cols - j), factor, y16, a16, b16);
  }
}

KERNEL(BOTH, small_mul_add) {
  const small *s = p->operands, y = s[0], a = s[1], b = s[2], c = s[3];
  const enum factor factor = !b.p ? ONE : b.cols == 1 ? OF_ROW : OF_ELEMENT;
  if (y.bf16 | a.bf16 | b.bf16)
    mul_add_rows(y, a, b, c, factor, y.bf16, a.bf16, b.bf16);
  else if (factor == OF_ELEMENT)
    mul_add_rows(y, a, b, c, OF_ELEMENT, 0, 0, 0);
  else
    mul_add_rows(y, a, b, c, factor, 0, 0, 0);
}

// SmallDots is kernel.Table.SmallDots.
struct small_dots {
  const void *operands;  // d, a and b as kernel.Small
};

KERNEL(BOTH, small_dots) {
  const small *s = p->operands, d = s[0], a = s[1], b = s[2];
  for (i64 r = 0; r < a.rows; r++) {
    const void *x = row_of(a, r), *y = row_of(b, r);
    vec sums = zero();
    for (i64 j = 0; j < a.cols; j += 16) {
      const __mmask16 m = first(a.cols - j);
      sums = fma(load(x, j, m, a.bf16), load(y, j, m, b.bf16), sums);
    }
    *(float *)row_of(d, r) = sum(sums);
  }
}

// SmallGate is kernel.Table.SmallGate.
struct small_gate {
  const void *operands;  // y, slope and x as kernel.Small
  int64_t silu;
};

KERNEL(BOTH, small_gate) {
  const small *s = p->operands, y = s[0], slope = s[1], x = s[2];
  const int silu = p->silu != 0;
  for (i64 r = 0; r < y.rows; r++)
    for (i64 j = 0; j < y.cols; j += 16) {
      const __mmask16 m = first(y.cols - j);
      const vec v = load(row_of(x, r), j, m, x.bf16), one = set1(1);
      const vec share = _mm512_div_ps(one, _mm512_add_ps(one, vexp(_mm512_xor_ps(v, set1(-0.0f)))));
      const vec rest = _mm512_sub_ps(one, share);
      store(row_of(y, r), j, m, silu ? _mm512_mul_ps(v, share) : share, 0);
      if (slope.p) store(row_of(slope, r), j, m, _mm512_mul_ps(share, silu ? fma(v, rest, one) : rest), 0);
    }
}

// SmallTranspose is kernel.Table.SmallTranspose.
struct small_transpose {
  const void *operands;  // y and x as kernel.Small
};

KERNEL(BOTH, small_transpose) {
  const small *s = p->operands, y = s[0], x = s[1];
  for (i64 r = 0; r < x.rows; r += 16)
    for (i64 j = 0; j < x.cols; j += 16) {
      const __mmask16 cols = first(x.cols - j), rows = first(x.rows - r);
      vec block[16];
#pragma GCC unroll 16
      for (int i = 0; i < 16; i++) block[i] = r + i < x.rows ? load(x.p, (r + i) * x.ld + j, cols, 0) : zero();
      transpose(block);
#pragma GCC unroll 16
      for (int i = 0; i < 16; i++)
        if (j + i < x.cols) store(y.p, (j + i) * y.ld + r, rows, block[i], 0);
    }
}
