package jobspec

import (
	"reflect"
	"strings"
	"sync"

	"github.com/skein-ml/skein/internal/spelling"
)

// Key is one key of the job file, or one section of it.
type Key struct {
	Path    string // "train.optimizer.learningRate"
	Section bool   // the key is a section with other keys, and has no value
	Type    string // as in the reference: "number", "text", …
	Doc     string
}

// Keys lists every key of the job file in its order. A section comes before its keys. The adapters of a job that trains
// several are not in it: for clusters they are jobs of their own.
func Keys() []Key { return allKeys() }

var allKeys = sync.OnceValue(func() []Key { return keysOf(reflect.TypeFor[Job](), "") })

func keysOf(t reflect.Type, prefix string) []Key {
	var keys []Key
	for _, f := range fieldsOf(t) {
		path := join(prefix, f.key)
		if f.typ == entriesType {
			continue
		}
		if isSection(f.typ) {
			keys = append(keys, Key{Path: path, Section: true})
			keys = append(keys, keysOf(f.typ, path)...)
			continue
		}
		keys = append(keys, Key{Path: path, Type: typeOf(path, f.typ), Doc: f.doc})
	}
	return keys
}

// field is the field of a struct that belongs to a key of the file.
type field struct {
	index int
	key   string
	doc   string
	typ   reflect.Type // type of the value, without pointers
}

func fieldsOf(t reflect.Type) []field {
	var fields []field
	for i := range t.NumField() {
		f := t.Field(i)
		key, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if !f.IsExported() || key == "" || key == "-" || f.Tag.Get("file") == "-" {
			continue
		}
		typ := f.Type
		if typ.Kind() == reflect.Pointer {
			typ = typ.Elem()
		}
		fields = append(fields, field{i, key, f.Tag.Get("doc"), typ})
	}
	return fields
}

var (
	textType       = reflect.TypeFor[text]()
	validationType = reflect.TypeFor[Validation]()
)

func isSection(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && t != validationType && !reflect.PointerTo(t).Implements(textType)
}

// typeOf is the type of a key in words. Of all intervals only one may be a time.
func typeOf(path string, t reflect.Type) string {
	if path == keyInTime {
		return "interval or time"
	}
	return typeName(t)
}

func typeName(t reflect.Type) string {
	switch {
	case t == validationType:
		return "text, list or share"
	case t == reflect.TypeFor[ByteSize]():
		return "size"
	case t == reflect.TypeFor[Steps]():
		return "interval"
	case t == reflect.TypeFor[MicroBatch]():
		return "auto or whole number"
	}
	switch t.Kind() {
	case reflect.Bool:
		return "true or false"
	case reflect.Float64:
		return "number"
	case reflect.Slice:
		return "text or list"
	case reflect.String:
		return "text"
	default:
		return "whole number"
	}
}

func join(prefix, key string) string {
	if prefix == "" {
		return key
	}
	return prefix + "." + key
}

