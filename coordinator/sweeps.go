package coordinator

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/skein-ml/skein/coordinator/fsm"
	"github.com/skein-ml/skein/jobspec"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/sweep"
)

// sweeps is the service by which clients start and see sweeps.
type sweeps struct {
	skeinv1.UnimplementedSweepsServer
	*Coordinator
}

// SubmitSweep implements skeinv1.SweepsServer.
func (s sweeps) SubmitSweep(ctx context.Context, r *skeinv1.SubmitSweepRequest) (*skeinv1.SubmitSweepResponse, error) {
	d, err := sweepSubmission(r.GetRequestId(), r.GetSpec())
	if err != nil {
		return nil, err
	}
	state, err := s.node.Read(ctx)
	if err != nil {
		return nil, err
	}
	again := slices.ContainsFunc(state.SweepsInOrder(), func(w *fsm.Sweep) bool { return w.Request == d.Request })
	if older := s.withoutSweeps(ctx, state); len(older) > 0 && !again {
		return nil, status.Errorf(codes.FailedPrecondition, "this cluster takes no sweep while it has members of a release without them: %s; upgrade those (docs/UPGRADING.md), or run the sweep with `skein train`",
			line(strings.Join(older, ", ")))
	}
	id, err := s.decided(ctx, fmt.Sprintf("submitted: a sweep of %d trials", d.Planned), d)
	if err != nil {
		return nil, err
	}
	return &skeinv1.SubmitSweepResponse{Sweep: id, Leader: s.config.ID}, nil
}

// parseSweep reads a submitted sweep, strictly.
func parseSweep(raw []byte) (*jobspec.Sweep, error) {
	d := json.NewDecoder(strings.NewReader(string(raw)))
	d.DisallowUnknownFields()
	var spec jobspec.Sweep
	if err := d.Decode(&spec); err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "the sweep cannot be read: %v; are client and coordinator of the same version?", err)
	}
	if err := spec.Validate(); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	return &spec, nil
}

// sweepSubmission is the decision to admit a sweep.
func sweepSubmission(request string, raw []byte) (*fsm.SubmitSweep, error) {
	if err := checkRequest(request); err != nil {
		return nil, err
	}
	if len(raw) > submitBytesMax {
		return nil, status.Errorf(codes.InvalidArgument, "the sweep is %d bytes, where %d is the most; name a folder or a pattern instead of many files", len(raw), submitBytesMax)
	}
	spec, err := parseSweep(raw)
	if err != nil {
		return nil, err
	}
	example, err := spec.Example()
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	job, err := json.Marshal(example)
	if err == nil {
		_, err = parseSpec(job)
	}
	if err != nil {
		return nil, err
	}
	d := &fsm.SubmitSweep{Request: request, Name: example.Name, Spec: raw, Planned: spec.Trials, Keys: len(spec.Keys), Export: fsm.Export(job)}
	for rung := range spec.Rungs {
		d.Rungs = append(d.Rungs, spec.Until(rung))
	}
	return d, nil
}

// featuresPatience is how long another coordinator has to say what it can do.
const featuresPatience = 2 * time.Second

// withoutSweeps lists the members that say that they do not know sweeps. An older coordinator would stop at the first entry
// about one, and an older worker would refuse its trials. A member that does not answer is not held against the sweep.
func (c *Coordinator) withoutSweeps(ctx context.Context, s *fsm.State) (older []string) {
	older = c.without(ctx, skeinv1.FeatureSweeps)
	for _, w := range s.ByName() {
		if r := c.leading(); r != nil && r.lacks(w.Name, skeinv1.FeatureSweeps) {
			older = append(older, fmt.Sprintf("worker %s (build %s)", w.Name, w.Build))
		}
	}
	return older
}

// statusOf asks another coordinator about itself.
func (c *Coordinator) statusOf(ctx context.Context, address string) (*skeinv1.StatusResponse, error) {
	creds := insecure.NewCredentials()
	if c.port.dialTLS != nil {
		creds = credentials.NewTLS(c.port.dialTLS)
	}
	if err := c.config.mayDial("address", address); err != nil {
		return nil, err
	}
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(creds), grpc.WithDisableServiceConfig(), grpc.WithNoProxy())
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, featuresPatience)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, skeinv1.ProtocolKey, skeinv1.Protocol, skeinv1.BuildKey, c.config.Build)
	return skeinv1.NewClusterClient(conn).Status(ctx, &skeinv1.StatusRequest{})
}

