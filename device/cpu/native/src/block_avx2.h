// The inner loop of all f32 products on AVX2: sums of up to 6 rows by 16 columns in 12 registers, two vectors of the right
// operand and a broadcast. A term takes 12 multiply-adds and 8 loads. Every other instruction counts where a core decodes four
// in a cycle or shares its decoders with a second thread, so the loops are unrolled. See docs/adr/0074.
#ifndef SKEIN_BLOCK_AVX2_H
#define SKEIN_BLOCK_AVX2_H

#include "kernel.h"

#define SIX(X) X(0) X(1) X(2) X(3) X(4) X(5)

// ADD_PRODUCT is sum += x·y, in the register of the sum and in the order of the source. With the intrinsic, gcc moves
// the sums of an unrolled loop between registers and the stack.
#define ADD_PRODUCT(sum, x, y) __asm__ volatile("vfmadd231ps %2, %1, %0" : "+x"(sum) : "x"(x), "x"(y))

#define ZERO_SUMS(i) __m256 low##i = _mm256_setzero_ps(), high##i = low##i;

// TERM adds one term to the sums of the first n rows. Row i's factor is left[i·stride], and right has 16 columns.
#define TERM(n, left, stride, right)                                            \
  {                                                                             \
    const float *factors = (left);                                              \
    const int64_t apart = (stride), used = (n);                                 \
    const __m256 b0 = _mm256_load_ps(right), b1 = _mm256_load_ps((right) + 8);  \
    SIX(TERM_OF_ROW)                                                            \
  }
#define TERM_OF_ROW(i)                                          \
  if (i < used) {                                               \
    const __m256 f = _mm256_broadcast_ss(factors + i * apart);  \
    ADD_PRODUCT(low##i, f, b0);                                 \
    ADD_PRODUCT(high##i, f, b1);                                \
  }

#endif
