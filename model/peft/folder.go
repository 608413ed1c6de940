// Package peft reads and writes adapters in the folder layout of peft: adapter_config.json and
// adapter_model.safetensors. An adapter merged into its base is a model like any other. Its weights are computed
// when they are read, in fp32; code that stores them rounds them once.
package peft

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/hf"
)

const (
	configFile  = "adapter_config.json"
	weightsFile = "adapter_model.safetensors"
	pickleFile  = "adapter_model.bin"
	// RecordFile is the file in which Skein records the base of an adapter that it trained. Other programs ignore
	// it.
	RecordFile = "skein_adapter.json"

	configBytesMax = 4 << 20
	prefix         = "base_model.model." // begins all names in the files
)

// Folder is an opened adapter. Methods other than Close may be called from several goroutines.
type Folder struct {
	dir      string
	settings settings
	record   record
	side     map[string][]byte
	file     *hf.Tensors
	modules  map[string]parts
}

// parts are the names of the tensors that the file has for one module, by kind.
type parts map[part]string

// part is a kind of tensor: the end of the tensor's name, after that of its module.
type part string

const (
	partA, partB, partBBias part = ".lora_A.weight", ".lora_B.weight", ".lora_B.bias"
	partTableA, partTableB  part = ".lora_embedding_A", ".lora_embedding_B" // A and B of an embedding
	partMagnitude           part = ".lora_magnitude_vector"                 // DoRA
	partGate                part = ".ia3_l"
	partTokens              part = ".token_adapter.trainable_tokens_delta" // rows of an embedding that were trained
	partFrozen              part = ".base_layer.weight"                    // a copy of the base's matrix, which peft adds
	partBaseBias            part = ".base_layer.bias"                      // the module's bias, trained with the adapter
	partWeight, partBias    part = ".weight", ".bias"                      // the module's own tensors, trained whole
	partCorrection          part = config.CorrectionSuffix                 // of a router that was trained whole
)

// allParts lists longer endings first, so that the first that fits a name is the right one.
var allParts = []part{partA, partB, partBBias, partTableA, partTableB, partMagnitude, partGate, partTokens, partFrozen, partBaseBias, partWeight, partBias, partCorrection}

// Find returns the folder in dir that holds an adapter, "" if there is none. That is dir itself or, as peft saves
// adapters with a name, the only folder in dir that has one. A folder with a whole model counts as a model, even if
// it also has an adapter.
func Find(fsys vfs.FS, dir string) (string, error) {
	there := func(names ...string) bool {
		found, err := vfs.Exists(fsys, filepath.Join(names...))
		return err == nil && found
	}
	if there(dir, "model.safetensors") || there(dir, "model.safetensors.index.json") {
		return "", nil
	}
	if there(dir, configFile) {
		return dir, nil
	}
	if there(dir, "config.json") {
		return "", nil
	}
	names, err := fsys.ReadDir(dir)
	if err != nil {
		return "", nil // dir is no folder, which the caller reports
	}
	var found []string
	for _, name := range names {
		if !strings.HasPrefix(name, ".") && there(dir, name, configFile) {
			found = append(found, name)
		}
	}
	switch len(found) {
	case 0:
		return "", nil
	case 1:
		return filepath.Join(dir, found[0]), nil
	}
	return "", fmt.Errorf("adapter %s: the folder holds several adapters, %s; name one of them", dir, strings.Join(found, ", "))
}

// Open reads an adapter's settings and the header of its weights. If Skein does not understand one of the tensors,
// the error names it. [Merge] checks whether the tensors fit a base.
func Open(dir string) (*Folder, error) { return OpenFS(vfs.OS, dir) }

// OpenFS is Open on the given file system.
func OpenFS(fsys vfs.FS, dir string) (*Folder, error) {
	at, err := Find(fsys, dir)
	if err != nil {
		return nil, err
	}
	f := &Folder{dir: at, modules: map[string]parts{}}
	if at == "" {
		f.dir = dir
	}
	if err := f.open(fsys, dir); err != nil {
		return nil, errors.Join(fmt.Errorf("adapter %s: %w", dir, err), f.Close())
	}
	return f, nil
}

