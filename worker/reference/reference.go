// Package reference keeps how likely a reference model finds the documents of a job's data. They are computed once, so no
// second model is in memory while the job trains. docs/formats/rollouts.md describes the file.
package reference

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
)

// Split is a data set of a job.
type Split uint8

// The splits.
const (
	Train Split = iota
	HeldOut
)

// Pack names a sequence.
type Pack struct {
	Split Split
	Index int64
}

// Compare orders packs.
func (p Pack) Compare(o Pack) int {
	return cmp.Or(cmp.Compare(p.Split, o.Split), cmp.Compare(p.Index, o.Index))
}

// Table has for some packs the log-probability of each document but the padding.
type Table struct {
	key   [sha256.Size]byte
	packs map[Pack][]float64
}

// New makes an empty table. The key names the model, the data and the arithmetic.
func New(key [sha256.Size]byte) *Table { return &Table{key, map[Pack][]float64{}} }

// Has tells whether a pack is in the table.
func (t *Table) Has(p Pack) bool { return t.packs[p] != nil }

// Set adds a pack.
func (t *Table) Set(p Pack, logProbs []float64) { t.packs[p] = logProbs }

const (
	magic    = "skein reference 1\n"
	bytesMax = 16 << 30
	packHead = 1 + 8 + 4
)

// Write replaces a file with the table.
func (t *Table) Write(fsys vfs.FS, name string) error {
	le := binary.LittleEndian
	b := append([]byte(magic), t.key[:]...)
	for _, p := range slices.SortedFunc(maps.Keys(t.packs), Pack.Compare) {
		b = le.AppendUint32(le.AppendUint64(append(b, byte(p.Split)), uint64(p.Index)), uint32(len(t.packs[p])))
		for _, x := range t.packs[p] {
			b = le.AppendUint64(b, math.Float64bits(x))
		}
	}
	sum := sha256.Sum256(b)
	return vfs.ReplaceFile(fsys, name, append(b, sum[:]...))
}

// Read reads a table that was written with the same key.
func Read(fsys vfs.FS, name string, key [sha256.Size]byte) (*Table, error) {
	b, err := vfs.ReadFile(fsys, name, bytesMax)
	if err != nil {
		return nil, err
	}
	t, err := decode(b, key)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return t, nil
}

var errDamaged = errors.New("the reference's log-probabilities are damaged, or of another version")

func decode(b []byte, key [sha256.Size]byte) (*Table, error) {
	end := len(b) - sha256.Size
	if end < len(magic)+len(key) || !bytes.HasPrefix(b, []byte(magic)) || sha256.Sum256(b[:end]) != [sha256.Size]byte(b[end:]) {
		return nil, errDamaged
	}
	b, ours := bytes.CutPrefix(b[len(magic):end], key[:])
	if !ours {
		return nil, errors.New("the reference's log-probabilities are those of another model or of other data")
	}
	t, le := New(key), binary.LittleEndian
	for len(b) > 0 {
		if len(b) < packHead || int64(le.Uint32(b[9:]))*8 > int64(len(b)-packHead) {
			return nil, errDamaged
		}
		p, logProbs := Pack{Split(b[0]), int64(le.Uint64(b[1:]))}, make([]float64, le.Uint32(b[9:]))
		b = b[packHead:]
		for i := range logProbs {
			logProbs[i], b = math.Float64frombits(le.Uint64(b)), b[8:]
		}
		t.Set(p, logProbs)
	}
	return t, nil
}

// Source is a data set, or a stream of one.
type Source interface {
	Batch(ctx context.Context, indices []int64, dst *data.Batch) error
}

// Samples are sequences whose documents come with the reference's log-probabilities.
type Samples struct {
	Source
	*Table
	Split Split
}

// Batch implements [Source], and fills [data.Batch].Given.
func (s Samples) Batch(ctx context.Context, indices []int64, dst *data.Batch) error {
	if err := s.Source.Batch(ctx, indices, dst); err != nil {
		return err
	}
	dst.Given = dst.Given[:0]
	for i, index := range indices {
		if dst.Given = append(dst.Given, s.packs[Pack{s.Split, index}]...); dst.Padding[i] > 0 {
			dst.Given = append(dst.Given, 0)
		}
	}
	if len(dst.Given) != len(dst.CuDocs)-1 {
		return fmt.Errorf("the reference has scored %d of the %d documents of sequences %v", len(dst.Given), len(dst.CuDocs)-1, indices)
	}
	return nil
}

// Step tells a stream which step is read next.
func (s Samples) Step(k int64) {
	if stream, ok := s.Source.(interface{ Step(int64) }); ok {
		stream.Step(k)
	}
}
