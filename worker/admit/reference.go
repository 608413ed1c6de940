package admit

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/eval"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/loss"
	"github.com/skein-ml/skein/shard"
	"github.com/skein-ml/skein/worker/pretrained"
	"github.com/skein-ml/skein/worker/reference"
	"github.com/skein-ml/skein/worker/trainer"
)

// referenceSaved is how often the reference's log-probabilities are saved while they are computed.
const referenceSaved = 30 * time.Second

// Samples are the job's training sequences from a source, with the reference's log-probabilities if its loss has a reference.
func (a *ResolvedJob) Samples(from trainer.Samples) trainer.Samples {
	if a.reference == nil {
		return from
	}
	return reference.Samples{Source: from, Table: a.reference, Split: reference.Train}
}

// HeldOutSamples are the held-out sequences in the same way.
func (a *ResolvedJob) HeldOutSamples() trainer.Samples {
	if a.reference == nil {
		return a.Validation
	}
	return reference.Samples{Source: a.Validation, Table: a.reference, Split: reference.HeldOut}
}

// referenceKey names all on which the reference's log-probabilities of the training data depend.
func (a *ResolvedJob) referenceKey() [sha256.Size]byte {
	j, held := &a.Spec.Job, ""
	if a.Data.ValidationManifest != nil {
		held = a.Data.ValidationManifest.ContentHash
	}
	return sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %q %q %t %t %t", a.Spec.ModelHash, a.Spec.LossHash, a.Spec.DataHash, held,
		j.Train.NumericClass, j.Train.Precision, j.Model.NF4(), j.Adapter.DoRA, j.Method.Adapts()))
}

// ComputeReference has the reference score the sequences that the job will read, unless the cache has them. It is called
// before the job's first step, if its loss has a reference. An interrupted call goes on where it was.
func (a *ResolvedJob) ComputeReference(ctx context.Context, env Env) error {
	if !a.Spec.Job.Train.Loss.HasReference() {
		return nil
	}
	key := a.referenceKey()
	file := filepath.Join(env.CacheDir, fmt.Sprintf("reference-%x.bin", key[:12]))
	table, err := reference.Read(env.FS, file, key)
	if err != nil { // it is not there, or damaged
		table = reference.New(key)
	}
	a.reference = table
	open := slices.DeleteFunc(a.referencePacks(), table.Has)
	if len(open) == 0 {
		return nil
	}
	if env.Cluster { // which hears of no progress
		env.Note("the reference model scores %d sequences, once", len(open))
	}
	save := func() error {
		if err := env.FS.MkdirAll(env.CacheDir); err != nil {
			return err
		}
		return vfs.AdviseOnSpace(table.Write(env.FS, file))
	}
	return errors.Join(a.scorePacks(ctx, env, open, save), save())
}

// referencePacks are the sequences that the job reads.
func (a *ResolvedJob) referencePacks() (packs []reference.Pack) {
	order, n := a.Config.Order, a.Train.Len()
	for i := range min(n, a.Steps*order.GlobalBatch) { // the first epoch has each once
		if index, _ := order.Sample(1+i/order.GlobalBatch, i%order.GlobalBatch); index != shard.Filler {
			packs = append(packs, reference.Pack{Split: reference.Train, Index: index})
		}
	}
	slices.SortFunc(packs, reference.Pack.Compare)
	for i := int64(0); a.Validation != nil && i < a.Validation.Len(); i++ {
		packs = append(packs, reference.Pack{Split: reference.HeldOut, Index: i})
	}
	return packs
}

// scorePacks adds sequences to the table.
func (a *ResolvedJob) scorePacks(ctx context.Context, env Env, packs []reference.Pack, save func() error) error {
	done, end := env.Working("the reference model scores the data")
	defer end()
	stream := env.Device.Stream(device.StreamCompute)
	m, err := a.loadReference(ctx, env, stream)
	if err != nil {
		return err
	}
	defer m.Close()
	meter, err := eval.NewMeter(env.Device, stream, m, eval.Resident{}, 1, a.Config.Batch.SeqLen)
	if err != nil {
		return err
	}
	defer meter.Close()
	var batch data.Batch
	saved := time.Now()
	for i, p := range packs {
		set := map[reference.Split]*data.Dataset{reference.Train: a.Train, reference.HeldOut: a.Validation}[p.Split]
		if err := set.Batch(ctx, []int64{p.Index}, &batch); err != nil {
			return err
		}
		var scorer loss.Scorer
		if _, err := meter.Objective(&scorer, &batch); err != nil {
			return err
		}
		a.reference.Set(p, scorer.LogProbs)
		if done(int64(i+1), int64(len(packs))); time.Since(saved) > referenceSaved {
			if err := save(); err != nil {
				return err
			}
			saved = time.Now()
		}
	}
	return nil
}

