package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"github.com/skein-ml/skein/k8s/api/v1alpha1"
	"github.com/skein-ml/skein/k8s/policy"
)

// owner is the operator's one name among the owners of fields.
const owner = client.FieldOwner("skein-operator")

// shared has the clients and the configuration of both controllers.
type shared struct {
	client.Client
	live     client.Reader // past the cache
	events   events.EventRecorder
	contacts *contacts
	config   Config
}

// apply creates or changes an object. Only the fields that are set are the operator's: fields that
// others have set beside them stay. The object gets the generation that the change has made.
func (s shared) apply(ctx context.Context, o client.Object) error {
	u, err := runtime.DefaultUnstructuredConverter.ToUnstructured(o)
	if err != nil {
		return err
	}
	delete(u, "status")
	prune(u)
	applied := &unstructured.Unstructured{Object: u}
	err = s.Apply(ctx, client.ApplyConfigurationFromUnstructured(applied), owner, client.ForceOwnership)
	if err != nil {
		return fmt.Errorf("%s %s: %w", o.GetObjectKind().GroupVersionKind().Kind, o.GetName(), err)
	}
	o.SetGeneration(applied.GetGeneration())
	return nil
}

// prune removes null values and empty objects: they are Go's zero values, and no fields that the
// operator means to set. An empty volume is one.
func prune(u map[string]any) {
	for key, value := range u {
		switch v := value.(type) {
		case nil:
			delete(u, key)
		case map[string]any:
			prune(v)
			if len(v) == 0 && key != "emptyDir" {
				delete(u, key)
			}
		case []any:
			for _, item := range v {
				if o, ok := item.(map[string]any); ok {
					prune(o)
				}
			}
		}
	}
}

// blocking is the refusal behind an error of the API server that a user has to mend; nil for an
// error after which the operator tries again.
func blocking(err error) *policy.Refusal {
	lost, isLost := errors.AsType[*authorityError](err)
	switch {
	case err == nil:
		return nil
	case isLost:
		return &policy.Refusal{Reason: v1alpha1.ReasonNoAuthority, Message: lost.Error()}
	case apierrors.IsForbidden(err) && strings.Contains(err.Error(), "exceeded quota"):
		return &policy.Refusal{Reason: v1alpha1.ReasonQuotaExceeded, Message: err.Error() + "; raise the quota of the namespace, or ask for less"}
	case apierrors.IsForbidden(err) || apierrors.IsInvalid(err):
		return &policy.Refusal{Reason: v1alpha1.ReasonRefused, Message: "the API server refuses: " + err.Error()}
	}
	return nil
}

// behind is how long the operator waits where another client has changed an object first, until its
// cache has that change.
const behind = 100 * time.Millisecond

// answer is the result of a reconciler: when to look again, or an error, and never both. A conflict
// with another client's change is no error.
func answer(again time.Duration, err error) (reconcile.Result, error) {
	switch {
	case apierrors.IsConflict(err):
		return reconcile.Result{RequeueAfter: behind}, nil
	case err != nil:
		return reconcile.Result{}, err
	}
	return reconcile.Result{RequeueAfter: again}, nil
}

// tell leaves an event at an object.
func (s shared) tell(about client.Object, bad bool, reason, action, text string) {
	kind := corev1.EventTypeNormal
	if bad {
		kind = corev1.EventTypeWarning
	}
	const eventBytesMax = 1024
	s.events.Eventf(about, nil, kind, reason, action, "%s", text[:min(len(text), eventBytesMax)])
}

// expected are reasons of conditions that end by themselves.
var expected = []string{v1alpha1.ReasonStarting, v1alpha1.ReasonReplicasStarting, v1alpha1.ReasonClusterNotReady, v1alpha1.ReasonWaitsForQueue, v1alpha1.ReasonSuspended}

// tellConditions leaves an event for each condition whose status or reason has changed; one, if
// several say the same.
func (s shared) tellConditions(about client.Object, was, is []metav1.Condition) {
	told := map[string]bool{}
	for _, c := range is {
		before := meta.FindStatusCondition(was, c.Type)
		if before != nil && before.Status == c.Status && before.Reason == c.Reason || before == nil && c.Status == metav1.ConditionFalse {
			continue
		}
		bad := c.Type == v1alpha1.ConditionDegraded && c.Status == metav1.ConditionTrue || c.Type == v1alpha1.ConditionFailed && c.Status == metav1.ConditionTrue ||
			(c.Type == v1alpha1.ConditionReady || c.Type == v1alpha1.ConditionAccepted) && c.Status == metav1.ConditionFalse
		text := cmp.Or(c.Message, c.Type+" is "+string(c.Status))
		if !told[text] {
			s.tell(about, bad && !slices.Contains(expected, c.Reason), c.Reason, c.Type, text)
		}
		told[text] = true
	}
}
