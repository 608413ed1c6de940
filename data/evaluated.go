package data

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-ml/skein/data/source"
	"github.com/skein-ml/skein/internal/sheet"
	"github.com/skein-ml/skein/internal/vfs"
)

// The table that skein eval --save writes has the model's own answer in the column "answer", and the reference beside it.
// As training data it means the reference.

// ReferenceColumn is the column of that table that has the reference.
const ReferenceColumn = "right answer"

// modelAnswers is the kind in [Report].Lost of rows of such a table.
const modelAnswers = "answers"

func isReference(column string) bool {
	return strings.EqualFold(strings.TrimSpace(column), ReferenceColumn)
}

// isAnswerTable tells whether columns beside a reference are a question and at most its answer. Rows that are of another kind
// without the reference, such as a chat or a question with a response, stay of that kind.
func isAnswerTable(columns []string) bool {
	return hasColumn(columns, "question") && !slices.ContainsFunc(shapes, func(s shape) bool {
		return s.answer != "answer" && hasColumn(columns, s.ask) && (s.answer == "" || hasColumn(columns, s.answer))
	})
}

// useReference puts the reference of a row in the place of its answer, unless data.columns chooses what is trained on. An empty
// reference leaves the row without an answer. It reports whether the row is one of such a table.
func (x *reading) useReference(row map[string]json.RawMessage) bool {
	if slices.ContainsFunc([]string{"answer", "completion", "messages", "text"}, func(ours string) bool { return x.theirs[ours] != "" }) {
		return false
	}
	reference, found := json.RawMessage(nil), slices.ContainsFunc(x.header, isReference)
	for name, v := range row {
		if isReference(name) {
			reference, found = v, true
		}
	}
	if !found || !isAnswerTable(slices.AppendSeq(slices.Clone(x.header), maps.Keys(row))) {
		return false
	}
	maps.DeleteFunc(row, func(name string, _ json.RawMessage) bool { return plainColumn(name) == "answer" })
	row["answer"] = reference
	for name, v := range row {
		if len(v) > 2 && v[0] == '"' && v[1] == '\'' {
			row[name], _ = json.Marshal(sheet.Original(unquote(v))) // a string can be encoded
		}
	}
	return true
}

// isSavedTable tells whether columns are those of that table, with the model's answer. Its questions and references are finished
// texts, so templates do not apply to it, unless one names the reference.
func (x *reading) isSavedTable(columns []string) bool {
	return slices.ContainsFunc(columns, isReference) && hasColumn(columns, "answer") && isAnswerTable(columns) && !x.templates.uses(ReferenceColumn)
}

// choosesModelAnswers tells whether data.columns would have the model's answers of such a table trained on.
func (x *reading) choosesModelAnswers() bool {
	return hasColumn([]string{x.theirs["answer"], x.theirs["completion"], x.theirs["text"]}, "answer")
}

// refuseModelAnswers refuses such a table beside other training files for which data.columns names a column "answer": the setting is
// meant for those.
func (x *reading) refuseModelAnswers(ctx context.Context, fsys vfs.FS, path string, header []string, spec *Spec) error {
	if !x.choosesModelAnswers() || !x.isSavedTable(header) {
		return nil
	}
	paths, _ := expand(fsys, spec.Train, source.Train) // whoever reads a side reports its errors
	for _, other := range paths {
		if columns := x.columnsOf(ctx, fsys, other, spec); x.lacking(columns) == "" && !x.isSavedTable(columns) {
			return fmt.Errorf(`%s has a model's own answers in its column "answer", and data.columns, which names that column for %s, would train on them; `+
				`remove data.columns.answer, and %q is trained on`, path, other, ReferenceColumn)
		}
	}
	return nil
}

// ownAnswers is the kind in [Report].Lost of rows of such a table of which the user has chosen the model's answer.
const ownAnswers = "modelAnswers"

// notices are the kinds in [Report].Lost that follow from a row's having been evaluated.
func (x *reading) notices(row map[string]json.RawMessage) (kinds []string) {
	if !isNull(row[OriginColumn]) {
		kinds = append(kinds, fromHeldOut)
	}
	if len(x.theirs) > 0 && x.choosesModelAnswers() && x.isSavedTable(slices.AppendSeq(slices.Clone(x.header), maps.Keys(row))) {
		kinds = append(kinds, ownAnswers)
	}
	return kinds
}
