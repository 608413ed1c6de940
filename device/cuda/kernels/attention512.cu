#include "attention.h"

ATTENTION(bf16_512, bf16, 512, 32, 16)
ATTENTION(f32_512, float, 512, 16, 8)
