package policy

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-ml/skein/k8s/api/v1alpha1"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// Defaults of a ModelServer, which the API server fills in too.
const (
	atOnceDefault    = 16
	scaleDownDefault = 300
)

func valueOr(p *int32, otherwise int32) int32 {
	if p == nil {
		return otherwise
	}
	return *p
}

// ServerCluster chooses the cluster of a model server: the one that has it, the one that it names, or the only one of the namespace.
func ServerCluster(m *v1alpha1.ModelServer, clusters []v1alpha1.SkeinCluster) (*v1alpha1.SkeinCluster, *Refusal) {
	var names []string
	for i := range clusters {
		names = append(names, clusters[i].Name)
	}
	wanted := m.Spec.Cluster
	if had := m.Annotations[AnnotationCluster]; slices.Contains(names, had) {
		wanted = had
	}
	switch i := slices.Index(names, wanted); {
	case i >= 0:
		return &clusters[i], nil
	case wanted == "" && len(clusters) == 1:
		return &clusters[0], nil
	case wanted == "" && len(clusters) > 1:
		return nil, &Refusal{v1alpha1.ReasonSeveralClusters, fmt.Sprintf("namespace %s has several SkeinClusters (%s); name one in spec.cluster", m.Namespace, listed(slices.Sorted(slices.Values(names))))}
	}
	return nil, &Refusal{v1alpha1.ReasonNoCluster, fmt.Sprintf("namespace %s has no %s; make it, and the model is served there", m.Namespace, strings.TrimSpace("SkeinCluster "+wanted))}
}

// ServiceSpec is the service of a model server, with so many replicas.
func ServiceSpec(m *v1alpha1.ModelServer, c *v1alpha1.SkeinCluster, replicas int32) *skeinv1.ServiceSpec {
	onWorkers := func(name string) string {
		if name == "" || path.IsAbs(name) || strings.Contains(name, "://") {
			return name
		}
		return path.Join(MountPath(c), name)
	}
	s := m.Spec
	settings, err := json.Marshal(skeinv1.ModelSettings{Path: onWorkers(s.Model), Base: onWorkers(s.Base), Context: int(s.ContextLength),
		AtOnce: int(cmp.Or(s.AtOnce, atOnceDefault)), Precision: cmp.Or(s.Precision, "bf16"), Weights: s.Weights})
	if err != nil {
		panic(fmt.Sprintf("policy: settings do not encode: %v", err))
	}
	return &skeinv1.ServiceSpec{Name: m.Name, Kind: skeinv1.KindModel, Replicas: replicas, Priority: valueOr(s.Priority, skeinv1.ServicePriority),
		NumericClass: s.NumericClass, Settings: settings}
}

// Autoscale decides how many replicas a model server asks for; s is nil before it is deployed. They rise at once to what the running
// and waiting requests need, and fall by one whenever fewer would have done for scaleDownSeconds. surplus is since when that is so.
func Autoscale(now time.Time, m *v1alpha1.ModelServer, s *skeinv1.Service) (replicas int32, surplus *metav1.Time) {
	a := m.Spec.Autoscaling
	if a == nil {
		return valueOr(m.Spec.Replicas, 1), nil
	}
	bounded := func(n int32) int32 { return min(max(n, a.MinReplicas, 1), a.MaxReplicas) }
	running, waiting := load(s)
	target := int64(cmp.Or(a.TargetRequests, m.Spec.AtOnce, atOnceDefault))
	have, need := bounded(s.GetSpec().GetReplicas()), bounded(int32((int64(running)+int64(waiting)+target-1)/target))
	since := m.Status.SurplusSince
	switch {
	case need >= have:
		return need, nil
	case since == nil || since.After(now): // or the clock was set back
		return have, new(metav1.NewTime(now))
	case now.Sub(since.Time) >= time.Duration(valueOr(a.ScaleDownSeconds, scaleDownDefault))*time.Second:
		return have - 1, nil
	}
	return have, since
}

func load(s *skeinv1.Service) (running, waiting int32) {
	for _, r := range s.GetReplicas() {
		running, waiting = running+r.GetStatus().GetRunning(), waiting+r.GetStatus().GetWaiting()
	}
	return running, waiting
}

// MirrorService puts a service into the status of its model server. It is ready while a replica answers, and progressing until all do.
func MirrorService(m *v1alpha1.ModelServer, s *skeinv1.Service) {
	st, why := &m.Status, s.GetWaiting()
	st.Replicas, st.ReadyReplicas, st.Endpoints = s.GetSpec().GetReplicas(), int32(s.Ready()), nil
	st.Running, st.Waiting = load(s)
	reason := v1alpha1.ReasonReplicasStarting
	for _, r := range s.GetReplicas() {
		if r.GetStatus().GetState() == skeinv1.ReplicaStatus_STATE_READY {
			st.Endpoints = append(st.Endpoints, r.GetStatus().GetUrl())
		}
		if text := r.GetStatus().GetError(); text != "" {
			reason, why = v1alpha1.ReasonReplicaFailed, fmt.Sprintf("replica %d on %s: %s", r.GetNumber(), r.GetWorker(), text)
		}
	}
	if s.Settled() {
		reason = v1alpha1.ReasonAllReady
	}
	message := strings.TrimSuffix(fmt.Sprintf("%d of %d replicas answer; %s", st.ReadyReplicas, st.Replicas, why), "; ")
	status := map[bool]metav1.ConditionStatus{true: metav1.ConditionTrue, false: metav1.ConditionFalse}
	serverCondition(m, v1alpha1.ConditionReady, status[st.ReadyReplicas > 0], Refusal{reason, message})
	serverCondition(m, v1alpha1.ConditionProgressing, status[!s.Settled()], Refusal{reason, message})
}

// Unserved says why the service of a model server cannot be seen or changed. Replicas that answered may still do so.
func Unserved(m *v1alpha1.ModelServer, why Refusal) {
	ready := metav1.ConditionFalse
	if m.Status.ReadyReplicas > 0 {
		ready = metav1.ConditionUnknown
	}
	serverCondition(m, v1alpha1.ConditionReady, ready, why)
	serverCondition(m, v1alpha1.ConditionProgressing, metav1.ConditionTrue, why)
}

func serverCondition(m *v1alpha1.ModelServer, kind string, status metav1.ConditionStatus, why Refusal) {
	meta.SetStatusCondition(&m.Status.Conditions, metav1.Condition{Type: kind, Status: status, Reason: why.Reason, Message: why.Message, ObservedGeneration: m.Generation})
}

// ServiceDemand is the number of workers that a service has to itself: one for each replica, and one more while they are replaced.
// It counts as having them, so that it waits for no gang.
func ServiceDemand(s *skeinv1.Service) Demand {
	n := int(s.GetSpec().GetReplicas())
	if n > 0 && slices.ContainsFunc(s.GetReplicas(), (*skeinv1.Replica).GetOutdated) {
		n++
	}
	return Demand{Job: "service " + s.GetSpec().GetName(), Paused: n == 0 || s.GetSpec().GetShared(), Have: n, Min: 1, Max: n}
}
