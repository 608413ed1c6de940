package data

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/apache/arrow/go/v17/arrow/memory"

	"github.com/skein-ml/skein/data/source"
	"github.com/skein-ml/skein/internal/vfs"
)

// Spec describes a preparation.
type Spec struct {
	Train []string // files: paths or globs
	// Called is what the user calls Train, for errors; "" is data.train, as in a job file.
	Called string
	// Validation names files of their own, ValidationShare takes a share 0 < share < 1 of Train's examples by the hash of
	// their content; at most one of the two is given.
	Validation      []string
	ValidationShare float64

	Replay Replay // texts that are mixed into Train's

	Columns  Columns // the meaning of columns whose names do not tell it
	Roles    Roles   // the roles behind names that are not the usual ones
	Encoding string  // of text files that are not UTF-8 and do not say so
	SampleBy string  // the unit that is a row of plain text: line, paragraph or document; "" is line

	Template  Template // parts of examples that are made of text and columns
	Inherited bool     // Columns and Template apply only to files that have their columns, see [Spec.Inherit]

	Purpose      Purpose // of rows that are no plain examples
	AnswerTokens int     // for which a prompt has to leave room

	Learn          Learn   // the turns that are trained on; "" is Answers
	SequenceLength int     // T
	Packing        bool    // several documents in a pack, or one
	TooLong        TooLong // the way to handle longer examples; "" is split
	MaxBadLines    int     // bad lines that are skipped before preparation stops; 0: the first one stops it

	// Begun are content hashes of training data that the job may go on with. A data set with one of them is taken even if an
	// older release prepared it and this one would make other packs of the same rows.
	Begun []string

	// CacheDir holds prepared data sets, each in a folder named by the hash of its sources and settings.
	CacheDir string
	// Threads that tokenize; 0: one for each processor. They change the speed and nothing else.
	Threads int
	// Progress, if not nil, is told how many bytes of the sources have been read; from one goroutine.
	Progress func(read, total int64)
}

// EnsureDefaults fills in the fields that were left out.
func (s *Spec) EnsureDefaults() {
	if s.TooLong == "" {
		s.TooLong = Split
	}
	if s.Called == "" {
		s.Called = "data." + trainName
	}
	if s.Threads <= 0 {
		s.Threads = runtime.GOMAXPROCS(0)
	}
}

// Validate names the first conflict.
func (s *Spec) Validate() error {
	switch {
	case len(s.Train) == 0:
		return fmt.Errorf("%s names no file", s.Called)
	case s.SequenceLength < 2 || s.SequenceLength > maxSeqLen:
		return fmt.Errorf("data.sequenceLength is %d, must be 2 to %d", s.SequenceLength, maxSeqLen)
	case !(s.ValidationShare >= 0 && s.ValidationShare < 1): // NaN too
		return fmt.Errorf("data.validation takes a share of %v, must be above 0 and below 1", s.ValidationShare)
	case s.ValidationShare > 0 && len(s.Validation) > 0:
		return errors.New("data.validation is both a share and files; choose one")
	case s.MaxBadLines < 0:
		return fmt.Errorf("data.maxBadLines is %d, must not be negative", s.MaxBadLines)
	case s.CacheDir == "":
		return errors.New("no folder for prepared data")
	}
	if s.Encoding != "" {
		if err := source.CheckEncoding(s.Encoding); err != nil {
			return err
		}
	}
	if err := s.Learn.validate(); err != nil {
		return err
	}
	return errors.Join(s.TooLong.validate(), s.Replay.validate(), s.Mapping().Validate())
}

// Prepared are the data sets that Prepare made, or found in the cache.
type Prepared struct {
	Train, Validation string    // folders for Open; Validation is "" where there is none
	TrainManifest     *Manifest // of the data set in Train
	// ValidationManifest is that of the data set in Validation, or nil.
	ValidationManifest *Manifest
	Cached             bool // it was there already
}

// The folders of one preparation.
const (
	trainName      = "train"
	validationName = "validation"
	tempPrefix     = ".preparing-"
)

// Prepare turns the sources into data sets for training and validation, or finds that it has done so before. The result
// appears whole or not at all. Errors name file and line, or the option that is at odds with the data.
func Prepare(ctx context.Context, fsys vfs.FS, spec Spec, enc Encoder) (*Prepared, error) {
	return prepare(ctx, fsys, spec, enc, memory.DefaultAllocator)
}

