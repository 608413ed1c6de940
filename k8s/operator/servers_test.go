package operator_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/skein-ml/skein/k8s/api/v1alpha1"
	"github.com/skein-ml/skein/k8s/operator"
	"github.com/skein-ml/skein/k8s/policy"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

func support() *v1alpha1.ModelServer {
	return &v1alpha1.ModelServer{ObjectMeta: metav1.ObjectMeta{Name: "support", Namespace: "ml", Generation: 1},
		Spec: v1alpha1.ModelServerSpec{Model: "tuned", Base: "hf://a/b", Autoscaling: &v1alpha1.Autoscaling{MaxReplicas: 3}}}
}

func answering(running, waiting int32) *skeinv1.ReplicaStatus {
	return &skeinv1.ReplicaStatus{State: skeinv1.ReplicaStatus_STATE_READY, Url: "https://w/replicas/1", Running: running, Waiting: waiting}
}

func TestAModelServerIsDeployedGrowsWithItsQueueAndIsRemoved(t *testing.T) {
	r := newRig(t, lab(), support())
	servers := operator.ServerReconciler(r.Client, operator.Config{Dial: r.coordinators.Dial})
	look := func() *v1alpha1.ModelServer {
		r.step(servers, "support")
		var m v1alpha1.ModelServer
		r.get("support", &m)
		return &m
	}
	condition(t, look().Status.Conditions, "Ready", "False", "ClusterNotReady", "being made")
	r.step(r.clusters, "lab")
	r.coordinators.Found("lab-coordinator-0")
	condition(t, look().Status.Conditions, "Ready", "False", "ReplicasStarting", "0 of 1")
	r.coordinators.Place("support", &skeinv1.ReplicaStatus{State: skeinv1.ReplicaStatus_STATE_FAILED, Error: "its base is not here"})
	condition(t, look().Status.Conditions, "Ready", "False", "ReplicaFailed", "its base is not here")
	r.coordinators.Place("support", answering(16, 0))
	condition(t, look().Status.Conditions, "Progressing", "False", "AllReady", "1 of 1")

	r.coordinators.Place("support", answering(16, 100))
	m := look()
	if r.step(r.clusters, "lab"); m.Status.Replicas != 3 || m.Status.Waiting != 100 || len(m.Status.Endpoints) != 1 || len(r.workers()) != 3 {
		t.Errorf("with a queue: %+v, on %d workers", m.Status, len(r.workers()))
	}
	r.coordinators.Fail(errors.New("no leader"), nil)
	condition(t, look().Status.Conditions, "Ready", "Unknown", "CoordinatorsUnreachable", "no leader")
	if err := r.Delete(t.Context(), m); err != nil {
		t.Fatal(err)
	}
	look() // it stays while its service may
	r.coordinators.Fail(nil, nil)
	look()
	r.step(servers, "support")
	if err := r.Get(t.Context(), client.ObjectKeyFromObject(m), m); !apierrors.IsNotFound(err) {
		t.Errorf("it stays: %v", err)
	}
	const settings = ` {"path":"/shared/tuned","base":"hf://a/b","atOnce":16,"precision":"bf16"}`
	if asked := r.coordinators.Asked(); !slices.Equal(asked, []string{"deploy support 1" + settings, "deploy support 3" + settings, "undeploy support"}) {
		t.Errorf("the operator asked for %q", asked)
	}
}

func TestReplicasGoOneByOneAfterAQuietTimeWhateverTheClockDoes(t *testing.T) {
	m, begin := support(), time.Unix(1e9, 0)
	s := &skeinv1.Service{Spec: &skeinv1.ServiceSpec{Replicas: 3}}
	for _, c := range []struct{ second, load, want int32 }{
		{0, 0, 3}, {299, 0, 3}, {300, 40, 3}, // a burst begins the time anew
		{301, 0, 3}, {600, 0, 3}, {601, 0, 2}, {602, 0, 2},
		{-9000, 0, 2}, {-8700, 0, 1}, {0, 0, 1}, {1, 17, 2},
	} {
		s.Replicas = []*skeinv1.Replica{{Status: answering(c.load, 0)}}
		s.Spec.Replicas, m.Status.SurplusSince = policy.Autoscale(begin.Add(time.Duration(c.second)*time.Second), m, s)
		if got := s.GetSpec().GetReplicas(); got != c.want {
			t.Fatalf("%+v: %d replicas", c, got)
		}
	}
}
