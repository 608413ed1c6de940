// Products with weights that are kept in few bits, in blocks of 32 inputs with a scale. Sums within a block are whole
// numbers, and what follows is rounded operation by operation, so that all forms give the same bits.
#include "lanes.h"

// Four rows of x in a block, as a product reads them.
struct coded_x {
  int8_t codes[4][32];
  float scale[4];
  int32_t shift[4];  // −128 · Σ codes
  float sum[4];      // scale · Σ codes
};

// bytes are whole numbers as signed bytes.
INLINE AVX512 __m128i bytes(vec x) {
#ifdef SKEIN_AVX2
  __m256i words = _mm256_packs_epi32(_mm256_cvtps_epi32(x.lo), _mm256_cvtps_epi32(x.hi));
  words = _mm256_permute4x64_epi64(words, 0xd8);
  return _mm_packs_epi16(_mm256_castsi256_si128(words), _mm256_extracti128_si256(words, 1));
#else
  return _mm512_cvtepi32_epi8(_mm512_cvtps_epi32(x));
#endif
}

// CodeRows writes rows of x in codes from −127 to 127, with a scale for each block. The scale of a block in which a
// number is not finite is NaN.
struct code_rows {
  const void *x;
  void *dst;     // [⌈rows/4⌉][blocks] coded_x
  int64_t ld;    // of x, in elements
  int64_t from;  // row
  int64_t to;
  int64_t cols;
  int64_t bf16;  // x is BF16, else F32
};

INLINE AVX512 void code_row(const struct code_rows *p, i64 r, int bf16) {
  const i64 blocks = (p->cols + 31) / 32, i = r % 4;
  struct coded_x *to = (struct coded_x *)p->dst + r / 4 * blocks;
  for (i64 b = 0; b < blocks; b++, to++) {
    const i64 c = b * 32;
    vec v0 = load(p->x, r * p->ld + c, first(p->cols - c), bf16);
    vec v1 = load(p->x, r * p->ld + c + 16, first(p->cols - c - 16), bf16);
    const vec a0 = _mm512_abs_ps(v0), a1 = _mm512_abs_ps(v1), inf = set1(__builtin_inff());
    const float top = _mm512_reduce_max_ps(_mm512_max_ps(a0, a1));
    float scale = 0, inverse = 0;
    if ((_mm512_cmp_ps_mask(a0, inf, _CMP_LT_OQ) & _mm512_cmp_ps_mask(a1, inf, _CMP_LT_OQ)) != 0xffff) {
      scale = __builtin_nanf("");
      v0 = v1 = zero();
    } else if (top >= 0x1p-100f) {
      scale = top / 127;
      inverse = 127 / top;
    }
    enum { NEAREST = _MM_FROUND_TO_NEAREST_INT | _MM_FROUND_NO_EXC };
    v0 = _mm512_roundscale_ps(_mm512_mul_ps(v0, set1(inverse)), NEAREST);
    v1 = _mm512_roundscale_ps(_mm512_mul_ps(v1, set1(inverse)), NEAREST);
    _mm_storeu_si128((__m128i *)to->codes[i], bytes(v0));
    _mm_storeu_si128((__m128i *)to->codes[i] + 1, bytes(v1));
    const float all = sum(_mm512_add_ps(v0, v1));  // exact
    to->scale[i] = scale;
    to->shift[i] = -128 * (int32_t)all;
    to->sum[i] = scale * all;
  }
}

KERNEL(BOTH, code_rows) {
  for (i64 r = p->from; r < p->to; r++) {
    if (p->bf16)
      code_row(p, r, 1);
    else
      code_row(p, r, 0);
  }
}

// MultiplyCoded multiplies rows by the 32 columns of a panel.
struct multiply_coded {
  const void *codes;   // [blocks][8][32][4] int8, or with four bits [blocks][4][32][4], of which a byte has that code below and the one of four more above
  const void *scales;  // [blocks][32] F16; with four bits [blocks][2][32], scales and smallest values
  const void *x;       // [⌈rows/4⌉][blocks], from CodeRows
  float *s;            // [rows][32]
  int64_t rows;
  int64_t blocks;
  int64_t four;  // 1: four bits, else eight
};

// MultiplyCodedVnni is MultiplyCoded with instructions that sum four products at once.
struct multiply_coded_vnni {
  const void *args;  // of MultiplyCoded
};

// Cells are pairs of a row and a part of the panel.
#define ROWS_1(M) M(0)
#define ROWS_4(M) M(0) M(1) M(2) M(3)

// The four codes at byte `at` of row i's block, in every lane.
#define QUAD(i, at) (*(const int32_t *)(x->codes[i] + (at)))