// loadReference loads the model that the job names, or its own as it begins: that has the bits of the first step's forward.
func (a *ResolvedJob) loadReference(ctx context.Context, env Env, s device.Stream) (_ *model.Model, err error) {
	opt := model.Options{DType: a.Config.Precision, SeqLen: a.Config.Batch.SeqLen, Sequences: 1, ForwardOnly: true}
	var from config.Weights = a.Base
	if a.referencePath != "" {
		other, err := pretrained.Open(a.referencePath)
		if err != nil {
			return nil, err
		}
		defer other.Close()
		from = other
	} else if a.Config.Adapter.Enabled() {
		if from, err = a.Start(); err != nil {
			return nil, err
		}
		opt.Adapter, opt.Quantize = a.Config.Adapter, a.Config.Quantize
		opt.Adapter.Also, opt.Adapter.Tokens = nil, nil // from has these parts in place of the base's
		if opt.Adapter.DoRA || opt.Adapter.IA3 {        // only a model that can be trained runs them unmerged
			opt.ForwardOnly, opt.Checkpointing = false, model.CheckpointFull
		}
	}
	m, err := model.New(env.Device, from.Config(), opt)
	if err != nil {
		return nil, err
	}
	if err = m.LoadWeights(s, model.Until(ctx, from)); err == nil && opt.Adapter.Enabled() {
		err = m.LoadAdapter(s, from)
	}
	if err != nil {
		m.Close()
		return nil, err
	}
	return m, nil
}

// openReference opens the model that train.loss.reference names, which has to read tokens as the job's model does.
func (a *ResolvedJob) openReference(ctx context.Context, env Env, job *jobspec.Job) (_ *pretrained.Model, err error) {
	name := job.Train.Loss.Reference
	if there, _ := vfs.Exists(env.FS, job.Path(name)); there { // else it may be a name on the hub
		name = job.Path(name)
	}
	if a.referencePath, _, err = FetchModel(ctx, env, name, ""); err != nil {
		return nil, err
	}
	m, err := pretrained.Open(a.referencePath)
	if err != nil {
		return nil, err
	}
	language, err := m.Language()
	switch {
	case err != nil:
	case !sameTokens(language, a.Language) || m.Config().Vocab < a.Language.Tokenizer.VocabSize():
		err = fmt.Errorf("%s has another tokenizer than the model, so their probabilities cannot be compared; take a model of the same family, or leave the key out", name)
	case m.Config().MaxPositions < job.Data.SequenceLength:
		err = fmt.Errorf("%s takes %d tokens; lower data.sequenceLength", name, m.Config().MaxPositions)
	}
	if err != nil {
		return nil, errors.Join(err, m.Close())
	}
	return m, nil
}

// sameTokens tells whether two tokenizers mean the same by each token, however their files are written.
func sameTokens(a, b *pretrained.Language) bool {
	if a.Tokenizer.VocabSize() != b.Tokenizer.VocabSize() {
		return false
	}
	for id := range int32(a.Tokenizer.VocabSize()) {
		if a.Tokenizer.Decode([]int32{id}, false) != b.Tokenizer.Decode([]int32{id}, false) {
			return false
		}
	}
	return true
}

// KeepReference writes the reference's log-probabilities into the job's folder, if there are any.
func (a *ResolvedJob) KeepReference(fsys vfs.FS, dir string) error {
	if a.reference == nil {
		return nil
	}
	return vfs.AdviseOnSpace(a.reference.Write(fsys, filepath.Join(dir, checkpoint.ReferenceName)))
}

func (a *ResolvedJob) readKeptReference(env Env, dir string) (err error) {
	a.reference, err = reference.Read(env.FS, filepath.Join(dir, checkpoint.ReferenceName), a.referenceKey())
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %s, the reference's log-probabilities, is gone from %s, as a purge of old files does it; put it back, or submit the job again", ErrUnreachable, checkpoint.ReferenceName, dir)
	}
	return err
}
