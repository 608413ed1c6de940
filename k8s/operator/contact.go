package operator

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	kube "sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/pki"
	"github.com/skein-ml/skein/k8s/api/v1alpha1"
	"github.com/skein-ml/skein/k8s/policy"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// Coordinators are the calls that the operator makes to a cluster's coordinators. [client.Client] has them.
type Coordinators interface {
	Submit(ctx context.Context, s *client.Submission) (id, leader string, err error)
	Get(ctx context.Context, id string) (*skeinv1.GetResponse, error)
	List(ctx context.Context, activeOnly bool) ([]*skeinv1.Job, error)
	Cancel(ctx context.Context, id, reason string) error
	Pause(ctx context.Context, id, reason string) error
	Resume(ctx context.Context, id string) error
	Scale(ctx context.Context, id string, workers int32) (useful int32, err error)
	Deploy(ctx context.Context, spec *skeinv1.ServiceSpec) error
	RemoveService(ctx context.Context, name string) error
	Services(ctx context.Context) ([]*skeinv1.Service, error)
	Nodes(ctx context.Context) (*skeinv1.NodesResponse, error)
	AddCoordinator(ctx context.Context, id, address string) error
	RemoveCoordinator(ctx context.Context, id string, force bool) error
	TransferLeadership(ctx context.Context, id string) error
	Close() error
}

// Dial reaches the coordinators of a cluster. Addresses are those of its pods.
type Dial func(addresses []string, secure *tls.Config, build string) (Coordinators, error)

// patience is how long the operator waits for a leader before it says that there is none
// and looks at other things.
const patience = 3 * time.Second

func dial(addresses []string, secure *tls.Config, build string) (Coordinators, error) {
	return client.New(client.Config{Coordinators: addresses, TLS: secure, Build: build, Patience: patience})
}

// operatorValidity is how long the operator's own certificates are good for. They live in
// its memory alone, and are made again with half of their time left.
const operatorValidity = 24 * time.Hour

// contacts are the connections to clusters.
type contacts struct {
	live   kube.Reader
	config Config

	mu   sync.Mutex
	open map[types.NamespacedName]*contact
}

type contact struct {
	Coordinators
	cluster   types.UID
	addresses []string
	authority string    // its certificate
	read      time.Time // when the authority was last read: each job asks for its cluster's contact at every look
	renew     time.Time
}

func newContacts(live kube.Reader, c Config) *contacts {
	return &contacts{live: live, config: c, open: map[types.NamespacedName]*contact{}}
}

// to returns the connection to a cluster, made as an admin of it. It connects when it is
// first used.
func (c *contacts) to(ctx context.Context, cluster *v1alpha1.SkeinCluster) (Coordinators, error) {
	name, addresses := kube.ObjectKeyFromObject(cluster), policy.Addresses(cluster, policy.Replicas(cluster))
	c.mu.Lock()
	known := c.open[name]
	fresh := known.is(cluster, addresses) && time.Since(known.read) < c.config.PollIdle
	c.mu.Unlock()
	if fresh {
		return known, nil
	}
	ca, err := c.authority(ctx, cluster)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	known = c.open[name]
	if known.is(cluster, addresses) && known.authority == string(ca.Certificate()) {
		known.read = time.Now()
		return known, nil
	}
	files, err := ca.Member(pki.Admin, "skein-operator", nil, operatorValidity)
	if err != nil {
		return nil, err
	}
	conn, err := c.config.Dial(addresses, files.Expect(pki.Coordinator), c.config.Build)
	if err != nil {
		return nil, err
	}
	if known != nil {
		err = known.Close()
	}
	now := time.Now()
	c.open[name] = &contact{
		Coordinators: conn, cluster: cluster.UID, addresses: addresses, authority: string(ca.Certificate()), read: now, renew: now.Add(operatorValidity / 2),
	}
	return conn, err
}

// is tells whether a contact can be used again, provided that the cluster's authority has not changed.
func (c *contact) is(cluster *v1alpha1.SkeinCluster, addresses []string) bool {
	return c != nil && c.cluster == cluster.UID && slices.Equal(c.addresses, addresses) && time.Now().Before(c.renew)
}

// reread has the authority of a cluster read before the next use of its connection.
func (c *contacts) reread(name types.NamespacedName) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.open[name]; known != nil {
		known.read = time.Time{}
	}
}

// errNoAuthority is the error of a cluster that has no certificates yet.
var errNoAuthority = errors.New("its certificates are not made yet")

// authorityError is the error of a cluster whose authority was lost or spoiled. The operator makes no
// new one, because the processes that run trust the old one.
type authorityError struct {
	cluster *v1alpha1.SkeinCluster
	fault   string
}

// Error implements error.
func (e *authorityError) Error() string {
	return fmt.Sprintf("secret %s, the cluster's certificate authority, %s; restore it from its backup. If there is none, delete StatefulSet %s and what is left of the secret: coordinators then start together with a new authority, on the volumes that they have",
		policy.AuthoritySecret(e.cluster), e.fault, policy.Coordinators(e.cluster))
}

// authority reads the authority of a cluster.
func (c *contacts) authority(ctx context.Context, cluster *v1alpha1.SkeinCluster) (*pki.CA, error) {
	var secret corev1.Secret
	err := c.live.Get(ctx, kube.ObjectKey{Namespace: cluster.Namespace, Name: policy.AuthoritySecret(cluster)}, &secret)
	if apierrors.IsNotFound(err) {
		return nil, c.unauthorized(ctx, cluster)
	}
	if err != nil {
		return nil, err
	}
	ca, err := pki.ParseCA(secret.Data, time.Now())
	if err != nil {
		return nil, &authorityError{cluster, "cannot be used: " + err.Error()}
	}
	return ca, nil
}

// unauthorized tells whether a cluster has no authority yet or none any more: that it has
// coordinators shows that it had one.
func (c *contacts) unauthorized(ctx context.Context, cluster *v1alpha1.SkeinCluster) error {
	var set appsv1.StatefulSet
	err := c.live.Get(ctx, kube.ObjectKey{Namespace: cluster.Namespace, Name: policy.Coordinators(cluster)}, &set)
	if kube.IgnoreNotFound(err) != nil {
		return err
	}
	if metav1.IsControlledBy(&set, cluster) {
		return &authorityError{cluster, "is missing"}
	}
	return errNoAuthority
}

// forget closes the connection to a cluster that is gone.
func (c *contacts) forget(name types.NamespacedName) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.open[name]; known != nil {
		delete(c.open, name)
		known.Close() //nolint:errcheck // nothing is lost with it
	}
}

func (c *contacts) close() {
	c.mu.Lock()
	names := slices.Collect(maps.Keys(c.open))
	c.mu.Unlock()
	for _, name := range names {
		c.forget(name)
	}
}
