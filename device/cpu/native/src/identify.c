// What the processor says of itself.
#include "kernel.h"

// Identify runs the instruction CPUID.
struct identify {
  uint32_t *out;  // [4]: EAX, EBX, ECX, EDX
  int64_t leaf;
  int64_t subleaf;
};

KERNEL(AVX2, identify) {
  uint32_t *out = p->out;
  __asm__ volatile("cpuid" : "=a"(out[0]), "=b"(out[1]), "=c"(out[2]), "=d"(out[3]) : "a"((uint32_t)p->leaf), "c"((uint32_t)p->subleaf));
}
