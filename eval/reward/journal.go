package reward

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"

	"github.com/skein-ml/skein/internal/vfs"
)

// Journal keeps what servers have answered, in a folder that all workers of a job share: a file for each request, named
// by its hash. Of two answers to one request the first one stays, so all workers and all later runs go on with the same numbers.
type Journal struct {
	FS  vfs.FS
	Dir string
}

// Numbers are the answer to a request. NaN stands for one that is missing, which JSON writes as null.
type Numbers []float64

// MarshalJSON implements json.Marshaler.
func (n Numbers) MarshalJSON() ([]byte, error) {
	list := make([]*float64, len(n))
	for i := range n {
		if !math.IsNaN(n[i]) && !math.IsInf(n[i], 0) {
			list[i] = &n[i]
		}
	}
	return json.Marshal(list)
}

// UnmarshalJSON implements json.Unmarshaler.
func (n *Numbers) UnmarshalJSON(b []byte) error {
	var list []*float64
	if err := json.Unmarshal(b, &list); err != nil {
		return err
	}
	*n = missing(len(list))
	for i, x := range list {
		if x != nil {
			(*n)[i] = *x
		}
	}
	return nil
}

func missing(n int) Numbers {
	list := make(Numbers, n)
	for i := range list {
		list[i] = math.NaN()
	}
	return list
}

// entry is a file of the journal, see docs/formats/rollouts.md.
type entry struct {
	Version int     `json:"version"`
	Numbers Numbers `json:"numbers"`
}

const (
	entryVersion  = 1
	entryBytesMax = 64 << 20
)

// keyOf names a request of a kind.
func keyOf(kind string, request []byte) string {
	sum := sha256.Sum256(append([]byte(kind+"\n"), request...))
	return hex.EncodeToString(sum[:16])
}

func (j Journal) path(key string) string { return filepath.Join(j.Dir, key[:2], key+".json") }

// find returns n numbers that were kept; nil if there are none.
func (j Journal) find(key string, n int) (Numbers, error) {
	b, err := vfs.ReadFile(j.FS, j.path(key), entryBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var e entry
	if err := json.Unmarshal(b, &e); err != nil || e.Version != entryVersion || len(e.Numbers) != n {
		return nil, fmt.Errorf("%s is damaged; remove it, and its question is asked again", j.path(key))
	}
	return e.Numbers, nil
}

// keep writes numbers unless others are there, and returns those that stay.
func (j Journal) keep(key string, numbers Numbers) (Numbers, error) {
	b, err := json.Marshal(entry{entryVersion, numbers})
	if err != nil {
		return nil, err
	}
	final := j.path(key)
	temp := final + "." + vfs.Unique()
	if err := j.FS.MkdirAll(filepath.Dir(final)); err != nil {
		return nil, err
	}
	if err = vfs.WriteFile(j.FS, temp, b); err == nil {
		err = j.FS.RenameNew(temp, final)
	}
	if err != nil {
		_ = j.FS.Remove(temp) // nobody reads it
	}
	if err == nil {
		err = j.FS.SyncDir(filepath.Dir(final))
	} else if errors.Is(err, fs.ErrExist) {
		err = nil
	}
	if err != nil {
		return nil, vfs.AdviseOnSpace(err)
	}
	kept, err := j.find(key, len(numbers))
	if err == nil && kept == nil {
		err = fmt.Errorf("%s: it was written and is gone", final)
	}
	return kept, err
}
