package skeinv1

import "slices"

// ServicePriority is that of a service that names none: above jobs that name none.
const ServicePriority = 10

// FeatureServices is said by coordinators that know services.
const FeatureServices = "services"

// KindModel is the kind of service that answers OpenAI's and Anthropic's APIs with the versions of a model.
const KindModel = "model"

// KindFeature is said by workers that run replicas of a kind.
func KindFeature(kind string) string { return "service/" + kind }

// ReplicaHeader is "unavailable" in the answer of a worker that has not passed a request to its replica: the request may be sent
// to another one.
const ReplicaHeader = "Skein-Replica"

// Ready counts the replicas that answer.
func (s *Service) Ready() (n int) {
	for _, r := range s.GetReplicas() {
		if r.GetStatus().GetState() == ReplicaStatus_STATE_READY {
			n++
		}
	}
	return n
}

// Settled tells whether the service has the replicas that it asks for, ready and with its settings, and no others.
func (s *Service) Settled() bool {
	n := int(s.GetSpec().GetReplicas())
	return s.Ready() == n && len(s.GetReplicas()) == n && !slices.ContainsFunc(s.GetReplicas(), (*Replica).GetOutdated)
}

// ModelSettings are the settings of a service of the kind [KindModel]. Zero values mean the defaults of `skein serve`.
type ModelSettings struct {
	Path      string `json:"path,omitempty"` // served under the service's name; "": the versions of the registry are served
	Base      string `json:"base,omitempty"` // of an adapter at Path
	Context   int    `json:"context,omitempty"`
	AtOnce    int    `json:"atOnce,omitempty"`
	KVCache   int64  `json:"kvCache,omitempty"`   // bytes, of each model
	Precision string `json:"precision,omitempty"` // bf16 or fp32
	Weights   string `json:"weights,omitempty"`   // q8 or q4
}
