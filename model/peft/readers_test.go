package peft

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/modeltest"
)

// folder is what other programs read of an adapter.
type folder struct {
	Rank        *float64       `json:"r"`
	Alpha       *float64       `json:"lora_alpha"`
	Targets     []string       `json:"target_modules"`
	Saved       []string       `json:"modules_to_save"`
	Bias        string         `json:"bias"`
	BiasOfB     bool           `json:"lora_bias"`
	DoRA        bool           `json:"use_dora"`
	Stabilized  bool           `json:"use_rslora"`
	Ranks       map[string]int `json:"rank_pattern"`
	Alphas      map[string]int `json:"alpha_pattern"`
	Replication any            `json:"layer_replication"`

	shapes map[string][]int64
	layers int
}

// modules are the modules that have both matrices, by the end of their names, and the names of all other tensors.
func (f folder) modules() (complete map[string]int, others []string) {
	complete = map[string]int{}
	for name := range f.shapes {
		module, isA := strings.CutSuffix(name, ".lora_A.weight")
		if _, ok := f.shapes[module+".lora_B.weight"]; isA && ok {
			complete[module[strings.LastIndexByte(module, '.')+1:]]++
		} else if !strings.HasSuffix(name, ".lora_B.weight") {
			others = append(others, name)
		}
	}
	return complete, others
}

// programs say why a program does not take an adapter as it was trained, by the rules of its source; see [Readers].
var programs = map[string]func(folder) string{
	"vLLM": func(f folder) string {
		_, others := f.modules()
		switch {
		case f.Rank == nil || f.Alpha == nil || f.Targets == nil:
			return "a required key is missing"
		case f.Bias != "none" || f.BiasOfB || f.DoRA || f.Replication != nil:
			return "a bias, DoRA or replication"
		case len(slices.DeleteFunc(slices.Clone(f.Saved), func(m string) bool { return m == "classifier" || m == "score" })) > 0:
			return "modules_to_save"
		case *f.Rank > 16: // the usual --max-lora-rank
			return "the rank"
		case len(f.Ranks) > 0: // older versions read r alone
			return "ranks by pattern"
		case len(others) > 0:
			return others[0]
		}
		return ""
	},
	"LoRAX": func(f folder) string {
		complete, others := f.modules()
		for end, n := range complete {
			if n != f.layers {
				return fmt.Sprintf("%d layers have %s", n, end)
			}
		}
		switch {
		case f.Rank == nil || f.Alpha == nil || *f.Alpha != math.Trunc(*f.Alpha):
			return "r and lora_alpha have to be whole numbers"
		case len(f.Ranks)+len(f.Alphas) > 0:
			return "patterns are not read"
		case len(others) > 0:
			return others[0]
		}
		return ""
	},
	"llama.cpp": func(f folder) string {
		_, others := f.modules()
		switch {
		case f.Alpha == nil || f.Stabilized || len(f.Alphas) > 0: // older converters read lora_alpha alone
			return "the scale"
		case len(others) > 0: // norms are converted, and left out when the file is loaded
			return others[0]
		}
		return ""
	},
}

