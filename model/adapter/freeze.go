package adapter

import (
	"errors"
	"fmt"
	"slices"

	"github.com/skein-ml/skein/model/config"
)

// Method says what of a model a job trains: a [Config] or a [Freeze]. The zero values of both mean all of the model's own
// tensors.
type Method interface {
	// Groups are the tensors that are trained, in the order of record.
	Groups(c config.Config) ([]config.Group, error)
	// EmbeddingRows is for how many rows of the embedding a rank that reads so many tokens in a step has gradients, at most;
	// 0: none of them is trained.
	EmbeddingRows(c config.Config, read int) int
}

// Freeze trains a part of a model's own tensors: all but Frozen, or Only some.
type Freeze struct{ Frozen, Only Selection }

// Enabled tells whether some tensors are not trained.
func (f Freeze) Enabled() bool { return len(f.Frozen)+len(f.Only) > 0 }

// Groups implements [Method]. They are those of the model without the tensors that are not trained.
func (f Freeze) Groups(c config.Config) ([]config.Group, error) {
	all := c.Groups()
	if !f.Enabled() {
		return all, nil
	}
	if len(f.Frozen) > 0 && len(f.Only) > 0 {
		return nil, errors.New("say what is frozen or what alone is trained, not both")
	}
	chosen, err := append(slices.Clip(f.Frozen), f.Only...).Fit(c, all)
	if err != nil {
		return nil, err
	}
	var groups []config.Group
	for _, g := range all {
		trained := config.Group{Name: g.Name}
		for _, t := range g.Tensors {
			if chosen[t.Name] == (len(f.Only) > 0) {
				trained.Tensors = append(trained.Tensors, t)
			}
		}
		if err := wholeExperts(g, trained); err != nil {
			return nil, err
		}
		if len(trained.Tensors) > 0 {
			groups = append(groups, trained)
		}
	}
	if len(groups) == 0 {
		return nil, errors.New("nothing is left to train; freeze less")
	}
	return groups, nil
}

// EmbeddingRows implements [Method].
func (f Freeze) EmbeddingRows(c config.Config, read int) int {
	if !f.Embedding(c) {
		return 0
	}
	return min(read, c.Vocab)
}

// Embedding tells whether the embedding is trained.
func (f Freeze) Embedding(c config.Config) bool {
	if !f.Enabled() {
		return true
	}
	groups, err := f.Groups(c)
	return err == nil && groups[0].Tensors[0].Role == config.Embedding
}

// wholeExperts refuses to train some of a layer's experts: their gradients are computed together.
func wholeExperts(all, trained config.Group) error {
	count := func(g config.Group, down bool) (n int) {
		for _, t := range g.Tensors {
			if t.Role > config.Router && !t.Bias && (t.Role == config.ExpertDown) == down {
				n++
			}
		}
		return n
	}
	for _, down := range []bool{false, true} {
		if n, most := count(trained, down), count(all, down); n != 0 && n != most {
			return fmt.Errorf("%s: the experts of a layer are trained together, and %d of %d matrices are chosen; write experts", all.Name, n, most)
		}
	}
	return nil
}