// KEEP ends a sum here. Else gcc reorders the additions of an unrolled loop, and keeps their terms on the stack.
#define KEEP(a) __asm__("" : "+v"(a));

// A panel is read from memory once, by its first rows. So all rows ask for their share of what comes later: a single row
// for what is a few blocks ahead, several for the next panel. A single row asks for every fourth line and leaves the others to
// the processor, which was faster than all or none.
struct ahead {
  i64 from, to, step;  // in bytes from a block
};

INLINE AVX2 struct ahead ahead_of(const struct multiply_coded *p, i64 row, int four) {
  const i64 lines = four ? 8 : 16, groups = (p->rows + 3) / 4, each = (lines + groups - 1) / groups;
  if (groups == 1) return (struct ahead){8192, 8192 + lines * 64, 256};
  const i64 from = (p->blocks * lines + row / 4 * each) * 64;
  return (struct ahead){from, from + each * 64, 64};
}

INLINE AVX2 void fetch_ahead(const char *w, const uint16_t *scales, struct ahead a) {
  for (i64 i = a.from; i < a.to; i += a.step) _mm_prefetch(w + i, _MM_HINT_T1);
  _mm_prefetch((const char *)scales + 1024, _MM_HINT_T1);
}

// With AVX2 a part is 8 columns. A single row takes all four parts together, four rows two at a time.
#define PARTS_1(M) M(0) M(1) M(2) M(3)
#define PARTS_4(M) M(0) M(1)
#define CELLS_1(M) M(0, 0) M(0, 1) M(0, 2) M(0, 3)
#define CELLS_4(M) M(0, 0) M(0, 1) M(1, 0) M(1, 1) M(2, 0) M(2, 1) M(3, 0) M(3, 1)
#define START(i, h) __m256i a##i##h = _mm256_setzero_si256();
#define CODES(h) _mm256_load_si256((const __m256i *)(w + q * 128) + h)

