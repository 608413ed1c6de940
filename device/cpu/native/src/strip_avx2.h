// Products of attention tiles on AVX2, 16 columns at a time.
#ifndef SKEIN_STRIP_AVX2_H
#define SKEIN_STRIP_AVX2_H

#include "block_avx2.h"
#include "lanes.h"

INLINE AVX2 i64 up4(i64 n) { return (n + 3) & ~3; }

// strip_block is strip for n rows, 4 or 6.
INLINE AVX2 void strip_block(float *c, i64 ldc, const int n, const float *a, i64 row, i64 term, const float *b, i64 ldb, i64 k,
                             int start, const float *decay) {
  SIX(ZERO_SUMS)
#define GET_SUMS(i) \
  if (i < n) low##i = _mm256_load_ps(c + i * ldc), high##i = _mm256_load_ps(c + i * ldc + 8);
  if (!start) { SIX(GET_SUMS) }
#define DECAY_SUMS(i)                                  \
  if (i < n) {                                         \
    const __m256 by = _mm256_broadcast_ss(decay + i);  \
    low##i = _mm256_mul_ps(low##i, by);                \
    high##i = _mm256_mul_ps(high##i, by);              \
  }
  if (decay) { SIX(DECAY_SUMS) }
#define AT(u) TERM(n, a + u * term, row, b + u * ldb)
  for (const float *end = a + (k & ~3) * term; a != end; a += 4 * term, b += 4 * ldb) { AT(0) AT(1) AT(2) AT(3) }
  for (k &= 3; k > 0; k--, a += term, b += ldb) AT(0)
#undef AT
#define PUT_SUMS(i) \
  if (i < n) _mm256_store_ps(c + i * ldc, low##i), _mm256_store_ps(c + i * ldc + 8, high##i);
  SIX(PUT_SUMS)
}

// strip: C [rows, 16] = C·decay + A·B over k terms, ascending; C is zero before if start, and decay [rows] may be null for 1.
// rows is a multiple of 4. Term j of row i of A is a[i·row + j·term].
INLINE AVX2 void strip(float *c, i64 ldc, i64 rows, const float *a, i64 row, i64 term, const float *b, i64 ldb, i64 k, int start,
                       const float *decay) {
  i64 r = 0;
  for (; rows - r >= 6 && rows - r != 8; r += 6)
    strip_block(c + r * ldc, ldc, 6, a + r * row, row, term, b, ldb, k, start, decay ? decay + r : 0);
  for (; r < rows; r += 4) strip_block(c + r * ldc, ldc, 4, a + r * row, row, term, b, ldb, k, start, decay ? decay + r : 0);
}

#endif
