#include "vectors.h"

// The operands of all operations that compute each element by itself.
template <class T, class From = T> struct Elements {
  uint64_t size;
  Mat<T> y;
  Mat<const From> a;
  Mat<const T> b; // or null
  int64_t rows, cols;
  float factor;
  int act;
};

template <class T> DEVICE void add(const Elements<T> &a) {
  EACH_VEC(a.rows, a.cols) {
    Vec<T> u = load(a.a.row(r) + c, n), v = load(a.b.row(r) + c, n);
    float y[VecLen];
    EIGHT(i) y[i] = u[i] + v[i];
    store(a.y.row(r) + c, n, y);
  }
}
BOTH(add, Elements)

template <class T> DEVICE void scale(const Elements<T> &a) {
  EACH_VEC(a.rows, a.cols) {
    Vec<T> u = load(a.a.row(r) + c, n), v = load(a.b.row(r) + c, a.b.p ? n : 0);
    float y[VecLen];
    EIGHT(i) y[i] = a.b.p ? u[i] * a.factor + v[i] : u[i] * a.factor;
    store(a.y.row(r) + c, n, y);
  }
}
BOTH(scale, Elements)

KERNEL(cap, Elements<float>) {
  EACH_VEC(a.rows, a.cols) {
    Vec<float> x = load(a.a.row(r) + c, n);
    float y[VecLen];
    EIGHT(i) y[i] = capped(x[i], a.factor);
    store(a.y.row(r) + c, n, y);
  }
}

// act is a device.Act.
template <class T> DEVICE void gates(Gate (&g)[VecLen], const Vec<T> &x, int act) {
  if (act == 0) {
    EIGHT(i) g[i] = silu(x[i]);
  } else if (act == 1) {
    EIGHT(i) g[i] = gelu(x[i]);
  } else if (act == 2) {
    EIGHT(i) g[i] = gelu_tanh(x[i]);
  } else {
    EIGHT(i) g[i] = x[i] < 0 ? Gate{0, 0} : Gate{x[i] * x[i], 2 * x[i]};
  }
}

template <class T> DEVICE void activate(const Elements<T> &a) {
  EACH_VEC(a.rows, a.cols) {
    Gate g[VecLen];
    gates(g, load(a.a.row(r) + c, n), a.act);
    float y[VecLen];
    EIGHT(i) y[i] = g[i].y;
    store(a.y.row(r) + c, n, y);
  }
}
BOTH(activate, Elements)

// a is dy, b is x.
template <class T> DEVICE void activate_grad(const Elements<T> &a) {
  EACH_VEC(a.rows, a.cols) {
    Vec<T> dy = load(a.a.row(r) + c, n);
    Gate g[VecLen];
    gates(g, load(a.b.row(r) + c, n), a.act);
    float dx[VecLen];
    EIGHT(i) dx[i] = dy[i] * g[i].slope;
    store(a.y.row(r) + c, n, dx);
  }
}
BOTH(activate_grad, Elements)

// a is gate | up.
template <class T> DEVICE void glu(const Elements<T> &a) {
  EACH_VEC(a.rows, a.cols) {
    Vec<T> up = load(a.a.row(r) + a.cols + c, n);
    Gate g[VecLen];
    gates(g, load(a.a.row(r) + c, n), a.act);
    float y[VecLen];
    EIGHT(i) y[i] = g[i].y * up[i];
    store(a.y.row(r) + c, n, y);
  }
}
BOTH(glu, Elements)

// y is the gradient of gate | up, a is dy, b is gate | up and may be y.
template <class T> DEVICE void glu_grad(const Elements<T> &a) {
  EACH_VEC(a.rows, a.cols) {
    Vec<T> up = load(a.b.row(r) + a.cols + c, n), dy = load(a.a.row(r) + c, n);
    Gate g[VecLen];
    gates(g, load(a.b.row(r) + c, n), a.act);
    float dGate[VecLen], dUp[VecLen];
    EIGHT(i) dGate[i] = dy[i] * up[i] * g[i].slope, dUp[i] = dy[i] * g[i].y;
    store(a.y.row(r) + c, n, dGate);
    store(a.y.row(r) + a.cols + c, n, dUp);
  }
}
BOTH(glu_grad, Elements)

template <class T, class From> DEVICE void cast(const Elements<T, From> &a) {
  EACH_VEC(a.rows, a.cols) {
    Vec<From> x = load(a.a.row(r) + c, n);
    float y[VecLen];
    EIGHT(i) y[i] = x[i];
    store(a.y.row(r) + c, n, y);
  }
}
KERNEL(cast_f32_bf16, Elements<bf16, float>) { cast(a); }
KERNEL(cast_bf16_f32, Elements<float, bf16>) { cast(a); }

// Copies keep the bits of a NaN.
template <class T> DEVICE void copy(const Elements<T> &a) {
  EACH_VEC(a.rows, a.cols) store(a.y.row(r) + c, n, load(a.a.row(r) + c, n));
}
BOTH(copy, Elements)

template <class T> DEVICE void fill(const Elements<T> &a) {
  float y[VecLen];
  EIGHT(i) y[i] = a.factor;
  EACH_VEC(a.rows, a.cols) store(a.y.row(r) + c, n, y);
}
BOTH(fill, Elements)
KERNEL(fill_f64, Elements<double>) {
  EACH(a.rows, a.cols) a.y.row(r)[c] = a.factor;
}

// Rotates pairs of elements of each head by the angle of the row's position. A thread has eight pairs.
template <class T> struct Rope {
  uint64_t size;
  Mat<T> x;
  Mat<const float> table; // cosines, then sines
  const int *pos;
  uint64_t *fault;
  int64_t rows;
  int heads, dim, half, interleaved, inverse, positions;
};

template <class T> DEVICE void rope(const Rope<T> &a) {
  int perHead = (a.half + VecLen - 1) / VecLen;
  EACH(a.rows, a.heads * perHead) {
    int pos = a.pos[r], j = (int)c % perHead * VecLen, n = a.half - j;
    if (pos < 0 || pos >= a.positions) {
      report(a.fault, BadPosition, r, pos);
      continue;
    }
    T *first = a.x.row(r) + (int)c / perHead * a.dim + (a.interleaved ? 2 * j : j), *second = first + (a.interleaved ? VecLen : a.half);
    int inFirst = a.interleaved ? 2 * n : n, inSecond = a.interleaved ? 2 * n - VecLen : n;
    Vec<T> u = load(first, inFirst), v = load(second, inSecond);
    Vec<float> cos = load(a.table.row(pos) + j, n), sin = load(a.table.row(pos) + a.half + j, n);
    float sign = a.inverse ? -1 : 1, both[2][VecLen];
    if (a.interleaved) {
      EIGHT(i) {
        float x = (i < 4 ? u : v)[i % 4 * 2], y = (i < 4 ? u : v)[i % 4 * 2 + 1], s = sign * sin[i];
        both[i / 4][i % 4 * 2] = x * cos[i] - y * s, both[i / 4][i % 4 * 2 + 1] = y * cos[i] + x * s;
      }
    } else {
      EIGHT(i) both[0][i] = u[i] * cos[i] - v[i] * (sign * sin[i]), both[1][i] = v[i] * cos[i] + u[i] * (sign * sin[i]);
    }
    store(first, inFirst, both[0]);
    store(second, inSecond, both[1]);
  }
}
BOTH(rope, Rope)
