package panel

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/skein-ml/skein/internal/vfs"
)

// Choice is a verdict on a pair.
type Choice string

// The choices. A and B are the models in the order of the study; judges see neither.
const (
	A       Choice = "a"
	B       Choice = "b"
	Tie     Choice = "tie"
	BothBad Choice = "both bad" // a tie, too
)

// Verdict is a line of the log. The last one of a judge about a pair counts.
type Verdict struct {
	Pair    int       `json:"pair"` // its place in the study, from 0
	Judge   string    `json:"judge"`
	Model   bool      `json:"model,omitempty"` // the judge is a model
	Choice  Choice    `json:"choice"`
	First   Choice    `json:"first,omitempty"` // the model that a person saw as answer 1, as comments may call it
	Comment string    `json:"comment,omitempty"`
	Time    time.Time `json:"time"`
}

// log is the file of verdicts, locked for one writer.
type log struct {
	file vfs.File
	end  int64 // of the last whole line
}

func openLog(fsys vfs.FS, name string) (*log, error) {
	f, err := fsys.OpenReadWrite(name)
	if errors.Is(err, fs.ErrNotExist) {
		if f, err = fsys.Create(name); err == nil {
			err = fsys.SyncDir(filepath.Dir(name))
		}
	}
	if err != nil {
		return nil, err
	}
	if held, failed := vfs.TryLock(f); failed == nil && !held {
		return nil, errors.Join(fmt.Errorf("another process serves %s; add --results to see its verdicts", filepath.Dir(name)), f.Close())
	}
	return &log{file: f}, nil
}

// readVerdicts reads a log about so many pairs, and returns the end of its last whole line. A line without an end was cut off before
// anybody was told that it is kept.
func readVerdicts(f io.Reader, pairs int, each func(Verdict)) (end int64, err error) {
	in := bufio.NewReader(io.LimitReader(f, 2*logBytesMax))
	for n := 1; ; n++ {
		line, err := in.ReadBytes('\n')
		if errors.Is(err, io.EOF) {
			return end, nil
		} else if err != nil {
			return 0, err
		}
		var v Verdict
		if json.Unmarshal(line, &v) != nil || v.Pair < 0 || v.Pair >= pairs || v.Judge == "" || !slices.Contains([]Choice{A, B, Tie, BothBad}, v.Choice) {
			return 0, fmt.Errorf("line %d is no verdict of this study; remove that line, and the others count", n)
		}
		each(v)
		end += int64(len(line))
	}
}

// add appends verdicts and makes them durable.
func (l *log) add(verdicts ...Verdict) error {
	var lines []byte
	for _, v := range verdicts {
		line, err := encode(v)
		if err != nil {
			return err
		}
		lines = append(lines, line...)
	}
	if l.end+int64(len(lines)) > logBytesMax {
		return fmt.Errorf("the file of verdicts has reached its limit of %d MiB", logBytesMax>>20)
	}
	if _, err := l.file.WriteAt(lines, l.end); err != nil {
		return vfs.AdviseOnSpace(err)
	}
	// The lines are whole even if the disk fails now, and a shorter one written over them would leave a broken line behind.
	l.end += int64(len(lines))
	return vfs.AdviseOnSpace(l.file.Sync())
}
