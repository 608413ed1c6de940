package review

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
)

// Written is the result of a review.
type Written struct {
	File    string `json:"file"`
	Rows    int    `json:"rows"`
	Dropped int    `json:"dropped"`
	Edited  int    `json:"edited"`
	Open    int    `json:"open"`           // rows that nobody has decided about; they are in the file as they were
	Lost    int    `json:"lost,omitempty"` // rows that can not be written, because the data could not be read there
	Gone    int    `json:"gone,omitempty"` // decisions about rows that the data has no more

	Standard bool `json:"standard,omitempty"` // the files have rows of different kinds, so all are written with the standard columns
}

// Write writes all rows but the dropped ones, as far as they are decided; of corrections, the kept and the edited ones.
func (s *Session) Write(ctx context.Context) (w Written, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w.File = s.cfg.To
	if w.Standard, err = data.Mixed(ctx, s.cfg.FS, s.cfg.Spec); err != nil {
		return w, err
	}
	draft := s.cfg.To + "." + vfs.Unique() + ".tmp" // a bucket renames only such names
	f, err := s.cfg.FS.Create(draft)
	if err != nil {
		return w, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(vfs.AdviseOnSpace(err), s.cfg.FS.Remove(draft))
		}
	}()
	sum := sha256.New()
	out := bufio.NewWriterSize(io.MultiWriter(f, sum), 1<<20)
	met := 0
	err = s.each(ctx, func(_ int, id identity, raw []byte, e data.Example, _ error) error {
		d, original := s.log.decisions[id], raw
		switch d.choice {
		case Open:
			if s.cfg.Corrections {
				return nil
			}
			w.Open++
		case Drop:
			met++
			w.Dropped++
			return nil
		case Edit:
			w.Edited++
			raw = []byte(d.row)
			fallthrough
		default:
			met++
		}
		if len(raw) == 0 {
			w.Lost++
			return nil
		}
		if w.Rows++; w.Standard {
			raw = s.cfg.Spec.Standard(raw)
		}
		if s.cfg.Corrections {
			raw = data.WithOrigin(raw, data.Origin(original, e.File, e.Line))
		}
		_, err := out.Write(oneLine(raw))
		return errors.Join(err, out.WriteByte('\n'))
	})
	w.Gone = len(s.log.decisions) - met
	if err = errors.Join(err, out.Flush(), f.Sync(), f.Close()); err != nil {
		return w, err
	}
	// Noted before the file is there: else it would be taken for somebody else's after a kill between the two.
	if err = s.log.add(entry{Wrote: hex.EncodeToString(sum.Sum(nil))}); err != nil {
		return w, err
	}
	return w, s.cfg.FS.Rename(draft, s.cfg.To)
}
