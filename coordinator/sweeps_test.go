package coordinator

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skein-ml/skein/jobspec"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

func sweepSpec(t *testing.T, settings ...string) []byte {
	t.Helper()
	job, err := jobspec.Read("job.yaml", strings.NewReader(`{name: a, model: {base: /m}, data: {train: /t, validation: 5%}, method: lora, train: {steps: 9},
checkpoint: {store: /s}, output: {export: /e}, sweep: {keys: {adapter.rank: [4, 8]}}}`), settings...)
	if err != nil {
		t.Fatal(err)
	}
	raw, err := json.Marshal(job.Sweep)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

func TestAClusterWithAnOlderWorkerSaysWhyItTakesNoSweep(t *testing.T) {
	r := newRig(t, 3, newCA(t, "test"))
	leader := r.running[r.leader()]
	for _, m := range r.members { // as the leader asks the others
		if st, err := leader.statusOf(r.ctx(), m.Address); err != nil || st.GetId() != m.ID || len(st.GetFeatures()) == 0 {
			t.Fatalf("%s: %v, %v", m.ID, st, err)
		}
	}
	older := r.worker("w1", "old", nil)
	r.joined(1)
	api := skeinv1.NewSweepsClient(r.conn)
	submit := func(ctx context.Context) (*skeinv1.SubmitSweepResponse, error) {
		return api.SubmitSweep(ctx, &skeinv1.SubmitSweepRequest{RequestId: strings.Repeat("a", 16), Spec: sweepSpec(t)})
	}
	if _, err := submit(r.ctx()); status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "without them: worker w1 (build test); upgrade") {
		t.Fatal(err)
	}
	older.kill()
	r.worker("w1", "new", func(w *fakeWorker) {
		w.idle, w.hello = true, func(h *skeinv1.Hello) { h.Features = skeinv1.Features() }
	})
	r.until("the sweep is taken", func() bool { _, err := submit(r.ctx()); return err == nil })
	r.until("its first trial is a job", func() bool {
		list, err := r.jobs.List(r.ctx(), &skeinv1.ListRequest{})
		return err == nil && len(list.GetJobs()) == 1 && list.GetJobs()[0].GetName() == "a-t1"
	})
}

func TestASweepThatNoWorkerCouldRunIsRefused(t *testing.T) {
	good := string(sweepSpec(t))
	for raw, want := range map[string]string{
		string(sweepSpec(t, "data.train=t.jsonl")):                 "relative path",
		strings.Replace(good, `"trials":2`, `"trials":10000`, 1):   "sweep.trials",
		strings.Replace(good, `"rungs":1`, `"rungs":1,"x":1`, 1):   "cannot be read",
		strings.Replace(good, `"template":"`, `"template":"- `, 1): "has no job file",
		`{}`: "sweep.keys",
	} {
		if _, err := sweepSubmission(strings.Repeat("a", 16), []byte(raw)); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", raw, err, want)
		}
	}
}
