// Activations of MLPs without a gate: GELU by the normal distribution, and by tanh, and the square of ReLU.
#include "gelu.h"
#include "words.h"

enum { RELU2 = 3 };

// positive is max(x, 0); a NaN stays.
INLINE AVX512 vec positive(vec x) { return _mm512_max_ps(zero(), x); }

// Activate is y = act(x).
struct activate {
  const void *x;  // [n]
  void *y;
  int64_t n;
  int64_t act;  // device.Act
  int64_t bf16;
};

INLINE AVX512 vec activated(vec x, int tanh) {
  vec unused;
  return _mm512_mul_ps(x, tanh ? sigmoid_2u(x, &unused) : normal(x, &unused));
}

INLINE AVX512 void activate_all(const struct activate *p, int tanh, int bf16) {
  i64 j = 0;
  for (; bf16 && j + 32 <= p->n; j += 32) {
    const struct two x = load_two(p->x, j);
    store_two(p->y, j, activated(x.a, tanh), activated(x.b, tanh));
  }
  for (; j < p->n; j += 16) {
    __mmask16 m = first(p->n - j);
    store(p->y, j, m, activated(load(p->x, j, m, bf16), tanh), bf16);
  }
}

KERNEL(BOTH, activate) {
  if (p->act == RELU2) {
    for (i64 j = 0; j < p->n; j += 16) {
      const vec x = positive(load(p->x, j, first(p->n - j), p->bf16));
      store(p->y, j, first(p->n - j), _mm512_mul_ps(x, x), p->bf16);
    }
  } else if (p->act == TANH) {
    if (p->bf16)
      activate_all(p, 1, 1);
    else
      activate_all(p, 1, 0);
  } else {
    if (p->bf16)
      activate_all(p, 0, 1);
    else
      activate_all(p, 0, 0);
  }
}

// ActivateGrad is dx = dy·act'(x); dx may be x or dy.
struct activate_grad {
  const void *x;   // [n]
  const void *dy;  // [n]
  void *dx;
  int64_t n;
  int64_t act;  // device.Act
  int64_t bf16;
};

INLINE AVX512 void activate_grad_all(const struct activate_grad *p, int tanh, int bf16) {
  i64 j = 0;
  for (; bf16 && j + 32 <= p->n; j += 32) {
    const struct two x = load_two(p->x, j), dy = load_two(p->dy, j);
    store_two(p->dx, j, _mm512_mul_ps(dy.a, tanh ? tanh_slope(x.a) : erf_slope(x.a)),
              _mm512_mul_ps(dy.b, tanh ? tanh_slope(x.b) : erf_slope(x.b)));
  }
  for (; j < p->n; j += 16) {
    __mmask16 m = first(p->n - j);
    vec x = load(p->x, j, m, bf16), dy = load(p->dy, j, m, bf16);
    store(p->dx, j, m, _mm512_mul_ps(dy, tanh ? tanh_slope(x) : erf_slope(x)), bf16);
  }
}

KERNEL(BOTH, activate_grad) {
  if (p->act == RELU2) {
    for (i64 j = 0; j < p->n; j += 16) {
      const __mmask16 m = first(p->n - j);
      const vec x = positive(load(p->x, j, m, p->bf16));
      store(p->dx, j, m, _mm512_mul_ps(load(p->dy, j, m, p->bf16), _mm512_add_ps(x, x)), p->bf16);
    }
  } else if (p->act == TANH) {
    if (p->bf16)
      activate_grad_all(p, 1, 1);
    else
      activate_grad_all(p, 1, 0);
  } else {
    if (p->bf16)
      activate_grad_all(p, 0, 1);
    else
      activate_grad_all(p, 0, 0);
  }
}