// Find is Prepare for data that was prepared before; else it returns nil.
func Find(ctx context.Context, fsys vfs.FS, spec Spec, enc Encoder) (*Prepared, error) {
	j, err := newJob(ctx, fsys, spec, enc, memory.DefaultAllocator)
	if err != nil {
		return nil, err
	}
	return j.find(), nil
}

func prepare(ctx context.Context, fsys vfs.FS, spec Spec, enc Encoder, mem memory.Allocator) (*Prepared, error) {
	j, err := newJob(ctx, fsys, spec, enc, mem)
	if err != nil {
		return nil, err
	}
	if p := j.find(); p != nil {
		p.Cached = true
		return p, nil
	}
	final := j.folder(recipe)
	if err := j.make(ctx, final); err != nil {
		return nil, err
	}
	return j.load(final)
}

// newJob opens the sources.
func newJob(ctx context.Context, fsys vfs.FS, spec Spec, enc Encoder, mem memory.Allocator) (*job, error) {
	spec.EnsureDefaults()
	if err := spec.Validate(); err != nil {
		return nil, err
	}
	j := &job{fsys: fsys, spec: spec, enc: enc, info: enc.Info(), reading: spec.reading(), mem: mem}
	var err error
	if j.train, err = openSources(ctx, fsys, spec.Train, source.Train); err != nil {
		return nil, fmt.Errorf("%s: %w", spec.Called, err)
	}
	if len(spec.Validation) > 0 {
		if j.validation, err = openSources(ctx, fsys, spec.Validation, source.Validation); err != nil {
			return nil, fmt.Errorf("data.validation: %w", err)
		}
	}
	if spec.Replay.Share > 0 {
		if j.replay, err = openSources(ctx, fsys, spec.Replay.Files, source.Train); err != nil {
			return nil, fmt.Errorf("data.replay: %w", err)
		}
	}
	return j, nil
}

// job is one preparation.
type job struct {
	fsys              vfs.FS
	spec              Spec
	enc               Encoder
	info              EncoderInfo
	reading           *reading
	mem               memory.Allocator
	train, validation []Source
	replay            []Source
	mixer             *mixer // nil: nothing is mixed into the training data
	read, total       int64  // bytes, for Progress
}

// recipe goes up with every change that makes other packs of the same input. 2: rows with a label are refused, instructions come
// before a text that holds them too, system texts with a column of their own are read, tools lose keys that are null,
// calls and thoughts are rendered, a column that data.columns names is not replaced by another where its cell is empty,
// a dialogue that the assistant begins teaches no opening of a turn. 3: a turn ends after all of its message, not at
// the end token of a thought; an answer's special tokens are tokens unless the template uses them; tool calls are given to a
// template in the form that it takes; of the table of skein eval --save the reference is trained on; a file without the
// columns of data.columns is read by its own.
const recipe = 3

// folder is where a recipe's result lies.
func (j *job) folder(recipe int) string { return filepath.Join(j.spec.CacheDir, j.key(recipe)) }

// find looks in the cache for data sets that were prepared from the same; nil if there are none.
func (j *job) find() *Prepared {
	for r := recipe; r > 0 && len(j.spec.Begun) > 0; r-- {
		if m, err := ReadManifest(j.fsys, filepath.Join(j.folder(r), trainName)); err == nil && slices.Contains(j.spec.Begun, m.ContentHash) {
			if p, err := j.load(j.folder(r)); err == nil {
				return p
			}
		}
	}
	if p, err := j.load(j.folder(recipe)); err == nil {
		return p
	}
	return nil
}

