// f32 products on AVX-512. The left operand is packed as panels of 12 rows, k-major
// ([k][12]); the right one as panels of 32 columns ([k][32]); sums go to a scratch
// panel [rows][32]. 12 × 32 takes 24 accumulators. 8 × 48 and 14 × 32 reach the same 99% of
// the multiply-add limit while 256 × 32 floats of the right operand stay in L1; 32 columns
// are also what the tile kernels use.
#include "output.h"

enum { MR = 12, NR = 32 };

#define ROWS(X) X(0) X(1) X(2) X(3) X(4) X(5) X(6) X(7) X(8) X(9) X(10) X(11)

// GemmF32 multiplies packed panels of 12 rows by one packed panel of 32 columns:
// s (+)= a·b. An element is summed from zero over k, ascending, by fused
// multiply-adds, and then added to s or stored there.
struct gemm_f32 {
  const float *a;      // as F32PackLeft makes it
  const float *b;      // [k][32], aligned to 64 bytes
  float *s;            // [panels·12][32], aligned to 64 bytes
  float *half;         // AVX2: room for [k][16], aligned to 64 bytes, or null
  uint64_t next;       // address of what the next call will read, to be prefetched
  int64_t next_rows;   // of it
  int64_t next_lines;  // cache lines in each of these rows
  int64_t next_ld;     // bytes from row to row
  uint64_t out;        // address of the output's 32 columns if s is complete after this call, else 0; prefetched
  int64_t out_stride;  // from row to row, in bytes
  int64_t k;
  int64_t panels;
  int64_t rows;    // that matter; the others may be left out
  int64_t narrow;  // 1: only the first 16 columns matter
  int64_t acc;     // 1: add to s, 0: overwrite it
  void *to;        // the output, if s is complete after this call, else null; the fields from here on are those of gemm_store
  const void *bias;
  const void *add;
  int64_t ld_to;
  int64_t ld_add;
  int64_t cols;
  int64_t bf16;
  int64_t bias_bf16;
};

// write writes the output of up to n rows whose sums are at s.
AVX512 static __attribute__((noinline)) void write(const struct gemm_f32 *p, const float *s, int64_t n) {
  const struct output to = {p->to, p->bias, p->add, p->ld_to, p->ld_add, p->cols, p->bf16, p->bias_bf16};
  const int64_t row = (s - p->s) / NR, left = p->rows - row;
  write_output(&to, s, row, left < n ? left : n, 0);
}

// fetch brings what the next call will read into L2, a few lines at a time: many at once would fill the queue of loads, and
// the multiply-adds would wait for memory.
struct fetch {
  const char *row;
  int64_t at, bytes, ld;  // of a row: the next line, all of them, and the distance to the next row
  int64_t left, each;     // lines in all, and in one call of fetch_some
};

AVX512 INLINE struct fetch fetch_in(const struct gemm_f32 *p, int64_t calls) {
  const int64_t lines = p->next_rows * p->next_lines;
  return (struct fetch){(const char *)p->next, 0, 64 * p->next_lines, p->next_ld, lines, calls > 0 ? (lines + calls - 1) / calls : 0};
}

AVX512 INLINE void fetch_some(struct fetch *f) {
  for (int64_t i = f->each; i > 0 && f->left > 0; i--, f->left--) {
    _mm_prefetch(f->row + f->at, _MM_HINT_T1);
    if ((f->at += 64) == f->bytes) f->at = 0, f->row += f->ld;
  }
}