// Eight bits, a single row: pairs of products are summed in 16 bits, in which 2·127² fits.
#define DOT(i, h)                                                                                                   \
  {                                                                                                                 \
    const __m256i c = CODES(h), pairs = _mm256_maddubs_epi16(_mm256_abs_epi8(c), _mm256_sign_epi8(quad, c));        \
    a##i##h = _mm256_add_epi32(a##i##h, _mm256_madd_epi16(pairs, _mm256_set1_epi16(1)));                            \
    KEEP(a##i##h)                                                                                                   \
  }

// Eight bits, four rows: the even and the odd codes become words once for all rows, those of the weight times 256. Then 32
// products take two operations of the multipliers' ports, where DOT takes three.
#define EVEN(h) const __m256i w##h = _mm256_slli_epi16(CODES(h), 8);
#define ODD(h) const __m256i w##h = _mm256_and_si256(CODES(h), _mm256_set1_epi16((short)0xff00));
#define WORD_DOT(i, h)                                                                                  \
  a##i##h = _mm256_add_epi32(a##i##h, _mm256_madd_epi16(w##h, _mm256_set1_epi32(words[2 * i + odd][q]))); \
  KEEP(a##i##h)
#define DIVIDE(i, h) a##i##h = _mm256_srai_epi32(a##i##h, 8);

// Four bits: even 8·2·15·127 fits 16 bits.
#define LOWER(h) const __m256i w##h = _mm256_and_si256(CODES(h), _mm256_set1_epi8(15));
#define UPPER(h) const __m256i w##h = _mm256_and_si256(_mm256_srli_epi16(CODES(h), 4), _mm256_set1_epi8(15));
#define NIBBLE_DOT(i, h)                                                                                      \
  a##i##h = _mm256_add_epi16(a##i##h, _mm256_maddubs_epi16(w##h, _mm256_set1_epi32(QUAD(i, q * 4 + upper)))); \
  KEEP(a##i##h)
#define WIDEN(i, h) a##i##h = _mm256_madd_epi16(a##i##h, _mm256_set1_epi16(1));
#define NIBBLES(n)                                                       \
  _Pragma("GCC unroll 4") for (int q = 0; q < 4; q++) {                  \
    { enum { upper = 0 }; PARTS_##n(LOWER) CELLS_##n(NIBBLE_DOT) }       \
    { enum { upper = 16 }; PARTS_##n(UPPER) CELLS_##n(NIBBLE_DOT) }      \
  }                                                                      \
  CELLS_##n(WIDEN)

// A block is added to the sums in memory, since the registers are taken.
#define LOAD_SCALE(h)                                                                    \
  const __m256 c##h = _mm256_cvtph_ps(_mm_loadu_si128((const __m128i *)scales + h));     \
  const __m256 m##h = four ? _mm256_cvtph_ps(_mm_loadu_si128((const __m128i *)(scales + 32) + h)) : c##h;
#define SCALE(i, h)                                                                                                 \
  {                                                                                                                 \
    __m256 f = _mm256_mul_ps(_mm256_cvtepi32_ps(a##i##h), _mm256_mul_ps(c##h, _mm256_set1_ps(x->scale[i])));        \
    f = _mm256_add_ps(_mm256_load_ps(s + i * 32 + h * 8), f);                                                       \
    if (four) f = _mm256_add_ps(f, _mm256_mul_ps(m##h, _mm256_set1_ps(x->sum[i])));                                 \
    _mm256_store_ps(s + i * 32 + h * 8, f);                                                                         \
  }

// one_row adds a block to the sums of a row.
INLINE AVX2 void one_row(const char *w, const uint16_t *scales, const struct coded_x *x, float *s, int four) {
  CELLS_1(START)
  if (four) {
    NIBBLES(1)
  } else {
#pragma GCC unroll 8
    for (int q = 0; q < 8; q++) {
      const __m256i quad = _mm256_set1_epi32(QUAD(0, q * 4));
      CELLS_1(DOT)
    }
  }
  PARTS_1(LOAD_SCALE)
  CELLS_1(SCALE)
}

// four_rows adds a block to the sums of four rows.
INLINE AVX2 void four_rows(const char *w, const uint16_t *scales, const struct coded_x *x, float *s, int four) {
  int32_t words[8][8] __attribute__((aligned(32)));  // of each row, the even codes and the odd ones
#pragma GCC unroll 4
  for (int i = 0; i < 4; i++) {
    if (four) continue;
    const __m256i codes = _mm256_loadu_si256((const __m256i *)x->codes[i]);
    _mm256_store_si256((__m256i *)words[2 * i], _mm256_srai_epi16(_mm256_slli_epi16(codes, 8), 8));
    _mm256_store_si256((__m256i *)words[2 * i + 1], _mm256_srai_epi16(codes, 8));
  }
#pragma GCC unroll 1
  for (int half = 0; half < 2; half++, w += 64, scales += 16, s += 16) {
    __asm__ volatile("" : : "r"(words) : "memory");  // x is broadcast from memory, and anew for each half
    CELLS_4(START)
    if (four) {
      NIBBLES(4)
    } else {
#pragma GCC unroll 8
      for (int q = 0; q < 8; q++) {
        { enum { odd = 0 }; PARTS_4(EVEN) CELLS_4(WORD_DOT) }
        { enum { odd = 1 }; PARTS_4(ODD) CELLS_4(WORD_DOT) }
      }
      CELLS_4(DIVIDE)
    }
    PARTS_4(LOAD_SCALE)
    CELLS_4(SCALE)
  }
}

INLINE AVX2 void multiply(const struct multiply_coded *p, int four) {
  const struct coded_x *x = p->x;
  for (i64 r = 0; r < p->rows; r += 4) {
    const struct ahead ahead = ahead_of(p, r, four);
    const char *w = p->codes;
    const uint16_t *scales = p->scales;
    float *s = p->s + r * 32;
    for (int i = 0; i < 4 * 32; i += 8) _mm256_store_ps(s + i, _mm256_setzero_ps());
    for (i64 b = 0; b < p->blocks; b++, x++, w += four ? 512 : 1024, scales += four ? 64 : 32) {
      fetch_ahead(w, scales, ahead);
      if (p->rows - r == 1)
        one_row(w, scales, x, s, four);
      else
        four_rows(w, scales, x, s, four);
    }
  }
}

KERNEL(AVX2, multiply_coded) {
  if (p->four)
    multiply(p, 1);
  else
    multiply(p, 0);
}

#ifndef SKEIN_AVX2
#define VNNI __attribute__((target("avx512f,avx512bw,avx512vl,avx512dq,avx512vnni,avx2,fma,f16c,bmi2")))

// With AVX-512 a part is 16 columns, and both are computed together.
#undef PARTS_1
#undef PARTS_4
#undef CELLS_1
#undef CELLS_4
#define PARTS_1(M) M(0) M(1)
#define PARTS_4(M) M(0) M(1)
#define CELLS_1(M) M(0, 0) M(0, 1)
#define CELLS_4(M) M(0, 0) M(0, 1) M(1, 0) M(1, 1) M(2, 0) M(2, 1) M(3, 0) M(3, 1)
#define V_SUM(i, h) __m512 f##i##h = _mm512_setzero_ps();
#define V_START(i, h) __m512i a##i##h = _mm512_set1_epi32(four ? 0 : x->shift[i]);
// Codes from 1 to 255, because the instruction takes them without a sign; the shift undoes that.
#define V_LOAD_W(h) const __m512i w##h = _mm512_xor_si512(_mm512_load_si512((const __m512i *)(w + q * 128) + h), sign);
#define V_LOAD_X(i) const __m512i x##i = _mm512_set1_epi32(QUAD(i, q * 4));
#define V_DOT(i, h) a##i##h = _mm512_dpbusd_epi32(a##i##h, w##h, x##i);
#define V_LOAD_HALVES(h)                                                       \
  const __m512i w##h = _mm512_load_si512((const __m512i *)(w + q * 128) + h);  \
  const __m512i l##h = _mm512_and_si512(w##h, low), u##h = _mm512_and_si512(_mm512_srli_epi16(w##h, 4), low);
#define V_LOAD_X2(i) const __m512i x##i = _mm512_set1_epi32(QUAD(i, q * 4)), y##i = _mm512_set1_epi32(QUAD(i, q * 4 + 16));
#define V_DOT2(i, h) a##i##h = _mm512_dpbusd_epi32(_mm512_dpbusd_epi32(a##i##h, l##h, x##i), u##h, y##i);
#define V_LOAD_SCALE(h) const __m512 c##h = _mm512_cvtph_ps(_mm256_loadu_si256((const __m256i *)scales + h));
#define V_SCALE(i, h)                                                          \
  f##i##h = _mm512_add_ps(f##i##h, _mm512_mul_ps(_mm512_cvtepi32_ps(a##i##h), _mm512_mul_ps(c##h, _mm512_set1_ps(x->scale[i]))));
#define V_LOAD_LEAST(h) const __m512 m##h = _mm512_cvtph_ps(_mm256_loadu_si256((const __m256i *)(scales + 32) + h));
#define V_LEAST(i, h) f##i##h = _mm512_add_ps(f##i##h, _mm512_mul_ps(m##h, _mm512_set1_ps(x->sum[i])));
#define V_STORE(i, h) _mm512_store_ps(s + i * 32 + h * 16, f##i##h);

#define V_TILE(name, n)                                                                                    \
  INLINE VNNI void name(const struct multiply_coded *p, const struct coded_x *x, i64 row, int four) {     \
    const struct ahead ahead = ahead_of(p, row, four);                                                     \
    float *s = p->s + row * 32;                                                                            \
    const __m512i sign = _mm512_set1_epi8(-128), low = _mm512_set1_epi8(15);                               \
    const char *w = p->codes;                                                                              \
    const uint16_t *scales = p->scales;                                                                    \
    CELLS_##n(V_SUM)                                                                                       \
    for (i64 b = 0; b < p->blocks; b++, x++) {                                                             \
      fetch_ahead(w, scales, ahead);                                                                       \
      CELLS_##n(V_START)                                                                                   \
      if (four) {                                                                                          \
        _Pragma("GCC unroll 4") for (int q = 0; q < 4; q++) { PARTS_##n(V_LOAD_HALVES) ROWS_##n(V_LOAD_X2) CELLS_##n(V_DOT2) } \
      } else {                                                                                             \
        _Pragma("GCC unroll 8") for (int q = 0; q < 8; q++) { PARTS_##n(V_LOAD_W) ROWS_##n(V_LOAD_X) CELLS_##n(V_DOT) } \
      }                                                                                                    \
      { PARTS_##n(V_LOAD_SCALE) CELLS_##n(V_SCALE) }                                                       \
      if (four) { PARTS_##n(V_LOAD_LEAST) CELLS_##n(V_LEAST) }                                             \
      w += four ? 512 : 1024;                                                                              \
      scales += four ? 64 : 32;                                                                            \
    }                                                                                                      \
    CELLS_##n(V_STORE)                                                                                     \
  }
V_TILE(v_one_row, 1)
V_TILE(v_four_rows, 4)

INLINE VNNI void v_multiply(const struct multiply_coded *p, int four) {
  const struct coded_x *x = p->x;
  for (i64 r = 0; r < p->rows; r += 4, x += p->blocks) {
    if (p->rows - r == 1)
      v_one_row(p, x, r, four);
    else
      v_four_rows(p, x, r, four);
  }
}

KERNEL(VNNI, multiply_coded_vnni) {
  const struct multiply_coded *args = p->args;
  if (args->four)
    v_multiply(args, 1);
  else
    v_multiply(args, 0);
}

#endif
