package serve

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/weights"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/replica"
	"github.com/skein-ml/skein/worker/workertest"
)

// A promotion needs memory for two versions, not three; quantized weights need less than those of the files.
func TestAReplicaNeedsNoMoreMemoryThanItsVersions(t *testing.T) {
	j := workertest.New(t)
	files, err := weights.Open(j.Path("model"))
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close()
	size := 2 * files.Config().Params()
	for settings, memory := range map[string]int64{`{}`: 2 * size, `{"weights":"q4"}`: size + size/2} {
		var open atomic.Int64
		kind := Replicas(func(string) (admit.Env, error) {
			env, err := oneThread()
			env.Device, env.MemoryFree = countedDevice{env.Device, &open}, max(1, memory-size*open.Load())
			open.Add(1)
			return env, err
		})
		r, err := kind(t.Context(), replica.Config{Order: &skeinv1.ReplicaOrder{Settings: []byte(settings)}, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		for _, names := range [][2]string{{"s@2", "s@1"}, {"s@3", "s@2"}} {
			if err := r.Hold(t.Context(), []*skeinv1.ServedVersion{{Name: names[0], Path: j.Path("model")}, {Name: names[1], Path: j.Path("model")}}); err != nil {
				t.Errorf("%s, %v: %v", settings, names, err)
			}
		}
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	}
}

// countedDevice leaves a count when it is closed.
type countedDevice struct {
	device.Device
	open *atomic.Int64
}

func (d countedDevice) Close() error {
	d.open.Add(-1)
	return d.Device.Close()
}

func TestAReplicaHoldsTheVersionsThatAreNamedOverOneBase(t *testing.T) {
	j := workertest.New(t)
	workertest.WriteAdapter(t, j.Path("a"), j.Path("model"), nil)
	workertest.WriteAdapter(t, j.Path("b"), j.Path("model"), nil)
	devices := 0
	kind := Replicas(func(string) (admit.Env, error) { devices++; return oneThread() })
	r, err := kind(t.Context(), replica.Config{Order: &skeinv1.ReplicaOrder{Service: "s"}, Trusted: true, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	web := httptest.NewServer(r)
	defer func() {
		if web.Close(); r.Close() != nil {
			t.Error("it does not close")
		}
	}()
	answers := func(model string) bool {
		q, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, web.URL+"/v1/completions", strings.NewReader(`{"model":"`+model+`","prompt":"a","max_tokens":2}`))
		q.Header.Set("Content-Type", "application/json")
		res, err := web.Client().Do(q)
		return err == nil && res.Body.Close() == nil && res.StatusCode == http.StatusOK
	}
	version := func(name, path, base string) *skeinv1.ServedVersion {
		return &skeinv1.ServedVersion{Name: name, Path: j.Path(path), Base: j.Path(base)}
	}
	one, two, orphan := version("s@1", "a", "model"), version("s@2", "b", "model"), version("s@3", "b", "gone")
	err = r.Hold(t.Context(), []*skeinv1.ServedVersion{orphan, two, one})
	if err == nil || !strings.Contains(err.Error(), "s@3 cannot be loaded: its base "+j.Path("gone")) {
		t.Errorf("a version whose base is gone: %v", err)
	}
	if s := r.Status(); !s.Ready || !slices.Equal(s.Loaded, []string{"s@1", "s@2"}) || devices != 2 {
		t.Errorf("%+v on %d devices, want one for each base", s, devices)
	}
	if !answers("s@1") || !answers("s@2") || answers("s@3") || answers(hiddenPrefix+j.Path("model")) {
		t.Error("it answers for other names than those that it has loaded")
	}
	whole := &skeinv1.ServedVersion{Name: "s@4", Path: j.Path("model")}
	if err := r.Hold(t.Context(), []*skeinv1.ServedVersion{whole, two}); err != nil || answers("s@1") || !answers("s@2") || !answers("s@4") {
		t.Errorf("after a change it has %v: %v", r.Status().Loaded, err)
	}
	if err := r.Hold(t.Context(), []*skeinv1.ServedVersion{whole}); err != nil || len(r.(*modelReplica).served()) != 1 {
		t.Errorf("a base without versions stays: %v", err)
	}
}
