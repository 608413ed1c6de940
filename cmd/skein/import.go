package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/hf"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/pretrained"
)

// importConfig is skein import.
type importConfig struct {
	Model    string // a GGUF file, or a Hugging Face folder to convert
	Base     string // of an adapter, if not the one that it names
	Dir      string
	Share    float64 // of the way from Base to Model; 0 and 1 are the whole way
	DType    jobspec.DType
	MaxShard jobspec.ByteSize
}

// imported is the result of skein import.
type imported struct {
	Dir          string   `json:"dir"`
	Architecture string   `json:"architecture"`
	Parameters   int64    `json:"parameters"`
	Tensors      int      `json:"tensors"`
	DType        string   `json:"dtype"`
	Notices      []string `json:"notices,omitempty"`
}

func newImport(std streams) *cobra.Command {
	var cfg importConfig
	var dtype, maxShard, output string
	c := &cobra.Command{
		Use:   "import MODEL DIR",
		Short: "Turn a GGUF file into a Hugging Face folder",
		Long: `Convert a GGUF file to a Hugging Face folder with weights, config, tokenizer and chat
template, or change the type of such a folder. An adapter is merged into its base.
MODEL may be a name on the hub, such as HuggingFaceTB/SmolLM2-135M-Instruct.
F32, F16, BF16, Q2_K to Q8_0 and IQ4 are read. DIR must not exist, and is written
atomically.`,
		Example: `  skein import SmolLM2-135M-Instruct.Q4_1.gguf ./SmolLM2-135M-Instruct
  skein import model.gguf ./model-fp32 --dtype fp32`,
		Args: args("MODEL", "DIR"),
		RunE: func(c *cobra.Command, args []string) error {
			cfg.Model, cfg.Dir = args[0], args[1]
			return runImport(c.Context(), std, cfg, dtype, maxShard, output)
		},
	}
	baseFlag(c, &cfg.Base)
	weightFlags(c, &dtype, &maxShard)
	outputFlag(c, &output)
	return c
}

func runImport(ctx context.Context, std streams, cfg importConfig, dtype, maxShard, output string) error {
	if err := oneOf("output", output, outputText, outputJSON); err != nil {
		return err
	}
	var err error
	if cfg.DType, cfg.MaxShard, err = parseWeights(dtype, maxShard); err != nil {
		return err
	}
	if err := cfg.fetch(ctx, std); err != nil {
		return err
	}
	r, err := cfg.write(std)
	if err != nil {
		return err
	}
	return std.report(output, r, r.text("imported"))
}

// fetch puts paths in place of names of a hub.
func (cfg *importConfig) fetch(ctx context.Context, std streams) (err error) {
	progress := std.progress("fetching the model")
	defer progress.Close()
	cfg.Model, cfg.Base, err = admit.FetchModel(ctx, admit.Env{Program: version, Emit: progress.Emit}, cfg.Model, cfg.Base)
	return err
}

// write writes the model as a Hugging Face folder.
func (cfg importConfig) write(std streams) (imported, error) {
	defer std.during("writing the model")()
	open := func() (*pretrained.Model, error) { return pretrained.OpenOver(cfg.Model, cfg.Base) }
	if cfg.Share != 0 && cfg.Share != 1 {
		open = func() (*pretrained.Model, error) { return pretrained.OpenBetween(cfg.Base, cfg.Model, cfg.Share) }
	}
	base, err := open()
	if err != nil {
		return imported{}, err
	}
	defer base.Close()
	options := hf.Options{DType: hf.BF16, ShardBytesMax: int64(cfg.MaxShard), SideFiles: base.Side}
	if cfg.DType == jobspec.DTypeFP32 {
		options.DType = hf.F32
	}
	if err := hf.Export(filepath.Clean(cfg.Dir), base, options); err != nil {
		return imported{}, err
	}
	c := base.Config()
	return imported{
		Dir: cfg.Dir, Architecture: c.Family, Parameters: c.Params(), Tensors: len(c.Tensors()), DType: string(cfg.DType), Notices: base.Notices,
	}, nil
}

func (r imported) text(done string) string {
	var b strings.Builder
	for _, n := range r.Notices {
		fmt.Fprintf(&b, "note: %s\n", n)
	}
	fmt.Fprintf(&b, "%s %s: %s, %s parameters in %d tensors, %s\n", done, r.Dir, r.Architecture, console.Count(r.Parameters), r.Tensors, r.DType)
	return b.String()
}
