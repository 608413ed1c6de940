package version

import (
	"context"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
)

// Difference is how the rows of one side differ between two sets of data.
type Difference struct {
	Rows    [2]int `json:"rows"`
	Added   int    `json:"added"`
	Removed int    `json:"removed"`
	Changed int    `json:"changed"` // the same question with another answer
}

// Diff compares the training or the validation rows of two specs, which need not be versions. Where their templates differ in words
// alone, both are read with those of the second.
func Diff(ctx context.Context, fsys vfs.FS, specs [2]data.Spec, held bool) (d Difference, err error) {
	if specs[0].Mapping().SameColumns(specs[1].Mapping()) {
		specs[0].Columns, specs[0].Template = specs[1].Columns, specs[1].Template
	}
	type key struct{ question, whole data.Key }
	surplus := map[key]int{} // how many more the second has
	for i, spec := range specs {
		if held && len(spec.Validation) == 0 && spec.ValidationShare == 0 {
			continue
		}
		err := data.Examples(ctx, fsys, spec, held, func(e data.Example) bool {
			question, whole := e.Keys()
			surplus[key{question, whole}] += 2*i - 1
			d.Rows[i]++
			return true
		})
		if err != nil {
			return d, err
		}
	}
	answers := map[data.Key][2]int{} // of each question, how many went and came
	for k, n := range surplus {
		if n != 0 {
			was := answers[k.question]
			answers[k.question] = [2]int{was[0] + max(-n, 0), was[1] + max(n, 0)}
		}
	}
	for _, n := range answers {
		changed := min(n[0], n[1])
		d.Removed, d.Added, d.Changed = d.Removed+n[0]-changed, d.Added+n[1]-changed, d.Changed+changed
	}
	return d, nil
}