// key names a preparation by everything that its result depends on.
func (j *job) key(recipe int) string {
	sums := func(sources []Source) (sums []string) {
		for _, s := range sources {
			sums = append(sums, s.SHA256)
		}
		return sums
	}
	of := map[string]any{ // a map is written with sorted keys
		"format": manifestVersion, "recipe": recipe, "train": sums(j.train), "validation": sums(j.validation), "share": j.spec.ValidationShare,
		"sequenceLength": j.spec.SequenceLength, "packing": j.spec.Packing, "tooLong": j.spec.TooLong, "maxBadLines": j.spec.MaxBadLines,
		"encoder": j.info,
	}
	var names []string
	for _, s := range slices.Concat(j.train, j.validation) {
		names = append(names, source.ByName(s.Name))
	}
	if recipe > 1 && strings.Join(names, "") != "" { // the first recipe read JSONL alone, whatever its name
		of["names"] = names
	}
	if len(j.spec.Columns) > 0 { // a setting that is left out has no place in the key, so that data prepared before the setting existed keeps its name
		of["columns"] = j.spec.Columns
	}
	if len(j.spec.Roles) > 0 {
		of["roles"] = j.spec.Roles
	}
	if len(j.spec.Template) > 0 {
		of["template"] = j.spec.Template
	}
	if j.spec.Purpose != "" {
		of["purpose"] = []any{j.spec.Purpose, j.spec.AnswerTokens}
	}
	if j.spec.Encoding != "" {
		of["encoding"] = j.spec.Encoding
	}
	if l := j.spec.Learn; l != "" && l != Answers {
		of["learn"] = l
	}
	if by := j.spec.SampleBy; by != "" && by != string(source.Line) {
		of["sampleBy"] = by
	}
	if len(j.replay) > 0 {
		var names []string
		for _, s := range j.replay {
			names = append(names, source.ByName(s.Name))
		}
		of["replay"] = []any{j.spec.Replay.Share, sums(j.replay), names}
	}
	b, err := json.Marshal(of)
	if err != nil {
		panic(err) // strings and numbers; a NaN share was refused
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:16])
}

// load checks the data sets in a folder.
func (j *job) load(dir string) (*Prepared, error) {
	p := &Prepared{Train: filepath.Join(dir, trainName)}
	var err error
	if p.TrainManifest, err = j.verify(p.Train); err != nil {
		return nil, err
	}
	if j.spec.ValidationShare > 0 || len(j.validation) > 0 {
		p.Validation = filepath.Join(dir, validationName)
		if p.ValidationManifest, err = j.verify(p.Validation); err != nil {
			return nil, err
		}
	}
	return p, nil
}

func (j *job) verify(dir string) (*Manifest, error) {
	m, err := ReadManifest(j.fsys, dir)
	if err != nil {
		return nil, err
	}
	d, err := open(j.fsys, dir, m, j.mem, verifyFile)
	if err != nil {
		return nil, err
	}
	return m, d.Close()
}

// make prepares in a folder beside the final one, and renames it when it is whole.
func (j *job) make(ctx context.Context, final string) (err error) {
	temp := j.temporary()
	if err := j.fsys.MkdirAll(temp); err != nil {
		return fmt.Errorf("data: %w", err)
	}
	defer func() {
		if err != nil {
			_ = j.fsys.RemoveAll(temp) // the error that led here is the one to report
		}
	}()
	vfs.SweepStale(j.fsys, temp, func(name string) bool { return strings.HasPrefix(name, tempPrefix) }, j.temporary)
	if err := j.fill(ctx, temp); err != nil {
		return err
	}
	if err := j.fsys.SyncDir(filepath.Join(temp, trainName)); err != nil {
		return err
	}
	if j.spec.ValidationShare > 0 || len(j.validation) > 0 {
		if err := j.fsys.SyncDir(filepath.Join(temp, validationName)); err != nil {
			return err
		}
	}
	err = vfs.Publish(j.fsys, temp, final)
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	// Another process has published the same data set meanwhile, or the one that lies there is damaged.
	if _, loadErr := j.load(final); loadErr == nil {
		return j.fsys.RemoveAll(temp)
	}
	if err := j.replace(final); err != nil {
		return err
	}
	if err = vfs.Publish(j.fsys, temp, final); errors.Is(err, fs.ErrExist) {
		return j.fsys.RemoveAll(temp) // another process has replaced it too; the caller verifies its data set
	}
	return err
}

// temporary is a path in the cache for a data set that is being prepared.
func (j *job) temporary() string { return filepath.Join(j.spec.CacheDir, tempPrefix+rand.Text()) }

// replace takes a damaged preparation away, by one rename: another process may have put a whole one there since it was read, and
// that goes back.
func (j *job) replace(final string) error {
	away := j.temporary()
	if err := j.fsys.Rename(final, away); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	if _, err := j.load(away); err == nil && j.fsys.RenameNew(away, final) == nil {
		return nil
	}
	return j.fsys.RemoveAll(away)
}

