package hf

import (
	"fmt"
	"slices"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/config"
)

// view is how a tensor of the model is read that files do not have by itself.
type view func(off int64, dst []float32) error

// as returns a tensor of the given shape that is read by v from the bytes of s.
func (s stored) as(shape []int64, v view) stored {
	s.shape, s.view = shape, v
	return s
}

// unstack replaces each stack of the files by its experts' matrices.
func (f *Folder) unstack() error {
	stacks, _ := f.config.Stacks()
	for _, stack := range stacks {
		if err := f.unstackMXFP4(stack); err != nil {
			return err
		}
		all, ok := f.tensors[stack.Name]
		if !ok {
			continue
		}
		shape := stack.Shape()
		if !slices.Equal(all.shape, shape) {
			return f.misfit(stack.Name, all.shape, shape)
		}
		delete(f.tensors, stack.Name)
		for e, matrices := range stack.Experts {
			one := all
			one.shape, one.transposed = shape[1:], stack.Transposed
			one.begin += int64(e) * one.elements() * one.dtype.size()
			for i, t := range matrices {
				if _, twice := f.tensors[t.Name]; twice {
					return fmt.Errorf("tensor %q is there by itself and in %q; remove one", t.Name, stack.Name)
				}
				f.tensors[t.Name] = one.as(t.Shape(), func(off int64, dst []float32) error { return one.read(int64(i)*t.Elements()+off, dst) })
			}
		}
	}
	return nil
}

// inTerms returns a correction bias of the files as the model holds it.
func (s stored) inTerms() stored {
	n := s.elements()
	return s.as([]int64{config.CorrectionTerms * n}, func(off int64, dst []float32) error {
		bias := make([]float32, n)
		err := s.read(0, bias)
		copy(dst, config.SplitCorrection(bias)[off:])
		return err
	})
}

// correctionOutput is a correction bias for files, which have it in fp32 whatever the type of the others.
func correctionOutput(src Source, name string, t config.Tensor) output {
	n := t.Elements() / config.CorrectionTerms
	return output{name, F32, t.FileShape(), n * F32.size(), func(file vfs.File) error {
		terms := make([]float32, t.Elements())
		if err := src.ReadRange(t.Name, 0, terms); err != nil {
			return err
		}
		return writeValues(file, F32, n, copyOf(config.JoinCorrection(terms)))
	}}
}

// copyOf reads values that are in memory.
func copyOf(values []float32) view {
	return func(off int64, dst []float32) error {
		copy(dst, values[off:])
		return nil
	}
}

// stackOutputs returns the stacks of an export, each by the name of its first matrix. The names of the other matrices have nil.
func stackOutputs(src Source, opts Options) map[string][]output {
	stacks, exported := src.Config().Stacks()
	if !exported {
		return nil
	}
	outputs := map[string][]output{}
	for _, stack := range stacks {
		var n int64
		for _, t := range slices.Concat(stack.Experts...) {
			outputs[t.Name], n = nil, n+t.Elements()
		}
		outputs[stack.Experts[0][0].Name] = []output{{opts.Passthrough.fileName(stack.Name), opts.DType, stack.Shape(), n * opts.DType.size(),
			func(file vfs.File) error { return writeStack(file, src, opts.DType, stack) }}}
	}
	return outputs
}

// writeStack writes the experts one after the other. Of a transposed stack, one expert is in memory at a time.
func writeStack(file vfs.File, src Source, dtype DType, stack config.Stack) error {
	for _, matrices := range stack.Experts {
		from := src
		if stack.Transposed {
			whole := matrices[0]
			whole.Rows, whole.Transposed = len(matrices)*whole.Rows, true
			from, matrices = joined{src, matrices}, []config.Tensor{whole}
		}
		for _, t := range matrices {
			if err := writeTensor(file, from, dtype, t); err != nil {
				return err
			}
		}
	}
	return nil
}

// joined reads matrices of one shape as one, whatever name is asked for.
type joined struct {
	Source
	matrices []config.Tensor
}

// ReadRange implements [Source].
func (j joined) ReadRange(_ string, off int64, dst []float32) error {
	for each := j.matrices[0].Elements(); len(dst) > 0; {
		n := min(int64(len(dst)), each-off%each)
		if err := j.Source.ReadRange(j.matrices[off/each].Name, off%each, dst[:n]); err != nil {
			return err
		}
		dst, off = dst[n:], off+n
	}
	return nil
}
