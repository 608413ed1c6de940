package v1alpha1

import (
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// ModelServer is a service of a SkeinCluster: replicas of a model on its workers.
type ModelServer struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitzero"`

	Spec   ModelServerSpec   `json:"spec"`
	Status ModelServerStatus `json:"status,omitzero"`
}

// ModelServerList is a list of model servers.
type ModelServerList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitzero"`
	Items           []ModelServer `json:"items"`
}

// ModelServerSpec has what `skein deploy` takes, and how the replicas follow the load.
type ModelServerSpec struct {
	Cluster       string       `json:"cluster,omitempty" doc:"a SkeinCluster of the same namespace; left out: the only one" crd:"minLength=1,maxLength=30,immutable"`
	Model         string       `json:"model" doc:"a model or an adapter: a path, which starts from the shared storage if it is relative, or a URL such as hf://owner/name" crd:"minLength=1,maxLength=1024"`
	Base          string       `json:"base,omitempty" doc:"of an adapter; left out: the one that it names" crd:"minLength=1,maxLength=1024"`
	Replicas      *int32       `json:"replicas,omitempty" doc:"each has a worker to itself; not read if there is autoscaling" crd:"min=0,max=1000,default=1"`
	Autoscaling   *Autoscaling `json:"autoscaling,omitempty" doc:"lets the replicas follow the requests that run and wait"`
	Priority      *int32       `json:"priority,omitempty" doc:"on the scale of jobs, whose default is 0" crd:"min=-100,max=100,default=10"`
	NumericClass  string       `json:"numericClass,omitempty" doc:"kernels that a worker must have" crd:"maxLength=63"`
	ContextLength int32        `json:"contextLength,omitempty" doc:"most tokens of prompt plus answer; left out: the model's, at most 4096" crd:"min=8"`
	AtOnce        int32        `json:"atOnce,omitempty" doc:"most concurrent sequences per replica; further requests wait" crd:"min=1,max=256,default=16"`
	Precision     string       `json:"precision,omitempty" doc:"of the arithmetic" crd:"enum=bf16|fp32,default=bf16"`
	Weights       string       `json:"weights,omitempty" doc:"quantizes the weights to 8 or 4 bits" crd:"enum=q8|q4"`
}

// Autoscaling keeps the replicas between two numbers.
type Autoscaling struct {
	MinReplicas      int32  `json:"minReplicas,omitempty" doc:"that are kept without load" crd:"min=1,max=1000,default=1"`
	MaxReplicas      int32  `json:"maxReplicas" doc:"most replicas" crd:"min=1,max=1000"`
	TargetRequests   int32  `json:"targetRequests,omitempty" doc:"running and waiting, for each replica; left out: atOnce, so that none waits" crd:"min=1"`
	ScaleDownSeconds *int32 `json:"scaleDownSeconds,omitempty" doc:"how long a replica is too many before it goes" crd:"min=0,max=86400,default=300"`
}

// ModelServerStatus is the service as the operator saw it last.
type ModelServerStatus struct {
	ObservedGeneration int64              `json:"observedGeneration,omitempty" doc:"of the spec that the rest tells of"`
	Conditions         []metav1.Condition `json:"conditions,omitempty" doc:"Ready, Progressing" crd:"conditions"`
	Cluster            string             `json:"cluster,omitempty" doc:"that has the service"`
	Replicas           int32              `json:"replicas,omitempty" doc:"that the service asks for" crd:"default=0"`
	ReadyReplicas      int32              `json:"readyReplicas,omitempty" doc:"that answer" crd:"default=0"`
	Running            int32              `json:"running,omitempty" doc:"sequences of all replicas" crd:"default=0"`
	Waiting            int32              `json:"waiting,omitempty" doc:"sequences in their queues" crd:"default=0"`
	Endpoints          []string           `json:"endpoints,omitempty" doc:"URLs of the ready replicas, which answer certificates of the role router"`
	SurplusSince       *metav1.Time       `json:"surplusSince,omitempty" doc:"since when fewer replicas would do"`
}

// DeepCopyInto copies m, sharing nothing.
func (m *ModelServer) DeepCopyInto(out *ModelServer) {
	*out = *m
	m.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	s := &out.Spec
	s.Replicas, s.Priority, s.Autoscaling = copied(s.Replicas), copied(s.Priority), copied(s.Autoscaling)
	if a := s.Autoscaling; a != nil {
		a.ScaleDownSeconds = copied(a.ScaleDownSeconds)
	}
	out.Status.Conditions, out.Status.Endpoints, out.Status.SurplusSince = copies(m.Status.Conditions), slices.Clone(m.Status.Endpoints), m.Status.SurplusSince.DeepCopy()
}

// DeepCopy returns a copy that shares nothing.
func (m *ModelServer) DeepCopy() *ModelServer {
	if m == nil {
		return nil
	}
	out := &ModelServer{}
	m.DeepCopyInto(out)
	return out
}

// DeepCopyObject implements runtime.Object.
func (m *ModelServer) DeepCopyObject() runtime.Object { return m.DeepCopy() }

// DeepCopyObject implements runtime.Object.
func (l *ModelServerList) DeepCopyObject() runtime.Object {
	out := *l
	l.ListMeta.DeepCopyInto(&out.ListMeta)
	out.Items = copies(l.Items)
	return &out
}
