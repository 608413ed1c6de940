package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/gguf"
	"github.com/skein-ml/skein/model/peft"
	"github.com/skein-ml/skein/worker/pretrained"
)

// The formats of skein export.
const (
	formatHF   = "hf"
	formatGGUF = "gguf"
	// formatAdapter is an adapter without its base.
	formatAdapter = "gguf-adapter"
)

// ggufTypes are GGUF's names of what --dtype may say.
var ggufTypes = map[string]string{"bf16": "BF16", "fp16": "F16", "fp32": "F32", "q8_0": "Q8_0", "q4_k_m": "Q4_K_M"}

// ggufName tells whether a path is named as a GGUF file is.
func ggufName(path string) bool { return strings.EqualFold(filepath.Ext(path), ".gguf") }

func checkFormat(format, output string) error {
	if err := oneOf("format", format, formatHF, formatGGUF, formatAdapter); err != nil {
		return err
	}
	return oneOf("output", output, outputText, outputJSON)
}

// ggufExported is the result of skein export where it writes a GGUF file.
type ggufExported struct {
	File   string `json:"file"`
	Format string `json:"format"`
	Step   *int64 `json:"step,omitempty"` // of a checkpoint
	DType  string `json:"dtype"`
	Bytes  int64  `json:"bytes"`
}

// ggufConfig is skein export to a GGUF file.
type ggufConfig struct {
	exportConfig
	Format string // "": an adapter by itself where Store is one and DType is open, otherwise a whole model
	DType  string // "": bf16
}

// runExportGGUF writes a model, an adapter with or without its base, or a checkpoint as one GGUF file.
func runExportGGUF(ctx context.Context, std streams, eng engine, cfg ggufConfig, cluster clusterFlags, output string) (err error) {
	if cfg.DType != "" && cfg.Format != formatAdapter {
		if err := oneOf("dtype", cfg.DType, slices.Sorted(maps.Keys(ggufTypes))...); err != nil {
			return err
		}
	}
	if there, err := vfs.Exists(vfs.OS, cfg.Dir); err != nil {
		return err
	} else if there {
		return fmt.Errorf("%s: %w", cfg.Dir, gguf.ErrExists)
	}
	if ofHub(cfg.Store) {
		named := importConfig{Model: cfg.Store}
		if err := named.fetch(ctx, std); err != nil {
			return err
		}
		cfg.Store = named.Model
	}
	if !isModel(cfg.Store) {
		word := cfg.Store
		if cfg.Store, err = findStore(ctx, std, cluster, word); err != nil {
			return err
		}
		if cfg.Store != word || !isModelFolder(word) { // a model may have the name that a job could have
			return exportStepGGUF(ctx, std, eng, cfg, output)
		}
	}
	return cfg.write(std, cfg.Store, "of "+cfg.Store, nil, output)
}

// exportStepGGUF writes a checkpoint, which passes through a folder, in fp32 so that it is rounded once.
func exportStepGGUF(ctx context.Context, std streams, eng engine, cfg ggufConfig, output string) (err error) {
	folder := cfg.exportConfig
	if err := findBest(std, &folder); err != nil {
		return whichStore(err)
	}
	beside := filepath.Dir(cfg.Dir)
	if vfs.Scheme(cfg.Dir) != "" {
		beside = os.TempDir()
	}
	temp, err := os.MkdirTemp(beside, ".skein-export-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(temp)) }()
	folder.DType, folder.MaxShard, folder.Here = jobspec.DTypeFP32, 5<<30, cfg.Format != formatAdapter
	folder.Dir = filepath.Join(temp, "model")
	step, err := exportStep(ctx, std, eng, folder)
	if err != nil {
		return whichStore(err)
	}
	return cfg.write(std, folder.Dir, fmt.Sprintf("with the weights of step %d", step), &step, output)
}

// write makes the file of a model's folder, and says what it is.
func (cfg ggufConfig) write(std streams, model, of string, step *int64, output string) error {
	m, err := pretrained.Open(model)
	if err != nil {
		return err
	}
	r := ggufExported{File: cfg.Dir, Format: cfg.Format, Step: step, DType: cmp.Or(cfg.DType, "bf16")}
	if r.Format == "" {
		r.Format = formatGGUF
		if cfg.DType == "" && m.IsAdapter() {
			r.Format = formatAdapter
		}
	}
	what, end := "a whole model", std.during("writing the GGUF file")
	if r.Format == formatAdapter {
		r.DType = "fp32" // as small as it is
		what = "an adapter by itself"
		if err = m.WriteGGUFAdapter(r.File); err != nil && cfg.Format == "" && strings.HasSuffix(err.Error(), "a whole model of it") {
			err = fmt.Errorf("%w, and --format gguf a file of that", err)
		}
	} else {
		err = m.WriteGGUF(r.File, ggufTypes[r.DType])
	}
	end()
	if err := errors.Join(err, m.Close()); err != nil {
		return err
	}
	info, err := vfs.OS.Stat(r.File)
	if err != nil {
		return err
	}
	r.Bytes = info.Size()
	text := fmt.Sprintf("exported %s: %s %s, %s", r.File, what, of, r.DType)
	if r.Format == formatAdapter {
		text += "; llama.cpp takes it beside its base (--lora), and --format gguf writes both as a whole model"
	}
	return std.report(output, r, text+"\n")
}

// isModel tells whether a path written with a slash, or that of a file, is a model and no store of checkpoints.
func isModel(path string) bool {
	info, err := vfs.OS.Stat(path)
	switch {
	case err != nil:
		return false
	case !info.IsDir():
		return true
	case !strings.ContainsAny(path, `/\`):
		return false // a job's name
	}
	return isModelFolder(path)
}

// isModelFolder tells whether a folder is a model or an adapter.
func isModelFolder(path string) bool {
	if there, err := vfs.Exists(vfs.OS, filepath.Join(path, "config.json")); err == nil && there {
		return true
	}
	adapter, err := peft.Find(vfs.OS, path)
	return err == nil && adapter != ""
}