// elsewhere maps names of settings in other trainers to paths in the job file. Their spelling is too different for
// nearest to find them.
var elsewhere = map[string]string{
	"lr": "train.optimizer.learningRate", "batchsize": "train.globalBatch", "numtrainepochs": "train.epochs", "numepochs": "train.epochs", "nepochs": "train.epochs",
	"perdevicetrainbatchsize": "train.microBatch", "maxsteps": "train.steps", "maxseqlength": "data.sequenceLength",
	"maxlength": "data.sequenceLength", "seqlen": "data.sequenceLength", "seqlength": "data.sequenceLength", "maxseqlen": "data.sequenceLength",
	"sequencelen": "data.sequenceLength", "cutofflen": "data.sequenceLength", "contextlength": "data.sequenceLength", "blocksize": "data.sequenceLength",
	"gradientcheckpointing": "train.activationCheckpointing", "gradientclip": "train.optimizer.clip",
	"maxgradnorm": "train.optimizer.clip", "dtype": "train.precision", "bf16": "train.precision", "outputdir": "output.export",
	"basemodel": "model.base", "dataset": "data.train", "savesteps": "checkpoint.every", "evalsteps": "eval.every",
	"savetotallimit": "checkpoint.keep", "warmup": "train.schedule.warmupSteps", "lrschedulertype": "train.schedule.kind",
	"samplepacking": "data.packing", "zerostage": "cluster.zero", "gpus": "cluster.worldSize", "nprocpernode": "cluster.worldSize",
	"momentum": "train.optimizer.beta1", "adamepsilon": "train.optimizer.epsilon", "eps": "train.optimizer.epsilon",
	"r": "adapter.rank", "lorar": "adapter.rank", "loraalpha": "adapter.alpha", "targetmodules": "adapter.targets", "loratargetmodules": "adapter.targets",
	"userslora": "adapter.rankStabilized", "loradropout": "adapter.dropout", "residpdrop": "train.dropout", "hiddendropout": "train.dropout", "labelsmoothingfactor": "train.labelSmoothing", "earlystoppingpatience": "train.stopEarly.patience", "earlystoppingthreshold": "train.stopEarly.leastGain",
	"model": "model.base", "modelname": "model.base", "modelnameorpath": "model.base", "data": "data.train", "datasetname": "data.train", "datasetpath": "data.train",
	"trainfile": "data.train", "validationfile": "data.validation", "evaldataset": "data.validation", "valsetsize": "data.validation", "testsize": "data.validation",
	"desirableweight": "train.loss.goodWeight", "undesirableweight": "train.loss.badWeight", "numgenerations": "train.loss.group", "maxcompletionlength": "train.loss.maxNewTokens", "losstype": "train.loss.kind",
	"gradientaccumulationsteps": "train.globalBatch", "loadin4bit": "model.quantize", "lorarank": "adapter.rank",
	"earlystopping": "train.stopEarly.metric", "metricforbestmodel": "train.stopEarly.metric", "loadbestmodelatend": "output.best",
}

// KeyNamed returns the path of the key that has a name, or that does what a setting of that name does in other
// trainers; "" if there is none. It takes learning-rate and learning_rate for learningRate.
func KeyNamed(name string) string {
	squashed := squash(name)
	if path, ok := elsewhere[squashed]; ok {
		return path
	}
	for _, k := range allKeys() {
		if _, last := split(k.Path); !k.Section && squash(last) == squashed {
			return k.Path
		}
	}
	return ""
}

// nearest returns the known path that the user most likely meant by an unknown one, or "" if none is similar. The
// last part of the path counts most, because people know the name of a setting better than its section.
func nearest(unknown string) string {
	section, name := split(unknown)
	squashed := squash(name)
	path, foreign := elsewhere[squashed]
	best, bestCost := "", 1<<30
	for _, k := range allKeys() {
		parent, last := split(k.Path)
		letters := spelling.Distance(squashed, squash(last))
		if letters == 0 && parent == section {
			return k.Path // such as learning_rate, in the right section
		}
		if letters > max(1, min(len(squashed), len(last))/3) {
			continue
		}
		// A wrong letter in the name costs more than a wrong section. The section decides between keys whose names
		// are equally similar.
		cost := letters*100 + spelling.Distance(strings.ToLower(section), strings.ToLower(parent))
		if letters == 1 && parent == section { // a single wrong letter in an otherwise right path
			cost = 1
		}
		if cost < bestCost {
			best, bestCost = k.Path, cost
		}
	}
	if foreign {
		return path
	}
	return best
}

func split(path string) (section, name string) {
	i := strings.LastIndexByte(path, '.')
	if i < 0 {
		return "", path
	}
	return path[:i], path[i+1:]
}

// squash removes underscores, dashes and capitals, so that learning_rate and learningRate become equal.
func squash(name string) string {
	return strings.ToLower(strings.NewReplacer("_", "", "-", "").Replace(name))
}