#ifdef SKEIN_AVX2
#include "f32_avx2.h"
KERNEL(BOTH, gemm_f32) { gemm_avx2(p); }
#else
// few multiplies four rows of one panel. Generation takes one row at a time.
AVX512 INLINE void few(const struct gemm_f32 *p) {
  const float *a = p->a, *b = p->b;
  __m512 c[8];
  for (int i = 0; i < 8; i++) c[i] = _mm512_setzero_ps();
  struct fetch next = fetch_in(p, p->k / 4);
  for (int64_t kk = p->k; kk > 0; kk--, a += MR, b += NR) {
    if (kk % 4 == 0) fetch_some(&next);
    const __m512 b0 = _mm512_load_ps(b), b1 = _mm512_load_ps(b + 16);
    for (int i = 0; i < 4; i++) {
      const __m512 t = _mm512_set1_ps(a[i]);
      c[2 * i] = _mm512_fmadd_ps(t, b0, c[2 * i]);
      c[2 * i + 1] = _mm512_fmadd_ps(t, b1, c[2 * i + 1]);
    }
  }
  for (int i = 0; i < 8; i++) {
    float *to = p->s + 16 * i;
    _mm512_store_ps(to, p->acc ? _mm512_add_ps(_mm512_load_ps(to), c[i]) : c[i]);
  }
  if (p->to) write(p, p->s, MR);
}

