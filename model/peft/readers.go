package peft

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
)

// What other programs take of an adapter's folder, as their sources say. vLLM: vllm/lora/peft_helper.py, utils.py and
// lora_model.py, and the ranks of vllm/config/lora.py. LoRAX: server/lorax_server/adapters/lora.py. llama.cpp:
// convert_lora_to_gguf.py and src/llama-adapter.cpp.

// vLLMRanks are the values that vLLM's --max-lora-rank can have, the usual one first that is large enough for most.
var vLLMRanks = []int{16, 32, 64, 128, 256, 320, 512}

// Readers says in lines for the user which programs do not take an adapter as it was trained, and what to do.
// There are none for an adapter that all of them take.
func Readers(lora adapter.Config, c config.Config) (lines []string) {
	modules, err := lora.Modules(c)
	if err != nil {
		return nil
	}
	own, _ := lora.Own(c) // who trains the adapter reports the error
	const merge = "; output.merged: true writes a whole model, which all of them take"
	switch {
	case slices.ContainsFunc(modules, func(m adapter.Module) bool { return lora.LostInPEFT(c, m) }):
		return []string{"peft takes gate_proj, up_proj and down_proj of a " + c.Family + " model for its routed experts, and loads the adapter without those of MLPs and shared experts" + merge}
	case lora.IA3:
		return []string{"the adapter is for peft: vLLM, LoRAX and llama.cpp have no IA3" + merge}
	case lora.DoRA:
		return []string{"the adapter is for peft: vLLM, LoRAX and llama.cpp have no DoRA" + merge}
	case len(lora.Tokens) > 0:
		return []string{"the adapter is for peft: vLLM, LoRAX and llama.cpp take no rows of an embedding (adapter.trainTokens)" + merge}
	case len(own) > 0:
		return []string{"the adapter is for peft: vLLM refuses files with parts of the model itself (adapter.alsoTrain), and LoRAX and llama.cpp refuse them or leave them out" + merge}
	}
	rank := 0
	for _, m := range modules {
		rank = max(rank, m.Rank)
	}
	if at := slices.IndexFunc(vLLMRanks, func(most int) bool { return rank <= most }); at < 0 {
		lines = append(lines, fmt.Sprintf("vLLM takes adapters up to rank %d, and this one has %d%s", vLLMRanks[len(vLLMRanks)-1], rank, merge))
	} else if at > 0 {
		lines = append(lines, fmt.Sprintf("vLLM takes an adapter of rank %d with --max-lora-rank %d", rank, vLLMRanks[at]))
	}
	if some := inSomeLayers(modules, c.Layers); len(some) > 0 {
		lines = append(lines, fmt.Sprintf("LoRAX leaves out adapters that only some layers have, here those of %s%s", strings.Join(some, ", "), merge))
	}
	return lines
}

// inSomeLayers lists the ends of the names of modules that are adapted in some of the layers.
func inSomeLayers(modules []adapter.Module, layers int) (ends []string) {
	count := map[string]int{}
	for _, m := range modules {
		end := m.Name[strings.LastIndexByte(m.Name, '.')+1:]
		if count[end]++; count[end] == 1 {
			ends = append(ends, end)
		}
	}
	return slices.DeleteFunc(ends, func(end string) bool { return count[end]%layers == 0 })
}
