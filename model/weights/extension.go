package weights

import (
	"fmt"
	"math"
	"sync"

	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/hf"
)

// extension is a model with more rows in its embeddings and head than its files have.
type extension struct {
	Model
	config config.Config
	means  map[string]func() ([]float32, error) // by the names of these matrices
}

// WithVocab returns a model with at least vocab tokens. Each new row is the mean of the others, which leaves the model's
// predictions nearly as they were (Hewitt, "Initializing New Word Embeddings for Pretrained Language Models", 2021).
func WithVocab(m Model, vocab int) Model {
	c := m.Config()
	if vocab <= c.Vocab {
		return m
	}
	c.Vocab = vocab
	e := &extension{m, c, map[string]func() ([]float32, error){}}
	for _, name := range []string{c.EmbeddingName(), c.HeadName(), c.PerLayerName()} {
		if name == "" {
			continue
		}
		e.means[name] = sync.OnceValues(func() ([]float32, error) { return meanRow(m, name) })
	}
	return e
}

// meanRow is the mean of the rows of an embedding or head. It is cut to BF16, so that a model in BF16 stays one.
func meanRow(m Model, name string) ([]float32, error) {
	const rowsAtOnce = 256
	c, width := m.Config(), int(m.Shape(name)[1])
	sums, buf := make([]float64, width), make([]float32, rowsAtOnce*width)
	for first := 0; first < c.Vocab; first += rowsAtOnce {
		rows := buf[:min(rowsAtOnce, c.Vocab-first)*width]
		if err := m.ReadRange(name, int64(first)*int64(width), rows); err != nil {
			return nil, err
		}
		for i, x := range rows {
			sums[i%width] += float64(x)
		}
	}
	mean := make([]float32, width)
	for i, sum := range sums {
		mean[i] = math.Float32frombits(math.Float32bits(float32(sum/float64(c.Vocab))) &^ 0xffff)
	}
	return mean, nil
}

// Config implements [config.Weights].
func (e *extension) Config() config.Config { return e.config }

// Passthrough returns that of the files, see [hf.PassthroughOf].
func (e *extension) Passthrough() *hf.Passthrough { return hf.PassthroughOf(e.Model) }

// Shape implements [config.Weights].
func (e *extension) Shape(name string) []int64 {
	if e.means[name] != nil {
		return []int64{int64(e.config.Vocab), e.Model.Shape(name)[1]}
	}
	return e.Model.Shape(name)
}

// ReadRange implements [config.Weights].
func (e *extension) ReadRange(name string, elemOff int64, dst []float32) error {
	if e.means[name] == nil {
		return e.Model.ReadRange(name, elemOff, dst)
	}
	width := e.Model.Shape(name)[1]
	stored, end := int64(e.Model.Config().Vocab)*width, elemOff+int64(len(dst))
	if end <= stored {
		return e.Model.ReadRange(name, elemOff, dst)
	}
	if end > int64(e.config.Vocab)*width {
		return fmt.Errorf("elements %d to %d lie outside tensor %q", elemOff, end, name)
	}
	mean, err := e.means[name]()
	if err != nil {
		return err
	}
	for at := max(elemOff, stored); at < end; at++ {
		dst[at-elemOff] = mean[at%width]
	}
	if elemOff >= stored {
		return nil
	}
	return e.Model.ReadRange(name, elemOff, dst[:stored-elemOff])
}
