// Products of the few rows of generation, which wait for the weight to come from memory. One call takes a panel of 32 columns
// through all its slices, and prefetches evenly all the while, so that memory is never idle. Sums are those of GemmF32.
#include "block_avx2.h"

#ifdef SKEIN_AVX2
enum { BR = 6 };  // rows in a block of the packed left operand
#else
enum { BR = 12 };
#endif
enum { MR = 12, NR = 32, DIRECT_ROWS = 4 };

// GemmFew multiplies a few packed rows by 32 rows of a bf16 weight, as F32PackRight and GemmF32 do slice by slice.
struct gemm_few {
  const float *a;   // slices as F32PackLeft makes them, one after the other
  const void *w;    // [32][k]
  float *s;         // [⌈rows/12⌉·12][32], aligned to 64 bytes
  float *half;      // room for [slice][16], aligned to 64 bytes
  uint64_t next;    // address of the 32 rows that the next call will read, to be prefetched
  int64_t ld;       // of w, in elements
  int64_t rows;     // with AVX-512 at most 4
  int64_t k;        // a multiple of 16
  int64_t slice;    // terms of a slice, a multiple of 16
  int64_t acc;      // 1: add to s, 0: overwrite it
};

// ahead walks through the next call's rows in the order of their addresses.
struct ahead {
  const char *at;
  int64_t left, bytes, gap;  // of a row: what is left, all of it, and from its end to the next one
};

BOTH INLINE void advance(struct ahead *f, int64_t bytes) {
  f->at += bytes;
  if ((f->left -= bytes) <= 0) f->left += f->bytes, f->at += f->gap;
}

// transpose: 8 terms of 8 rows → x[i] has terms 2i and 2i + 1 of each row.
BOTH INLINE void transpose(const char *w, int64_t stride, __m256 x[4]) {
  __m256 r[4];
  for (int i = 0; i < 4; i++) r[i] = _mm256_loadu2_m128((const float *)(w + (i + 4) * stride), (const float *)(w + i * stride));
  const __m256 a0 = _mm256_unpacklo_ps(r[0], r[1]), a1 = _mm256_unpackhi_ps(r[0], r[1]);
  const __m256 b0 = _mm256_unpacklo_ps(r[2], r[3]), b1 = _mm256_unpackhi_ps(r[2], r[3]);
  x[0] = _mm256_shuffle_ps(a0, b0, 0x44), x[1] = _mm256_shuffle_ps(a0, b0, 0xee);
  x[2] = _mm256_shuffle_ps(a1, b1, 0x44), x[3] = _mm256_shuffle_ps(a1, b1, 0xee);
}

// term is one of the 8 terms that transpose has made, as f32.
BOTH INLINE __m256 term(const __m256 x[4], int i) {
  if (i % 2) return _mm256_and_ps(x[i / 2], _mm256_castsi256_ps(_mm256_set1_epi32((int)0xffff0000u)));
  return _mm256_castsi256_ps(_mm256_slli_epi32(_mm256_castps_si256(x[i / 2]), 16));
}

BOTH INLINE void put(float *s, __m256 sum, int64_t acc) { _mm256_store_ps(s, acc ? _mm256_add_ps(_mm256_load_ps(s), sum) : sum); }

// sixteen adds 16 terms of 8 rows of the weight to the sums c of each row of a, and prefetches as much. That is half a cache line
// of each, since all 32 rows may share one set of L1.
BOTH INLINE void sixteen(__m256 *c, const float *a, const char *w, int64_t stride, struct ahead *f, const int rows) {
  for (int i = 0; i < 4; i++) _mm_prefetch(f->at + 64 * i, _MM_HINT_T1);
  advance(f, 256);
  __asm__ volatile("" : "+r"(a), "+r"(w));  // else gcc keeps the addresses and broadcasts of all columns on the stack
  __m256 x[4];
#pragma GCC unroll 16
  for (int i = 0; i < 16; i++) {
    if (i % 8 == 0) transpose(w + 2 * i, stride, x);
    const __m256 b = term(x, i % 8);
#pragma GCC unroll 4
    for (int r = 0; r < rows; r++) ADD_PRODUCT(c[r], _mm256_broadcast_ss(a + i * BR + r), b);
  }
}

// single multiplies one row by a slice of k terms as it is transposed, without a copy.
BOTH INLINE void single(const struct gemm_few *p, const float *a, const char *w, int64_t k, int64_t acc, struct ahead *f) {
  const int64_t stride = 2 * p->ld;
  __m256 c0 = _mm256_setzero_ps(), c1 = c0, c2 = c0, c3 = c0;
  for (; k > 0; k -= 16, a += 16 * BR, w += 32) {
    sixteen(&c0, a, w, stride, f, 1);
    sixteen(&c1, a, w + 8 * stride, stride, f, 1);
    sixteen(&c2, a, w + 16 * stride, stride, f, 1);
    sixteen(&c3, a, w + 24 * stride, stride, f, 1);
  }
  put(p->s, c0, acc), put(p->s + 8, c1, acc), put(p->s + 16, c2, acc), put(p->s + 24, c3, acc);
}

