package data

import (
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/spelling"
)

// asked are the columns without which a row is none, where data.columns names them. All others may be missing.
var asked = map[string]bool{"messages": true, "question": true, "answer": true, "prompt": true, "completion": true, "text": true,
	"chosen": true, "rejected": true, "label": true}

// judging are those of them that only rows with a [Purpose] have.
var judging = map[string]bool{"chosen": true, "rejected": true, "label": true}

// of is the reading of one file. header are its columns, nil where each row has its own.
func (x *reading) of(path string, header []string) (*reading, error) {
	if header == nil {
		return x, nil
	}
	if len(x.templates.parts) > 0 && x.isSavedTable(header) {
		return x.own().of(path, header)
	}
	x.found.add(slices.Values(header))
	for _, name := range x.templates.columns() {
		if !hasColumn(header, name) {
			return nil, fmt.Errorf("data.template: %s has no column %s", path, instead(name, header))
		}
	}
	if theirs := x.lacking(header); theirs != "" {
		return nil, fmt.Errorf("%s has no column %s", path, instead(theirs, header))
	}
	file := *x
	file.header, file.pairs = header, pairsOf(header)
	return &file, nil
}

// lacking is the first column that data.columns or data.template asks for and that is not there; "" if all are.
func (x *reading) lacking(columns []string) string {
	for _, ours := range slices.Sorted(maps.Keys(x.theirs)) {
		if t := x.templates.parts[ours]; t != nil {
			if name := absent(t, columns); name != "" {
				return name
			}
		} else if asked[ours] && !hasColumn(columns, x.theirs[ours]) {
			return x.theirs[ours]
		}
	}
	return ""
}

func hasColumn(columns []string, name string) bool {
	return slices.ContainsFunc(columns, func(c string) bool { return plainColumn(c) == plainColumn(name) })
}

// instead names a column that is not there, and the one that was meant, or all.
func instead(name string, columns []string) string {
	best, least := "", max(1, len(name)/3)+1
	for _, c := range columns {
		if d := spelling.Distance(plainColumn(name), plainColumn(c)); d < least {
			best, least = c, d
		}
	}
	if best != "" {
		return fmt.Sprintf("%s; did you mean %s?", printable(name), printable(best))
	}
	return fmt.Sprintf("%s; the columns are %s", printable(name), quotedList(columns))
}

// printable is a name for a message: in quotes if it holds characters that a terminal would act on.
func printable(name string) string {
	quoted := fmt.Sprintf("%.60q", name)
	if plain := quoted[1 : len(quoted)-1]; strings.HasPrefix(name, plain) {
		return plain
	}
	return quoted
}

// explain finds the cause for which a row was not recognised in the columns of the row and of its file: a mistyped name, or an
// empty cell. Where it finds none, err stays.
func (x *reading) explain(row map[string]json.RawMessage, err error) error {
	columns := x.header
	if columns == nil {
		columns = slices.Sorted(maps.Keys(row))
	}
	if theirs := x.lacking(columns); theirs != "" && errors.Is(err, errUnknown) {
		return fmt.Errorf("the row has no column %s", instead(theirs, columns))
	}
	full := emptyRow(columns)
	_, _ = x.fill(full), x.fill(row) // empty cells of templates were reported before
	x.useReference(full)
	x.useReference(row)
	s, unknown := x.recognise(x.named(full, false))
	if errors.Is(unknown, errUnknown) && len(x.theirs) > 0 {
		if chat := chatColumn(row); chat != "" {
			return adviseChat(chat)
		}
		return x.unnamed(columns)
	}
	if unknown != nil {
		return err
	}
	row = x.named(row, false)
	for _, ours := range []string{s.ask, s.answer} {
		if _, there := row[ours]; there || ours == "" {
			continue
		}
		name := ours
		if theirs := x.theirs[ours]; theirs != "" {
			name = theirs
		}
		return emptyCell(name)
	}
	return err
}

func emptyCell(column string) error {
	return fmt.Errorf("%s is empty; fill it in, or have such rows skipped, up to as many as --set data.maxBadLines=N says", printable(column))
}

// counterparts are the columns that make a row together.
var counterparts = [][2]string{{"question", "answer"}, {"prompt", "completion"}}

// unnamed is the error for data.columns that leaves out a column without which there is no row.
func (x *reading) unnamed(columns []string) error {
	for _, pair := range counterparts {
		for i, ours := range pair {
			other := pair[1-i]
			if x.templates.parts[ours] != nil && x.theirs[other] == "" {
				return fmt.Errorf("data.template makes the %s and not the %s: add --set data.columns.%[2]s=NAME or data.template.%[2]s; the columns are %s", ours, other, quotedList(columns))
			}
			if x.theirs[ours] != "" && x.theirs[other] == "" {
				return fmt.Errorf("data.columns names the %s and not the %s: add --set data.columns.%s=NAME, or the same in the job file; the columns are %s",
					ours, other, other, quotedList(columns))
			}
		}
	}
	return fmt.Errorf("data.columns does not say what to train on: add --set data.columns.question=NAME --set data.columns.answer=NAME, or the same in the job file; the columns are %s",
		quotedList(columns))
}

// foundColumns knows which columns that rows may lack have not been in any row yet. Several threads use it.
type foundColumns struct {
	mu      sync.Mutex
	awaited []string        // by their names in the data
	others  map[string]bool // columns that the rows had, for advice
}

// maxOthers bounds the names that are kept for advice.
const maxOthers = 100

func newFoundColumns(c Columns) *foundColumns {
	f := &foundColumns{others: map[string]bool{}}
	for _, ours := range slices.Sorted(maps.Keys(c)) {
		if !asked[ours] {
			f.awaited = append(f.awaited, c[ours])
		}
	}
	return f
}

// add takes note of the columns of a row or file.
func (f *foundColumns) add(columns iter.Seq[string]) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.awaited) == 0 {
		return
	}
	for c := range columns {
		f.awaited = slices.DeleteFunc(f.awaited, func(name string) bool { return plainColumn(name) == plainColumn(c) })
		if len(f.others) < maxOthers {
			f.others[c] = true
		}
	}
}

// waiting reports whether a column has not been found yet.
func (f *foundColumns) waiting() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.awaited) > 0
}

// missing is the error for a column that no row had.
func (f *foundColumns) missing(paths []string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.awaited) == 0 || len(f.others) == 0 {
		return nil
	}
	who := "none of the data files has a column"
	if len(paths) == 1 {
		who = paths[0] + " has no column"
	}
	return fmt.Errorf("%s %s", who, instead(f.awaited[0], slices.Sorted(maps.Keys(f.others))))
}

// quotedList lists names for a message.
func quotedList(names []string) string {
	var list []string
	for _, n := range names[:min(len(names), 8)] {
		list = append(list, fmt.Sprintf("%.60q", n))
	}
	if len(names) > 8 {
		list = append(list, "…")
	}
	return strings.Join(list, ", ")
}

// settingOf is how a command line names the columns of data: what they hold and their names, in turns.
func settingOf(columns ...string) string {
	var words []string
	for i := 0; i+1 < len(columns); i += 2 {
		words = append(words, "--set "+console.ShellWord("data.columns."+columns[i]+"="+printable(columns[i+1])))
	}
	return strings.Join(words, " ")
}