// written writes an adapter and reads it as other programs do.
func written(t *testing.T, c config.Config, lora adapter.Config) folder {
	t.Helper()
	groups, err := lora.Groups(c)
	if err != nil {
		t.Fatal(err)
	}
	fsys := vfs.NewMem()
	if err := Write("/x", lora, newRandom(c, groups, 3), Options{FS: fsys, Weights: newRandom(c, c.Groups(), 1)}); err != nil {
		t.Fatal(err)
	}
	text, err := vfs.ReadFile(fsys, "/x/"+configFile, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	f := folder{shapes: map[string][]int64{}, layers: c.Layers}
	if err := json.Unmarshal(text, &f); err != nil {
		t.Fatal(err)
	}
	opened, err := OpenFS(fsys, "/x")
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close()
	for _, name := range opened.file.Names() {
		f.shapes[name] = opened.file.Shape(name)
	}
	return f
}

func TestOtherProgramsTakeWhatIsWrittenOrTheUserIsTold(t *testing.T) {
	t.Parallel()
	c := configOf(t, models["llama"])
	for name, x := range map[string]struct {
		lora  adapter.Config
		taken bool // by all
	}{
		"plain":      {adapter.Config{Rank: 16, Alpha: 32}, true},
		"mixed":      {adapter.Config{Rank: 4, Alpha: 7, RankStabilized: true, Ranks: map[string]int{"v_proj": 2}, Alphas: map[string]float64{"o_proj": 1.5}}, true},
		"targets":    {adapter.Config{Rank: 4, Alpha: 8, Targets: []string{"q_proj", "up_proj"}}, true},
		"rank":       {adapter.Config{Rank: 17, Alpha: 8, Targets: []string{"o_proj"}}, false},
		"layers":     {adapter.Config{Rank: 4, Alpha: 8, Layers: []int{1}}, false},
		"one module": {adapter.Config{Rank: 4, Alpha: 8, Targets: []string{"q_proj", "layers.1.mlp.up_proj"}}, false},
		"dora":       {adapter.Config{Rank: 4, Alpha: 8, DoRA: true}, false},
		"ia3":        {adapter.Config{IA3: true}, false},
		"norms":      {adapter.Config{Rank: 4, Alpha: 8, Also: adapter.Selection{"norms"}}, false},
		"embedding":  {adapter.Config{Rank: 4, Alpha: 8, Also: adapter.Selection{"embedding"}}, false},
		"tokens":     {adapter.Config{Rank: 4, Alpha: 8, Tokens: []int32{3}}, false},
	} {
		f, told := written(t, c, x.lora), strings.Join(Readers(x.lora, c), "\n")
		for program, refuses := range programs {
			if why := refuses(f); (why != "") != strings.Contains(told, program) {
				t.Errorf("%s: %s does not take it (%q), and the user is told %q", name, program, why, told)
			}
		}
		if x.taken != (told == "") {
			t.Errorf("%s: the user is told %q", name, told)
		}
	}
}

func TestModulesThatPeftLooksForAreThoseThatWereTrained(t *testing.T) {
	t.Parallel()
	c := configOf(t, models["llama"])
	for also, want := range map[string][]string{
		"norms":             {"input_layernorm", "norm", "post_attention_layernorm"},
		"/^model.norm/":     {"model.norm"}, // norm would fit the other norms too
		"embedding":         {"embed_tokens", "lm_head"},
		"layers 1 norms":    {"model.layers.1.input_layernorm", "model.layers.1.post_attention_layernorm"},
		"/input_layernorm/": {"input_layernorm"},
	} {
		if f := written(t, c, adapter.Config{Rank: 4, Alpha: 8, Also: adapter.Selection{also}}); !slices.Equal(f.Saved, want) {
			t.Errorf("%s: modules_to_save is %v, want %v", also, f.Saved, want)
		}
	}
}

func TestMLPsThatPEFTWouldLeaveOutAreAdaptedOnlyByNameAndWithANote(t *testing.T) {
	c, lora := modeltest.Load(t, "deepseek-v3").Config, adapter.Config{Rank: 2, Alpha: 2}
	modules, err := lora.Modules(c)
	want := []string{"kv_a_proj_with_mqa", "kv_b_proj", "o_proj", "q_a_proj", "q_b_proj"}
	if got, lines := targets(c, modules), Readers(lora, c); err != nil || !slices.Equal(got, want) || len(lines) > 0 {
		t.Errorf("adapted are %q, with the notes %q: %v", got, lines, err)
	}
	lora.Targets = []string{"shared_experts.down_proj"}
	if lines := Readers(lora, c); len(lines) != 1 || !strings.Contains(lines[0], "routed experts") {
		t.Errorf("notes %q", lines)
	}
}