// direct is single for several rows, whose sums are in L1.
BOTH INLINE void direct(const struct gemm_few *p, const float *a, const char *w, int64_t k, int64_t acc, struct ahead *f, const int rows) {
  const int64_t stride = 2 * p->ld;
  float *sums = p->half;
  for (int i = 0; i < rows * NR; i += 8) _mm256_store_ps(sums + i, _mm256_setzero_ps());
  for (; k > 0; k -= 16, a += 16 * BR, w += 32) {
#pragma GCC unroll 1
    for (int col = 0; col < NR; col += 8) {
      __m256 c[DIRECT_ROWS];
      for (int r = 0; r < rows; r++) c[r] = _mm256_load_ps(sums + r * NR + col);
      sixteen(c, a, w + col * stride, stride, f, rows);
      for (int r = 0; r < rows; r++) _mm256_store_ps(sums + r * NR + col, c[r]);
    }
  }
  for (int i = 0; i < rows * NR; i += 8) put(p->s + i, _mm256_load_ps(sums + i), acc);
}

#ifdef SKEIN_AVX2
// fetch prefetches the next bytes, 128 at most.
AVX2 INLINE void fetch(struct ahead *f, int64_t bytes) {
  _mm_prefetch(f->at, _MM_HINT_T1);
  _mm_prefetch(f->at + bytes / 2, _MM_HINT_T1);
  advance(f, bytes);
}

// block: s [rows][16 of NR] (+)= a [k][6] · b [k][16].
AVX2 INLINE void block(const float *a, const float *b, float *s, int64_t k, int64_t acc, struct ahead *f, int64_t share, const int rows) {
  SIX(ZERO_SUMS)
#define AT(u) TERM(rows, a + u * BR, 1, b + u * 16)
  for (; k > 0; k -= 8, a += 8 * BR, b += 8 * 16) {
    fetch(f, share);
    AT(0) AT(1) AT(2) AT(3) AT(4) AT(5) AT(6) AT(7)
  }
#define PUT(i) \
  if (i < rows) put(s + i * NR, low##i, acc), put(s + i * NR + 8, high##i, acc);
  SIX(PUT)
}

// copied multiplies a slice of k terms 16 columns at a time, which are first transposed into L1.
AVX2 INLINE void copied(const struct gemm_few *p, const float *a, const char *w, int64_t k, int64_t acc, struct ahead *f) {
  const int64_t stride = 2 * p->ld, passes = 1 + (p->rows + BR - 1) / BR, share = (256 + passes - 1) / passes;
  float *half = p->half;
#pragma GCC unroll 1
  for (int col = 0; col < NR; col += 16, w += 16 * stride) {
    for (int64_t kk = 0; kk < k; kk += 8) {
      fetch(f, share);
      for (int h = 0; h < 16; h += 8) {
        __m256 x[4];
        transpose(w + h * stride + 2 * kk, stride, x);
        for (int i = 0; i < 8; i++) _mm256_store_ps(half + (kk + i) * 16 + h, term(x, i));
      }
    }
    for (int64_t row = 0; row < p->rows; row += BR) {
      float *s = p->s + row * NR + col;
      if (p->rows - row > 4) block(a + row * k, half, s, k, acc, f, share, 6);
      else block(a + row * k, half, s, k, acc, f, share, 4);
    }
  }
}
#endif

KERNEL(BOTH, gemm_few) {
  struct ahead f = {(const char *)p->next, 2 * p->k, 2 * p->k, 2 * (p->ld - p->k)};
  const int64_t padded = (p->rows + MR - 1) / MR * MR;
  for (int64_t first = 0; first < p->k; first += p->slice) {
    const float *a = p->a + first * padded;
    const char *w = (const char *)p->w + 2 * first;
    const int64_t k = p->k - first < p->slice ? p->k - first : p->slice, acc = p->acc || first > 0;
    if (p->rows == 1) single(p, a, w, k, acc, &f);
    else if (p->rows == 2) direct(p, a, w, k, acc, &f, 2);
    else if (p->rows <= DIRECT_ROWS) direct(p, a, w, k, acc, &f, DIRECT_ROWS);
#ifdef SKEIN_AVX2
    else copied(p, a, w, k, acc, &f);
#endif
  }
}
