// What attention over documents and over a cache have in common.
#pragma once
#include "vectors.h"

struct Heads {
  const int *cu; // document i is rows [cu[i], cu[i+1])
  int64_t rows;
  int docs, heads, kvHeads, dim, window;
  float scale, cap; // cap 0: none
  int sinks;        // a part of each softmax goes to no key
};

// e^x for the weight of a key, x ≤ 0. Where the rounding of x·log₂e matters, the weight does not.
DEVICE float weight_of(float x) { return two_to(x * LOG2E); }

// Below every score, and finite, so that keys that are not seen get the weight 0.
#define NO_SCORE -1e30f
