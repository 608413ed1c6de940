// Prints llama.cpp's logits after some tokens, computed in fp32. Usage: gguf_logits FILE ID...
#include <llama.h>
#include <stdio.h>
#include <stdlib.h>

int main(int argc, char **argv) {
  llama_backend_init();
  ggml_backend_load_all();
  struct llama_model *model = llama_model_load_from_file(argv[1], llama_model_default_params());
  if (!model) return 1;
  struct llama_context_params settings = llama_context_default_params();
  settings.n_ctx = 256;
  settings.n_threads = settings.n_threads_batch = 1;
  settings.type_k = settings.type_v = GGML_TYPE_F32;
  settings.flash_attn_type = LLAMA_FLASH_ATTN_TYPE_DISABLED;
  struct llama_context *context = llama_init_from_model(model, settings);
  llama_token ids[256];
  int n = 0;
  for (; n + 2 < argc && n < 256; n++) ids[n] = atoi(argv[n + 2]);
  if (!context || llama_decode(context, llama_batch_get_one(ids, n))) return 1;
  const float *logits = llama_get_logits_ith(context, -1);
  for (int i = 0; i < llama_vocab_n_tokens(llama_model_get_vocab(model)); i++) printf("%.5f\n", logits[i]);
  return 0;
}
