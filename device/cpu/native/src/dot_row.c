// The product of a single row by VDPBF16PS, which waits for the weight to come from memory. The weight's form and the sums are
// those of dot.c.
#include "kernel.h"

enum { STEP_BYTES = 2048, AHEAD = 8192 };

// GemmDotRow multiplies one row by a packed panel of 32 columns, as GemmDot does slice by slice. It prefetches beyond the
// panel's end, where the next one lies.
struct gemm_dot_row {
  const void *a;  // [steps·32] bf16, not packed
  const void *b;  // [steps][2048 bytes], aligned to 64 bytes
  float *s;       // [32], aligned to 64 bytes
  int64_t steps;
  int64_t slice;  // steps of a slice
};

// half_step adds 32 terms to the sums of 16 columns. Reading in the order of addresses, and prefetching only every second line,
// keeps the processor's own prefetcher at work: 21 GB/s on a core of Zen 4, against 15 with both halves in turns or with all lines.
AVX512BF16 INLINE __m512 half_step(__m512 sum, const char *a, const char *b) {
#pragma GCC unroll 16
  for (int j = 0; j < 16; j++) {
    if (j % 2 == 0) _mm_prefetch(b + AHEAD + 64 * j, _MM_HINT_T1);
    int32_t pair;
    __builtin_memcpy(&pair, a + 4 * j, 4);
    sum = _mm512_dpbf16_ps(sum, (__m512bh)_mm512_set1_epi32(pair), (__m512bh)_mm512_load_si512(b + 64 * j));
    __asm__ volatile("" : "+v"(sum));  // keeps this order
  }
  return sum;
}

KERNEL(AVX512BF16, gemm_dot_row) {
  const char *a = p->a, *b = p->b;
  for (int64_t first = 0; first < p->steps; first += p->slice) {
    __m512 low = _mm512_setzero_ps(), high = low;
    for (int64_t n = p->steps - first < p->slice ? p->steps - first : p->slice; n > 0; n--, a += 64, b += STEP_BYTES) {
      low = half_step(low, a, b);
      high = half_step(high, a, b + STEP_BYTES / 2);
    }
    if (first > 0) low = _mm512_add_ps(_mm512_load_ps(p->s), low), high = _mm512_add_ps(_mm512_load_ps(p->s + 16), high);
    _mm512_store_ps(p->s, low);
    _mm512_store_ps(p->s + 16, high);
  }
}
