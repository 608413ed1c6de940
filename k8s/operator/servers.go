package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	kube "sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/k8s/api/v1alpha1"
	"github.com/skein-ml/skein/k8s/policy"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// servers looks after ModelServers.
type servers struct{ shared }

// setup does nothing where the API server has the definitions of a release without model servers.
func (r *servers) setup(m ctrl.Manager) error {
	_, err := m.GetRESTMapper().RESTMapping(v1alpha1.GroupVersion.WithKind(v1alpha1.KindModelServer).GroupKind(), v1alpha1.GroupVersion.Version)
	if meta.IsNoMatchError(err) {
		r.config.Logger.Warn("the definition of ModelServers is not installed; install it, and start the operator again")
		return nil
	}
	if err != nil {
		return err
	}
	return ctrl.NewControllerManagedBy(m).Named("modelserver").
		For(&v1alpha1.ModelServer{}, builder.WithPredicates(predicate.GenerationChangedPredicate{})).Complete(r)
}

// ServerReconciler is the controller of ModelServers without a manager, as [Reconcilers] are.
func ServerReconciler(to kube.Client, c Config) reconcile.Reconciler {
	c.EnsureDefaults()
	return &servers{shared{to, to, quiet{}, newContacts(to, c), c}}
}

// Reconcile implements reconcile.Reconciler.
func (r *servers) Reconcile(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
	m := &v1alpha1.ModelServer{}
	if err := r.Get(ctx, request.NamespacedName, m); err != nil {
		return reconcile.Result{}, kube.IgnoreNotFound(err)
	}
	var list v1alpha1.SkeinClusterList
	if err := r.List(ctx, &list, kube.InNamespace(m.Namespace)); err != nil {
		return reconcile.Result{}, err
	}
	c, refusal := policy.ServerCluster(m, list.Items)
	if m.DeletionTimestamp != nil {
		return r.leave(ctx, m, c)
	}
	if refusal == nil {
		if err := r.claim(ctx, m, c.Name); err != nil {
			return answer(0, kube.IgnoreNotFound(err))
		}
	}
	was := m.DeepCopy()
	if refusal != nil {
		m.Status = v1alpha1.ModelServerStatus{Conditions: m.Status.Conditions}
		policy.Unserved(m, *refusal)
	} else if err := r.follow(ctx, m, c); err != nil {
		policy.Unserved(m, serverRefusal(c, err))
	}
	if m.Status.ObservedGeneration = m.Generation; equality.Semantic.DeepEqual(was.Status, m.Status) {
		return answer(r.config.Poll, nil)
	}
	err := r.Status().Update(ctx, m)
	if err == nil {
		r.tellConditions(m, was.Status.Conditions, m.Status.Conditions)
	}
	return answer(r.config.Poll, kube.IgnoreNotFound(err))
}

func serverRefusal(c *v1alpha1.SkeinCluster, err error) policy.Refusal {
	_, answered := errors.AsType[*client.AnsweredError](err)
	_, rejected := errors.AsType[*client.RejectedError](err)
	switch {
	case answered || rejected:
		return policy.Refusal{Reason: v1alpha1.ReasonRefused, Message: err.Error()}
	case errors.Is(err, errNoAuthority):
		return policy.Refusal{Reason: v1alpha1.ReasonClusterNotReady, Message: fmt.Sprintf("SkeinCluster %s is being made; the model is served when it is ready", c.Name)}
	}
	return policy.Refusal{Reason: v1alpha1.ReasonUnreachable, Message: fmt.Sprintf("the coordinators of %s: %v", c.Name, err)}
}

// claim notes the cluster and adds the finalizer, before the service exists.
func (r *servers) claim(ctx context.Context, m *v1alpha1.ModelServer, cluster string) error {
	was := m.DeepCopy()
	if !controllerutil.AddFinalizer(m, v1alpha1.Finalizer) && m.Annotations[policy.AnnotationCluster] == cluster {
		return nil
	}
	metav1.SetMetaDataAnnotation(&m.ObjectMeta, policy.AnnotationCluster, cluster)
	return r.Patch(ctx, m, kube.MergeFromWithOptions(was, kube.MergeFromWithOptimisticLock{}), owner)
}

// follow makes the service what the spec and the load ask for, and shows it in the status.
func (r *servers) follow(ctx context.Context, m *v1alpha1.ModelServer, c *v1alpha1.SkeinCluster) error {
	api, err := r.contacts.to(ctx, c)
	if err != nil {
		return err
	}
	s, err := serviceOf(ctx, api, m.Name)
	if err != nil {
		return err
	}
	replicas, surplus := policy.Autoscale(time.Now(), m, s)
	if spec := policy.ServiceSpec(m, c, replicas); !proto.Equal(spec, s.GetSpec()) || s.GetRemoved() {
		if err := api.Deploy(ctx, spec); err != nil {
			return err
		}
		if s, err = serviceOf(ctx, api, m.Name); err != nil {
			return err
		}
	}
	m.Status.Cluster, m.Status.SurplusSince = c.Name, surplus
	policy.MirrorService(m, s)
	return nil
}

// servicesOf lists a cluster's services. One of an older release has none.
func servicesOf(ctx context.Context, api Coordinators) ([]*skeinv1.Service, error) {
	list, err := api.Services(ctx)
	if answered, ok := errors.AsType[*client.AnsweredError](err); ok && answered.Code == codes.Unimplemented {
		return nil, nil
	}
	return list, err
}

// serviceOf finds a service; nil if the cluster has none of that name.
func serviceOf(ctx context.Context, api Coordinators, name string) (*skeinv1.Service, error) {
	list, err := servicesOf(ctx, api)
	if i := slices.IndexFunc(list, func(s *skeinv1.Service) bool { return s.GetSpec().GetName() == name }); i >= 0 {
		return list[i], nil
	}
	return nil, err
}

// leave removes the service of a deleted model server, and lets the object go when its replicas have drained. c may be nil.
func (r *servers) leave(ctx context.Context, m *v1alpha1.ModelServer, c *v1alpha1.SkeinCluster) (reconcile.Result, error) {
	was := m.DeepCopy()
	if !controllerutil.RemoveFinalizer(m, v1alpha1.Finalizer) {
		return reconcile.Result{}, nil
	}
	if c != nil && c.DeletionTimestamp == nil && c.Name == m.Annotations[policy.AnnotationCluster] {
		gone, err := r.remove(ctx, m, c)
		if err != nil {
			r.tell(m, true, v1alpha1.ReasonCanceling, "Remove", fmt.Sprintf("it is kept until its service is removed: %v. To let it go all the same, remove the finalizer %s", err, v1alpha1.Finalizer))
			return answer(r.config.PollIdle, nil)
		}
		if !gone {
			return answer(r.config.Poll, nil)
		}
	}
	return answer(0, kube.IgnoreNotFound(r.Patch(ctx, m, kube.MergeFromWithOptions(was, kube.MergeFromWithOptimisticLock{}), owner)))
}

func (r *servers) remove(ctx context.Context, m *v1alpha1.ModelServer, c *v1alpha1.SkeinCluster) (gone bool, err error) {
	api, err := r.contacts.to(ctx, c)
	if errors.Is(err, errNoAuthority) { // the cluster has never run
		return true, nil
	}
	if err != nil {
		return false, err
	}
	s, err := serviceOf(ctx, api, m.Name)
	if s == nil || s.GetRemoved() {
		return s == nil && err == nil, err
	}
	return false, api.RemoveService(ctx, m.Name)
}