func (f *Folder) open(fsys vfs.FS, outer string) error {
	data, err := vfs.ReadFile(fsys, filepath.Join(f.dir, configFile), configBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s is missing; name the folder of an adapter", configFile)
	} else if err != nil {
		return err
	}
	if f.settings, err = parseSettings(data); err != nil {
		return fmt.Errorf("%s: %w", configFile, err)
	}
	if f.record, err = readRecord(fsys, f.dir); err != nil {
		return err
	}
	if f.side, err = hf.ReadSideFiles(fsys, f.dir); err != nil {
		return err
	}
	if len(f.side) == 0 && outer != f.dir { // peft saves the tokenizer in the folder above those of named adapters
		if f.side, err = hf.ReadSideFiles(fsys, outer); err != nil {
			return err
		}
	}
	f.file, err = hf.OpenTensors(fsys, filepath.Join(f.dir, weightsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return f.noWeights(fsys)
	} else if err != nil {
		return err
	}
	return f.sort()
}

// noWeights explains what is wrong with a folder without safetensors weights.
func (f *Folder) noWeights(fsys vfs.FS) error {
	if there, err := vfs.Exists(fsys, filepath.Join(f.dir, pickleFile)); err != nil || !there {
		return fmt.Errorf("%s is missing; fetch the adapter again", weightsFile)
	}
	return fmt.Errorf("%s is a pickle, which can run code when it is read, so it is not; convert it: python3 -c "+
		`"import torch; from safetensors.torch import save_file; d='%s/'; save_file({k: v.contiguous() for k, v in torch.load(d+'%s', map_location='cpu', weights_only=True).items()}, d+'%s', {'format': 'pt'})"`,
		pickleFile, f.dir, pickleFile, weightsFile)
}

// sort assigns each tensor to its module.
func (f *Folder) sort() error {
	if f.settings.precedes() {
		return f.checkPrompt()
	}
	for _, name := range f.file.Names() {
		module, ok := strings.CutPrefix(name, prefix)
		if !ok {
			return fmt.Errorf("tensor %q is of no adapter that can be merged: names begin with %s", clip(name), prefix)
		}
		i := slices.IndexFunc(allParts, func(p part) bool { return strings.HasSuffix(module, string(p)) })
		if i < 0 {
			return fmt.Errorf("tensor %q is none that an adapter of type %s has here; merge the adapter with peft, and name that model", clip(name), f.settings.kind)
		}
		module = strings.TrimSuffix(module, string(allParts[i]))
		if f.modules[module] == nil {
			f.modules[module] = parts{}
		}
		f.modules[module][allParts[i]] = name
	}
	if len(f.modules) == 0 {
		return fmt.Errorf("%s holds no tensors; the adapter was saved before its weights were gathered, so save it again", weightsFile)
	}
	return nil
}

// Dir is the folder with the adapter's files.
func (f *Folder) Dir() string { return f.dir }

// SideFiles are the files of the tokenizer and others beside the adapter, by name. Callers must not change them.
func (f *Folder) SideFiles() map[string][]byte { return f.side }

// Bases returns the places where the adapter's base may be: first those that [configFile] names, because people and peft
// edit that, then the one of [RecordFile]. Relative paths are tried from the adapter's own folder and from the working
// folder. Name and revision are those of configFile; they may be those of a model on Hugging Face's hub.
func (f *Folder) Bases() (paths []string, name, revision string) {
	if name = f.settings.base; name != "" {
		if !filepath.IsAbs(name) && vfs.Scheme(name) == "" {
			paths = append(paths, filepath.Join(f.dir, name))
		}
		paths = append(paths, name)
	}
	if recorded, _ := f.Recorded(); recorded != "" {
		paths = append(paths, recorded)
	}
	return paths, name, f.settings.revision
}

// Recorded is what [RecordFile] says of the base: its path, and its [Hash], which [Merge] checks. Both may be "".
func (f *Folder) Recorded() (path, hash string) {
	if path = f.record.Base.Path; path != "" {
		path = filepath.Join(f.dir, path)
	}
	return path, f.record.Base.Hash
}

// Close closes the weights.
func (f *Folder) Close() error {
	if f.file == nil {
		return nil
	}
	return f.file.Close()
}

// record is the content of RecordFile.
type record struct {
	Format  string `json:"format"` // recordFormat
	Version int    `json:"version"`
	Base    struct {
		Path string `json:"path,omitempty"` // relative to the adapter's folder
		Hash string `json:"hash,omitempty"` // see [Hash]
	} `json:"base"`
}

const (
	recordFormat  = "skein adapter"
	recordVersion = 1
)

// readRecord reads RecordFile, which is there if Skein wrote the adapter.
func readRecord(fsys vfs.FS, dir string) (r record, err error) {
	data, err := vfs.ReadFile(fsys, filepath.Join(dir, RecordFile), configBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	} else if err != nil {
		return r, err
	}
	if err := json.Unmarshal(data, &r); err != nil || r.Format != recordFormat {
		return r, fmt.Errorf("%s is damaged; without it the adapter is read like one of peft", RecordFile)
	}
	if r.Version > recordVersion {
		return r, fmt.Errorf("%s has version %d, and this program reads up to %d; install a newer one", RecordFile, r.Version, recordVersion)
	}
	return r, nil
}
