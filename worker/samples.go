package worker

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/data/stream"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/worker/admit"
)

// openData begins to read the training data from the workers that serve it.
func (h *clusterRun) openData(ctx context.Context) error {
	servers := slices.Clone(h.Order.GetDataServers())
	for _, m := range h.Order.GetMembers() {
		if a := m.GetStreamAddress(); a != "" && !slices.Contains(servers, a) {
			servers = append(servers, a)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, connectMax)
	defer cancel()
	client, err := stream.Open(ctx, stream.Config{
		Security:    stream.Security{TLS: h.TLS, PlainText: h.TLS == nil},
		ContentHash: h.Spec.DataHash, Servers: servers, Vocab: int32(h.Config.Model.Vocab + h.Config.Model.VirtualTokens),
	})
	if err != nil {
		return fmt.Errorf("%w: training data: %w", admit.ErrUnreachable, err)
	}
	h.samples.Client = client
	return nil
}

// feed is the stream of training data. It marks errors of the network, which may be over later or on other servers,
// as [admit.ErrUnreachable].
type feed struct{ *stream.Client }

// Batch implements [trainer.Samples].
func (f *feed) Batch(ctx context.Context, indices []int64, dst *data.Batch) error {
	err := f.Client.Batch(ctx, indices, dst)
	if err != nil && ctx.Err() == nil && !errors.Is(err, stream.ErrRecord) && !errors.Is(err, data.ErrVocab) {
		err = fmt.Errorf("%w: training data: %w", admit.ErrUnreachable, err)
	}
	return err
}

// follow has the samples of the coming steps fetched ahead.
func (h *clusterRun) follow() error {
	if h.rollouts != nil { // their prompts are read from the job's folder
		return nil
	}
	return h.samples.Follow(stream.Plan{
		Order: h.Config.Order, Places: stream.RankPlaces(h.Config.Placement.Ranks(h.self), h.Config.Batch.Global, h.Config.WorldSize),
	}, h.tr.StepsDone()+1)
}

// serve makes a stream server serve the data set in a folder. It returns the set, which the caller then owns, or nil
// if the server served it already.
func serve(fsys vfs.FS, streams *stream.Server, folder, hash string) (*data.Dataset, error) {
	if slices.Contains(streams.Hashes(), hash) {
		return nil, nil
	}
	set, err := data.OpenUnread(fsys, folder)
	if err != nil {
		return nil, err
	}
	if got := set.Manifest().ContentHash; got != hash {
		return nil, errors.Join(fmt.Errorf("%s holds data set %s, the job's is %s", folder, got, hash), set.Close())
	}
	if err := streams.Add(set); err != nil {
		return nil, errors.Join(err, set.Close())
	}
	return set, nil
}
