// Package v1alpha1 has the objects that users of Kubernetes write: a SkeinCluster is a cluster
// of Skein, a FineTuneJob one job on it, a ModelServer a model that it serves. The fields of a job are those of the job file and are
// read by package jobspec.
package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-ml/skein/k8s/convention"
)

// GroupVersion is the API's.
var GroupVersion = schema.GroupVersion{Group: convention.Group, Version: convention.Version}

// Kinds.
const (
	KindSkeinCluster = "SkeinCluster"
	KindFineTuneJob  = "FineTuneJob"
	KindModelServer  = "ModelServer"
)

// AddToScheme makes the kinds known.
func AddToScheme(s *runtime.Scheme) error {
	s.AddKnownTypes(GroupVersion, &SkeinCluster{}, &SkeinClusterList{}, &FineTuneJob{}, &FineTuneJobList{}, &ModelServer{}, &ModelServerList{})
	metav1.AddToGroupVersion(s, GroupVersion)
	return nil
}

// Labels and names that the operator writes and users may select by.
const (
	LabelCluster = "skein.dev/cluster" // on everything that belongs to a SkeinCluster
	LabelPool    = "skein.dev/pool"    // on workers: which pool
	LabelJob     = "skein.dev/job"     // on workers that host ranks: the FineTuneJob
	LabelRole    = "skein.dev/role"    // coordinator or worker

	// LabelQueue names a queue of Kueue. A job that has it and leaves spec.suspend open
	// waits until Kueue, or a user, sets spec.suspend to false.
	LabelQueue = convention.LabelQueue

	// Controller is the manager of jobs whose spec.managedBy is left out.
	Controller = "skein.dev/operator"

	// Finalizer keeps a FineTuneJob until its job is over at the coordinators, and a ModelServer until its service is gone.
	Finalizer = "skein.dev/cancel"
)

// Types of conditions.
const (
	// Of a SkeinCluster.
	ConditionReady       = "Ready"       // jobs can be submitted
	ConditionProgressing = "Progressing" // something is under way
	ConditionDegraded    = "Degraded"    // it works, and a further failure may stop it

	// Of a FineTuneJob.
	ConditionAccepted  = "Accepted"  // the coordinators have taken the job
	ConditionRunning   = "Running"   // ranks are on workers
	ConditionSuspended = "Suspended" // nothing runs, and the last step is in a checkpoint
	ConditionComplete  = "Complete"
	ConditionFailed    = "Failed"
)

// Reasons of conditions. Each comes with a message that has the user's next step.
const (
	ReasonInvalidSpec      = "InvalidSpec"
	ReasonNoCluster        = "NoCluster"
	ReasonSeveralClusters  = "SeveralClusters"
	ReasonClusterNotReady  = "ClusterNotReady"
	ReasonUnreachable      = "CoordinatorsUnreachable"
	ReasonRefused          = "Refused"
	ReasonTaken            = "Taken"
	ReasonQueued           = "Queued"
	ReasonPreparing        = "Preparing"
	ReasonOnWorkers        = "OnWorkers"
	ReasonSuspending       = "Suspending"
	ReasonSuspended        = "SuspendedByUser"
	ReasonWaitsForQueue    = "WaitsForQueue"
	ReasonPausedElsewhere  = "PausedElsewhere"
	ReasonNotSuspended     = "NotSuspended"
	ReasonOver             = "Over"
	ReasonDone             = "Done"
	ReasonFailed           = "TrainingFailed"
	ReasonCanceled         = "Canceled"
	ReasonCanceling        = "Canceling"
	ReasonLost             = "UnknownToCluster"
	ReasonQuorum           = "Quorum"
	ReasonNoQuorum         = "NoQuorum"
	ReasonNoAuthority      = "NoAuthority"
	ReasonStarting         = "CoordinatorsStarting"
	ReasonAllReady         = "AllReady"
	ReasonCoordinatorDown  = "CoordinatorDown"
	ReasonNoRedundancy     = "OneCoordinator"
	ReasonMemberChange     = "MemberChange"
	ReasonPoolsFollow      = "PoolsFollow"
	ReasonVolumePending    = "VolumePending"
	ReasonImageUnavailable = "ImageUnavailable"
	ReasonQuotaExceeded    = "QuotaExceeded"
	ReasonUnschedulable    = "Unschedulable"
	ReasonNoRoom           = "NoRoom"
	ReasonReplicasStarting = "ReplicasStarting"
	ReasonReplicaFailed    = "ReplicaFailed"
)
