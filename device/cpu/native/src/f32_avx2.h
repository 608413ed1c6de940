// GemmF32 and its packing for AVX2. Sums are those of AVX-512, in blocks of 6 rows by 16 columns. A panel of the left operand
// is two of 6 rows, [2][k][6], so that a block reads no byte that it does not use.
#ifndef SKEIN_F32_AVX2_H
#define SKEIN_F32_AVX2_H

#include "block_avx2.h"

enum { BR = 6, BC = 16, LEFT_AHEAD = 1024 };  // rows and columns of a block; bytes by which the left operand is fetched ahead

_Static_assert(MR == 2 * BR && NR == 2 * BC, "a panel is two blocks");

// block: s [6][16 of NR] (+)= a [k][6] · b [k][16 of ldb]. If copy is not null, it gets b [k][16].
AVX2 INLINE void block(const float *a, const float *b, const int64_t ldb, float *s, int64_t k, int64_t acc, float *copy) {
  SIX(ZERO_SUMS)
#define AT(u) TERM(BR, a + u * BR, 1, b + u * ldb)
#define AHEAD(line) _mm_prefetch((const char *)a + LEFT_AHEAD + 64 * line, _MM_HINT_T0);
  for (; copy && k > 0; k--, a += BR, b += ldb, copy += BC) {
    AT(0)
    _mm256_store_ps(copy, _mm256_load_ps(b));
    _mm256_store_ps(copy + 8, _mm256_load_ps(b + 8));
  }
  for (const float *end = a + (k & ~7) * BR; a != end; a += 8 * BR, b += 8 * ldb) {
    AHEAD(0) AT(0) AT(1) AT(2) AHEAD(1) AT(3) AT(4) AT(5) AHEAD(2) AT(6) AT(7)
  }
  for (k &= 7; k > 0; k--, a += BR, b += ldb) AT(0)
#undef AT
#undef AHEAD
#define ADD_SUMS(i)                                           \
  low##i = _mm256_add_ps(_mm256_load_ps(s + i * NR), low##i); \
  high##i = _mm256_add_ps(_mm256_load_ps(s + i * NR + 8), high##i);
  if (acc) { SIX(ADD_SUMS) }
#define STORE_SUMS(i)                  \
  _mm256_store_ps(s + i * NR, low##i); \
  _mm256_store_ps(s + i * NR + 8, high##i);
  SIX(STORE_SUMS)
}

// few multiplies up to three rows by all 32 columns at once. Generation takes one row at a time.
AVX2 INLINE void few(const struct gemm_f32 *p, const int rows) {
  const float *a = p->a, *b = p->b;
  __m256 c[12];
  for (int i = 0; i < 4 * rows; i++) c[i] = _mm256_setzero_ps();
  struct fetch next = fetch_in(p, p->k / 4);
  for (int64_t k = p->k; k > 0; k--, a += BR, b += NR) {
    if (k % 4 == 0) fetch_some(&next);
#pragma GCC unroll 12
    for (int i = 0; i < 4 * rows; i++) c[i] = _mm256_fmadd_ps(_mm256_broadcast_ss(a + i / 4), _mm256_load_ps(b + i % 4 * 8), c[i]);
  }
#pragma GCC unroll 12
  for (int i = 0; i < 4 * rows; i++) {
    float *to = p->s + 8 * i;
    _mm256_store_ps(to, p->acc ? _mm256_add_ps(_mm256_load_ps(to), c[i]) : c[i]);
  }
  if (p->to) write(p, p->s, rows);
}

// fetch_output fetches what write will touch for the block that begins with the given row.
AVX2 INLINE void fetch_output(const struct gemm_f32 *p, int64_t row) {
  const int64_t size = p->bf16 ? 2 : 4;
  const char *out = (const char *)p->out + row * p->out_stride;
  for (int i = 0; i < BR; i++, out += p->out_stride) {
    _mm_prefetch(out, _MM_HINT_T1);
    _mm_prefetch(out + NR * size - 1, _MM_HINT_T1);
  }
  if (!p->add || p->add == p->to) return;
  const char *add = (const char *)p->add + row * p->ld_add * size;
  for (int i = 0; i < BR; i++, add += p->ld_add * size) {
    _mm_prefetch(add, _MM_HINT_T1);
    _mm_prefetch(add + NR * size - 1, _MM_HINT_T1);
  }
}

// columns multiplies all rows by the 16 columns from col on; the last ones complete the output. In their panel they lie in
// every second cache line, so in half of the sets of L1, and fill these. The first block copies them to half, which takes half
// of the ways of all sets and stays there while the left operand passes.
AVX2 INLINE void columns(const struct gemm_f32 *p, int64_t col, int last, struct fetch *next) {
  const int64_t k = p->k, acc = p->acc;
  const float *a = p->a, *b = p->b + col;
  float *s = p->s, *half = p->rows > 4 * BR ? p->half : 0;
  for (int64_t row = 0; row < p->rows; row += BR, a += k * BR, s += BR * NR) {
    fetch_some(next);
    for (int i = 0; i < BR; i++) _mm_prefetch((const char *)(s + i * NR + col), _MM_HINT_T0);
    if (last && p->out) fetch_output(p, row);
    if (half && row > 0) block(a, half, BC, s + col, k, acc, 0);
    else block(a, b, NR, s + col, k, acc, half);
    if (last && p->to) write(p, s, BR);
  }
}

AVX2 INLINE void gemm_avx2(const struct gemm_f32 *p) {
  if (p->rows <= 3) {
    p->rows == 1 ? few(p, 1) : p->rows == 2 ? few(p, 2) : few(p, 3);
    return;
  }
  const int64_t cols = p->narrow ? BC : NR;
  struct fetch next = fetch_in(p, (p->rows + BR - 1) / BR * (cols / BC));
#pragma GCC unroll 1
  for (int64_t col = 0; col < cols; col += BC) columns(p, col, col + BC == cols, &next);
}

// load4 and load8 read elements as f32; bf is a constant in every use.
AVX2 INLINE __m128 load4(const void *src, int64_t at, int bf) {
  if (bf) return _mm_castsi128_ps(_mm_unpacklo_epi16(_mm_setzero_si128(), _mm_loadl_epi64((const void *)((const uint16_t *)src + at))));
  return _mm_loadu_ps((const float *)src + at);
}

AVX2 INLINE __m256 load8(const void *src, int64_t at, int bf) {
  if (bf) return _mm256_castsi256_ps(_mm256_slli_epi32(_mm256_cvtepu16_epi32(_mm_loadu_si128((const void *)((const uint16_t *)src + at))), 16));
  return _mm256_loadu_ps((const float *)src + at);
}

AVX2 INLINE float load1(const void *src, int64_t at, int bf) {
  if (bf) return _mm_cvtss_f32(_mm_castsi128_ps(_mm_cvtsi32_si128((int)((uint32_t)((const uint16_t *)src)[at] << 16))));
  return ((const float *)src)[at];
}

// pack_six: 8 terms of 6 rows → [8][6].
AVX2 INLINE void pack_six(const __m256 r[BR], float *dst) {
  const __m256 a0 = _mm256_unpacklo_ps(r[0], r[1]), a1 = _mm256_unpackhi_ps(r[0], r[1]);
  const __m256 b0 = _mm256_unpacklo_ps(r[2], r[3]), b1 = _mm256_unpackhi_ps(r[2], r[3]);
  const __m256 c0 = _mm256_unpacklo_ps(r[4], r[5]), c1 = _mm256_unpackhi_ps(r[4], r[5]);
  // Each half of these has a sixth of four terms: the first four in the lower halves, the others in the upper ones.
  const __m256 x[BR] = {_mm256_shuffle_ps(a0, b0, 0x44), _mm256_blend_ps(c0, a0, 0xcc), _mm256_shuffle_ps(b0, c0, 0xee),
                        _mm256_shuffle_ps(a1, b1, 0x44), _mm256_blend_ps(c1, a1, 0xcc), _mm256_shuffle_ps(b1, c1, 0xee)};
  for (int i = 0; i < BR; i += 2) {
    _mm256_storeu_ps(dst + 4 * i, _mm256_permute2f128_ps(x[i], x[i + 1], 0x20));
    _mm256_storeu_ps(dst + 4 * i + 4 * BR, _mm256_permute2f128_ps(x[i], x[i + 1], 0x31));
  }
}

// pack_rows: src [rows][k] → blocks [k][6]; rows beyond the last become zero. The rows of the next block are fetched meanwhile.
AVX2 INLINE void pack_rows(const void *src, int64_t ld, int64_t rows, int64_t k, float *dst, int bf) {
  const int64_t size = bf ? 2 : 4;
  for (; rows > 0; rows -= BR, src = (const char *)src + BR * ld * size, dst += k * BR) {
    int64_t kk = 0;
    __m256 r[BR];
    for (; rows >= BR && kk + 16 <= k; kk += 16) {
      for (int i = 0; i < BR; i++) _mm_prefetch((const char *)src + ((BR + i) * ld + kk) * size, _MM_HINT_T0);
      for (int h = 0; h < 16; h += 8) {
        for (int i = 0; i < BR; i++) r[i] = load8(src, i * ld + kk + h, bf);
        pack_six(r, dst + (kk + h) * BR);
      }
    }
    for (; kk + 8 <= k; kk += 8) {
      for (int i = 0; i < BR; i++) r[i] = i < rows ? load8(src, i * ld + kk, bf) : _mm256_setzero_ps();
      pack_six(r, dst + kk * BR);
    }
#pragma GCC unroll 1
    for (; kk < k; kk++)
      for (int i = 0; i < BR; i++) dst[kk * BR + i] = i < rows ? load1(src, i * ld + kk, bf) : 0;
  }
}

// pack_cols: src [k][rows], that is to be transposed → blocks [k][6]. Eight terms at a time fill whole cache lines of each
// block, and the next eight are fetched meanwhile.
AVX2 INLINE void pack_cols(const void *src, int64_t ld, int64_t rows, int64_t k, float *dst, int bf) {
  const int64_t size = bf ? 2 : 4, whole = rows / BR * BR;
  for (int64_t kk = 0; kk < k; kk += 8) {
    const int64_t n = k - kk < 8 ? k - kk : 8;
    for (int64_t r = 0; r < whole; r += BR) {
      float *to = dst + r * k + kk * BR;
      for (int64_t i = 0, at = kk * ld + r; i < n; i++, at += ld, to += BR) {
        _mm_prefetch((const char *)src + (at + 8 * ld) * size, _MM_HINT_T1);
        _mm_storeu_ps(to, load4(src, at, bf));
        _mm_storeu_ps(to + 2, load4(src, at + 2, bf));
      }
    }
  }
  if (whole == rows) return;
  dst += whole * k;
#pragma GCC unroll 1
  for (int64_t kk = 0; kk < k; kk++)
    for (int i = 0; i < BR; i++) dst[kk * BR + i] = whole + i < rows ? load1(src, kk * ld + whole + i, bf) : 0;
}

// transpose_rows: 32 rows of 16 bytes → 4 terms of f32 or 8 of bf16, [][32]. Loads do the part that would cross halves of vectors.
AVX2 INLINE void transpose_rows(const char *src, int64_t stride, float *dst, int bf) {
  const __m256 high = _mm256_castsi256_ps(_mm256_set1_epi32((int)0xffff0000u));
  for (int c = 0; c < NR; c += 8, src += 8 * stride) {
    __m256 r[4];
    for (int i = 0; i < 4; i++) r[i] = _mm256_loadu2_m128((const float *)(src + (i + 4) * stride), (const float *)(src + i * stride));
    const __m256 a0 = _mm256_unpacklo_ps(r[0], r[1]), a1 = _mm256_unpackhi_ps(r[0], r[1]);
    const __m256 b0 = _mm256_unpacklo_ps(r[2], r[3]), b1 = _mm256_unpackhi_ps(r[2], r[3]);
    const __m256 x[4] = {_mm256_shuffle_ps(a0, b0, 0x44), _mm256_shuffle_ps(a0, b0, 0xee), _mm256_shuffle_ps(a1, b1, 0x44),
                         _mm256_shuffle_ps(a1, b1, 0xee)};
    for (int i = 0; i < 4; i++) {
      if (bf) {
        _mm256_store_ps(dst + 2 * i * NR + c, _mm256_castsi256_ps(_mm256_slli_epi32(_mm256_castps_si256(x[i]), 16)));
        _mm256_store_ps(dst + (2 * i + 1) * NR + c, _mm256_and_ps(x[i], high));
      } else {
        _mm256_store_ps(dst + i * NR + c, x[i]);
      }
    }
  }
}

// pack_right_rows: src [cols][k] → a panel [k][32] with zero columns behind. Fewer than 32 rows go through a padded copy.
AVX2 INLINE void pack_right_rows(const void *src, int64_t ld, int64_t cols, int64_t k, float *dst, int bf) {
  const int64_t size = bf ? 2 : 4, step = 16 / size;
  __m128i padded[NR] = {0};
  int64_t kk = 0;
  for (; kk + step <= k; kk += step) {
    const char *from = (const char *)src + kk * size;
    if (cols == NR) {
      transpose_rows(from, ld * size, dst + kk * NR, bf);
      continue;
    }
    for (int64_t c = 0; c < cols; c++) padded[c] = _mm_loadu_si128((const void *)(from + c * ld * size));
    transpose_rows((const char *)padded, 16, dst + kk * NR, bf);
  }
  for (; kk < k; kk++) {
#pragma GCC unroll 1
    for (int64_t c = 0; c < NR; c++) dst[kk * NR + c] = c < cols ? load1(src, c * ld + kk, bf) : 0;
  }
}

#endif