KERNEL(BOTH, gemm_f32) {
  if (p->rows <= 4) {
    few(p);
    return;
  }
  const float *a = p->a;
  float *s = p->s;
  const char *out = (const char *)p->out;
  const int64_t k = p->k, acc = p->acc;
  struct fetch next = fetch_in(p, p->panels * ((k + 7) / 8));
  for (int64_t n = p->panels; n > 0; n--) {
    const float *b = p->b;
    const float *sums = s;
    int ahead = MR;  // rows of the sums and of the output that are to be fetched
#define ZERO(i) __m512 c##i##_0 = _mm512_setzero_ps(), c##i##_1 = c##i##_0;
    ROWS(ZERO)
#define STEP(i)                                    \
  {                                                \
    const __m512 t = _mm512_set1_ps(a[i]);         \
    c##i##_0 = _mm512_fmadd_ps(t, b0, c##i##_0);   \
    c##i##_1 = _mm512_fmadd_ps(t, b1, c##i##_1);   \
  }
    for (int64_t left = k; left > 0;) {
      fetch_some(&next);
      if (ahead > 0) {
        ahead--;
        _mm_prefetch((const char *)sums, _MM_HINT_T0);
        _mm_prefetch((const char *)(sums + 16), _MM_HINT_T0);
        sums += NR;
        if (out) {
          __builtin_prefetch(out, 1, 2);
          __builtin_prefetch(out + 64, 1, 2);
          out += p->out_stride;
        }
      }
      int64_t kk = left < 8 ? left : 8;
      left -= kk;
      for (; kk > 0; kk--) {
        const __m512 b0 = _mm512_load_ps(b), b1 = _mm512_load_ps(b + 16);
        ROWS(STEP)
        a += MR;
        b += NR;
      }
    }
    if (out) out += ahead * p->out_stride;
    if (acc) {
#define ADD(i)                                                       \
  c##i##_0 = _mm512_add_ps(_mm512_load_ps(s + i * NR), c##i##_0);    \
  c##i##_1 = _mm512_add_ps(_mm512_load_ps(s + i * NR + 16), c##i##_1);
      ROWS(ADD)
    }
#define STORE(i)                            \
  _mm512_store_ps(s + i * NR, c##i##_0);    \
  _mm512_store_ps(s + i * NR + 16, c##i##_1);
    ROWS(STORE)
    if (p->to) write(p, s, MR);
    s += MR * NR;
  }
}

// pack_rows: src [rows][k] → panels [k][12]; rows beyond the last become zero.
AVX512 INLINE void pack_rows(const void *src, int64_t ld, int64_t rows, int64_t k, float *dst, int bf) {
  const __mmask16 lanes = head16(MR);
  for (; rows > 0; rows -= MR, src = (const char *)src + MR * ld * (bf ? 2 : 4), dst += k * MR) {
    for (int64_t kk = 0; kk < k; kk += 16) {
      const __mmask16 m = head16(k - kk);
      __m512i r[16];
      for (int i = 0; i < 16; i++) {
        r[i] = i < MR && i < rows ? _mm512_castps_si512(load(src, i * ld + kk, m, bf)) : _mm512_setzero_si512();
      }
      transpose16(r);
      for (int i = 0; i < 16; i++) {
        if (kk + i < k) _mm512_mask_storeu_epi32(dst + (kk + i) * MR, lanes, r[i]);
      }
    }
  }
}

// pack_cols: src [k][rows], that is to be transposed → panels [k][12]. Eleven panels at a time are half a kilobyte of a
// row of src, which the processor fetches ahead where it would not fetch a few lines.
AVX512 INLINE void pack_cols(const void *src, int64_t ld, int64_t rows, int64_t k, float *dst, int bf) {
  const __mmask16 lanes = head16(MR);
  int64_t r = 0;
  while (r + MR <= rows) {
    const int64_t whole = (rows - r) / MR, n = whole < 11 ? whole : 11;
    for (int64_t kk = 0; kk < k; kk++) {
      float *to = dst + kk * MR;
      for (int64_t i = 0; i < n; i++, to += k * MR)
        _mm512_mask_storeu_ps(to, lanes, load(src, kk * ld + r + i * MR, lanes, bf));
    }
    r += n * MR;
    dst += n * k * MR;
  }
  const __mmask16 m = head16(rows - r);
  for (int64_t kk = 0; r < rows && kk < k; kk++, dst += MR)
    _mm512_mask_storeu_ps(dst, lanes, load(src, kk * ld + r, m, bf));
}

// pack_right_rows: src [cols][k] → a panel [k][32] with zero columns behind. bf16 is transposed as dwords of two terms
// each: half the shuffles that single elements would take.
AVX512 INLINE void pack_right_rows(const void *src, int64_t ld, int64_t cols, int64_t k, float *dst, int bf) {
  const __m512i high = _mm512_set1_epi32((int)0xffff0000u);
  for (int64_t c = 0; c < NR; c += 16) {
    for (int64_t kk = 0; kk < k; kk += bf ? 32 : 16) {
      __m512i r[16];
      for (int i = 0; i < 16; i++) {
        const int64_t at = (c + i) * ld + kk;
        if (c + i >= cols) r[i] = _mm512_setzero_si512();
        else if (bf) r[i] = _mm512_maskz_loadu_epi16(head32(k - kk), (const uint16_t *)src + at);
        else r[i] = _mm512_maskz_loadu_epi32(head16(k - kk), (const float *)src + at);
      }
      transpose16(r);
      float *to = dst + kk * NR + c;
      for (int i = 0; i < 16; i++, to += bf ? 2 * NR : NR) {
        if (!bf && kk + i < k) _mm512_store_si512(to, r[i]);
        if (bf && kk + 2 * i < k) _mm512_store_si512(to, _mm512_slli_epi32(r[i], 16));
        if (bf && kk + 2 * i + 1 < k) _mm512_store_si512(to + NR, _mm512_and_si512(r[i], high));
      }
    }
  }
}
#endif

// F32PackLeft packs the left operand of GemmF32.
struct f32_pack_left {
  const void *src;
  float *dst;         // [⌈rows/12⌉][k][12]; for AVX2 [⌈rows/6⌉][k][6]
  int64_t ld;         // of src, in elements
  int64_t rows;       // of the product
  int64_t k;
  int64_t transposed; // 0: src is [rows][k]; 1: src is [k][rows]
  int64_t bf16;       // src is bf16, else f32
};

KERNEL(BOTH, f32_pack_left) {
  if (p->transposed) {
    if (p->bf16) pack_cols(p->src, p->ld, p->rows, p->k, p->dst, 1);
    else pack_cols(p->src, p->ld, p->rows, p->k, p->dst, 0);
  } else {
    if (p->bf16) pack_rows(p->src, p->ld, p->rows, p->k, p->dst, 1);
    else pack_rows(p->src, p->ld, p->rows, p->k, p->dst, 0);
  }
}

// F32PackRight packs src [k][cols], cols ≤ 32, as a panel [k][32] with zero columns behind.
struct f32_pack_right {
  const void *src;
  float *dst;  // aligned to 64 bytes
  int64_t ld;
  int64_t cols;
  int64_t k;
  int64_t transposed;  // 1: src is [cols][k]
  int64_t bf16;
};

AVX512 INLINE void pack_right(const void *src, int64_t ld, int64_t cols, int64_t k, float *dst, int bf) {
  const __mmask16 m0 = head16(cols), m1 = head16(cols - 16);
  for (int64_t kk = 0; kk < k; kk++, dst += NR) {
    _mm512_store_ps(dst, load(src, kk * ld, m0, bf));
    _mm512_store_ps(dst + 16, load(src, kk * ld + 16, m1, bf));
  }
}

KERNEL(BOTH, f32_pack_right) {
  if (p->transposed) {
    if (p->bf16) pack_right_rows(p->src, p->ld, p->cols, p->k, p->dst, 1);
    else pack_right_rows(p->src, p->ld, p->cols, p->k, p->dst, 0);
  } else if (p->cols == NR) {  // without masks
    if (p->bf16) pack_right(p->src, p->ld, NR, p->k, p->dst, 1);
    else pack_right(p->src, p->ld, NR, p->k, p->dst, 0);
  } else {
    if (p->bf16) pack_right(p->src, p->ld, p->cols, p->k, p->dst, 1);
    else pack_right(p->src, p->ld, p->cols, p->k, p->dst, 0);
  }
}

// weight_cols: src [rows][k] → columns col… of panels [k][32]; a lane is written iff its column
// is one of src's rows.
AVX512 INLINE void weight_cols(const float *src, int64_t ld, int64_t rows, int64_t k, float *dst, int64_t col) {
  for (int64_t c = col & ~15; c < col + rows; c += 16) {
    float *to = dst + c / NR * NR * k + c % NR;
    const int64_t first = c - col;  // row of src in lane 0; may be negative
    const __mmask16 lanes = head16(rows - first) & ~head16(-first);
    for (int64_t kk = 0; kk < k; kk += 16) {
      const __mmask16 m = head16(k - kk);
      __m512i r[16];
      for (int i = 0; i < 16; i++) {
        r[i] = lanes >> i & 1 ? _mm512_maskz_loadu_epi32(m, src + (first + i) * ld + kk) : _mm512_setzero_si512();
      }
      transpose16(r);
      for (int i = 0; i < 16; i++) {
        if (kk + i >= k) break;
        _mm512_mask_storeu_epi32(to + (kk + i) * NR, lanes, r[i]);
      }
    }
  }
}

// F32PackForward packs rows of a weight [out][in] into its forward form, panels
// [in][32] of output columns. Columns of other rows stay as they are.
struct f32_pack_forward {
  const float *src;  // [rows][k]
  float *dst;        // start of the form
  int64_t ld;
  int64_t rows;
  int64_t k;    // in
  int64_t col;  // output column of the first row
};

KERNEL(BOTH, f32_pack_forward) { weight_cols(p->src, p->ld, p->rows, p->k, p->dst, p->col); }

// F32PackBackward packs rows of a weight [out][in] into its dX form, panels
// [out][32] of input columns.
struct f32_pack_backward {
  const float *src;  // [rows][cols]
  float *dst;        // start of the form
  int64_t ld;
  int64_t rows;
  int64_t cols;  // in
  int64_t row;   // row of the weight
  int64_t out;   // rows of the weight
};

KERNEL(BOTH, f32_pack_backward) {
  for (int64_t c = 0; c < p->cols; c += NR) {
    const __mmask16 m0 = head16(p->cols - c), m1 = head16(p->cols - c - 16);
    for (int64_t r = 0; r < p->rows; r++) {
      const float *from = p->src + r * p->ld + c;
      float *to = p->dst + c * p->out + (p->row + r) * NR;
      _mm512_mask_storeu_ps(to, m0, _mm512_maskz_loadu_ps(m0, from));
      _mm512_mask_storeu_ps(to + 16, m1, _mm512_maskz_loadu_ps(m1, from + 16));
    }
  }
}