// offers notes what a worker can do.
func (m *memory) offers(worker string, features []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.features[worker] = features
}

// lacks tells whether a worker has said hello without a feature.
func (m *memory) lacks(worker, feature string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	features, heard := m.features[worker]
	return heard && !slices.Contains(features, feature)
}

// GetSweep implements skeinv1.SweepsServer.
func (s sweeps) GetSweep(ctx context.Context, r *skeinv1.GetSweepRequest) (*skeinv1.GetSweepResponse, error) {
	state, err := s.node.Read(ctx)
	if err != nil {
		return nil, err
	}
	w := state.Sweeps[r.GetSweep()]
	if w == nil {
		return nil, status.Errorf(codes.NotFound, "there is no sweep %q", r.GetSweep())
	}
	course, err := json.Marshal(w.State)
	return &skeinv1.GetSweepResponse{Spec: w.Spec, State: course}, err
}

// ListSweeps implements skeinv1.SweepsServer.
func (s sweeps) ListSweeps(ctx context.Context, _ *skeinv1.ListSweepsRequest) (*skeinv1.ListSweepsResponse, error) {
	state, err := s.node.Read(ctx)
	if err != nil {
		return nil, err
	}
	out := &skeinv1.ListSweepsResponse{}
	for _, w := range state.SweepsInOrder() {
		out.Sweeps = append(out.Sweeps, &skeinv1.SweepSummary{Id: w.ID, Name: w.Name, Phase: w.State.Phase(), Started: int32(len(w.State.Trials)), Planned: int32(w.Planned)})
	}
	return out, nil
}

// startsMax is how many trials one entry starts. Their specs may have 128 KiB each.
const startsMax = 16

// advanceSweeps takes one decision for each sweep that needs one. A sweep has as many trials under way as the cluster has
// workers; the scheduler places them as it does other jobs.
func (c *Coordinator) advanceSweeps(r *leadership) {
	for _, w := range c.node.State().SweepsInOrder() {
		if w.State.Over() {
			continue
		}
		spec, err := parseSweep(w.Spec)
		if err != nil { // a newer leader has taken it, and will go on with it
			continue
		}
		s := c.node.State()
		d := &fsm.Advance{Sweep: w.ID, Revision: w.Revision, Decision: sweep.Decide(spec, w.State, max(1, len(s.Workers)))}
		if starts := len(d.Decision.Start); starts > 0 {
			if d.Decision.Start = d.Decision.Start[:max(0, min(starts, startsMax, s.JobRoom()))]; len(d.Decision.Start) == 0 {
				continue
			}
		}
		for i, values := range d.Decision.Start {
			submit, err := trialSubmission(w, spec, len(w.State.Trials)+i+1, values)
			if d.Jobs = append(d.Jobs, fsm.TrialJob{Submit: submit}); err != nil {
				d.Jobs[i].Failure = line(status.Convert(err).Message())
			}
		}
		if d.Decision.Reason != "" {
			c.decide(r, fsm.Entry{Reason: line(d.Decision.Reason), Decision: d})
		}
	}
}

// trialSubmission is the decision to admit the job of a trial.
func trialSubmission(w *fsm.Sweep, spec *jobspec.Sweep, number int, values []string) (*fsm.Submit, error) {
	job, err := spec.Trial(number, values)
	if err != nil {
		return nil, err
	}
	job.TrialOf = w.ID
	raw, err := json.Marshal(job)
	if err != nil {
		return nil, err
	}
	return submission(fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%s %d %d", w.Request, w.Sequence, number))), raw)
}

// scored puts the score of a trial into the log.
func (s workers) scored(ctx context.Context, j *fsm.Job, r *skeinv1.CompleteRequest) error {
	d := &fsm.Score{Job: j.ID, Generation: r.GetGeneration()}
	if err := json.Unmarshal(r.GetResult(), &d.Score); err != nil || d.Score.Step < 1 || len(d.Score.Parts) > scorePartsMax || tooLong(d.Score.Weights) ||
		slices.ContainsFunc(d.Score.Parts, func(p sweep.Part) bool { return p.Targets < 1 }) {
		return status.Errorf(codes.InvalidArgument, "%s is a trial at its rung, and its result is no score", j.ID)
	}
	_, err := s.decided(ctx, fmt.Sprintf("held-out loss %.4f at step %d; waits for the other trials of sweep %s", d.Score.Loss, d.Score.Step, j.Trial.Sweep), d)
	return err
}

// scorePartsMax bounds what the log keeps of a score.
const scorePartsMax = 256