// fill writes both splits below temp.
func (j *job) fill(ctx context.Context, temp string) error {
	for _, s := range append(append([]Source(nil), j.train...), j.validation...) {
		j.total += s.Bytes
	}
	train, err := j.newSplit(temp, trainName, slices.Concat(j.train, j.replay))
	if err != nil {
		return err
	}
	defer train.release()
	if j.mixer = j.newMixer(ctx); j.mixer != nil {
		defer j.mixer.stop()
	}
	held := train // where the examples go that the share takes; nowhere without one
	if j.spec.ValidationShare > 0 || len(j.validation) > 0 {
		sources := j.validation
		if sources == nil {
			sources = j.train
		}
		if held, err = j.newSplit(temp, validationName, sources); err != nil {
			return err
		}
		defer held.release()
	}
	if err := j.encodeAll(ctx, j.train, train, held, j.spec.ValidationShare); err != nil {
		return err
	}
	if len(j.validation) > 0 {
		if err := j.encodeAll(ctx, j.validation, held, held, 0); err != nil {
			return err
		}
	}
	var paths []string
	for _, s := range slices.Concat(j.train, j.validation) {
		paths = append(paths, s.path)
	}
	if err := j.reading.found.missing(paths); err != nil {
		return err
	}
	if held != train {
		if err := held.finish(j.spec.ValidationShare); err != nil {
			return err
		}
	}
	return train.finish(j.spec.ValidationShare)
}

// split is one data set being made.
type split struct {
	name   string
	called string // by the user
	m      *Manifest
	w      *writer
	packer *packer
}

func (j *job) newSplit(temp, name string, sources []Source) (*split, error) {
	dir := filepath.Join(temp, name)
	if err := j.fsys.MkdirAll(dir); err != nil {
		return nil, fmt.Errorf("data: %w", err)
	}
	m := &Manifest{SequenceLength: j.spec.SequenceLength, Packing: j.spec.Packing, TooLong: j.spec.TooLong, Split: name,
		ValidationShare: j.spec.ValidationShare, Sources: sources, Tokenizer: j.info.TokenizerHash,
		Template: j.info.TemplateHash, Vocab: j.info.Vocab}
	called := "data." + name
	if name == trainName {
		called = j.spec.Called
	}
	s := &split{name: name, called: called, m: m, w: newWriter(j.fsys, dir, m, j.mem)}
	s.packer = newPacker(m.SequenceLength, m.Packing, &m.Report, s.w.append)
	return s, nil
}

func (s *split) release() { s.w.release() }

// finish closes the last pack and writes the manifest; a split with nothing in it is refused with the reason.
func (s *split) finish(share float64) error {
	if err := s.packer.flush(); err != nil {
		return err
	}
	if s.m.Report.Packs == 0 {
		return s.empty(share)
	}
	return s.w.finish()
}

// empty says why there is nothing.
func (s *split) empty(share float64) error {
	r := s.m.Report
	switch {
	case r.Examples == 0 && r.BadLines > 0:
		return fmt.Errorf("%s: all %s lines are bad; the first: %s", s.called, group(r.BadLines), r.BadLineErrors[0])
	case r.Examples == 0 && share > 0 && s.name == validationName:
		return fmt.Errorf("data.validation: a share of %g %% took none of the examples; name validation files or take more", 100*share)
	case r.Examples > 0 && r.Lost[equalAnswers] == r.Examples:
		return fmt.Errorf("%s: in all %s pairs the chosen answer equals the rejected one; check data.columns", s.called, group(r.Examples))
	case r.Examples == 0:
		return fmt.Errorf("%s: the files hold no examples", s.called)
	case r.Dropped == r.Examples:
		return fmt.Errorf("%s: all %s examples are longer than %d tokens and data.tooLong is drop; choose split or truncate, or a longer sequence",
			s.called, group(r.Examples), s.m.SequenceLength)
	}
	return fmt.Errorf("%s: there is nothing to train on in any of the %s examples (%s); does the assistant say anything, with a weight other than 0, within data.sequenceLength?",
		s.called, group(r.Examples), r)
}
