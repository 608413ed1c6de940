package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/rand"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/skein-ml/skein/internal/pki"
	"github.com/skein-ml/skein/k8s/api/v1alpha1"
	"github.com/skein-ml/skein/k8s/policy"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// letters tell the names of pods and gangs of a kind apart.
const letters = 5

// memory has the times since when workers are free, which the operator alone knows. After a restart
// they begin anew.
type memory struct {
	mu sync.Mutex
	of map[types.NamespacedName]seen
}

type seen struct {
	free map[types.UID]time.Time // since when pods have no job
	left time.Time               // when one was last seen leaving
}

func newMemory() *memory { return &memory{of: map[types.NamespacedName]seen{}} }

// look remembers of a cluster which of its workers are free and whether one leaves, and
// forgets all others.
func (m *memory) look(cluster types.NamespacedName, free []types.UID, leaving bool, now time.Time) seen {
	m.mu.Lock()
	defer m.mu.Unlock()
	was := m.of[cluster]
	is := seen{free: map[types.UID]time.Time{}, left: was.left}
	if leaving {
		is.left = now
	}
	for _, pod := range free {
		is.free[pod] = now
		if since, known := was.free[pod]; known {
			is.free[pod] = since
		}
	}
	m.of[cluster] = is
	return is
}

func (m *memory) forget(cluster types.NamespacedName) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.of, cluster)
}

// workers makes the pools follow the jobs.
func (r *clusters) workers(ctx context.Context, c *v1alpha1.SkeinCluster, s *sight, h *policy.Health) error {
	now := time.Now()
	fleet := r.fleet(c, s, now)
	plan := policy.Pools(c, fleet)
	h.Pools = plan.Reason
	if s.known {
		c.Status.WantedWorkers = int32(plan.Wanted)
	}
	var errs []error
	for _, name := range plan.Delete {
		pod := &corev1.Pod{}
		pod.Namespace, pod.Name = c.Namespace, name
		if err := r.Delete(ctx, pod); client.IgnoreNotFound(err) != nil {
			errs = append(errs, fmt.Errorf("pod %s: %w", name, err))
			continue
		}
		r.tell(c, false, v1alpha1.ReasonPoolsFollow, "RemoveWorker", plan.Reason)
	}
	leaves := func(name string) bool { return slices.Contains(plan.Delete, name) }
	stay := slices.DeleteFunc(slices.Clone(s.workers), func(p corev1.Pod) bool { return leaves(p.Name) })
	fleet.Pods = slices.DeleteFunc(fleet.Pods, func(p policy.PoolPod) bool { return leaves(p.Name) })
	err := r.certify(ctx, c, s.files.ca, stay)
	if err == nil { // otherwise a part of a gang would go, and the rest wait for a certificate
		err = r.open(ctx, stay, fleet, h)
	}
	grown := r.grow(ctx, c, s.files.ca, plan, now)
	if h.Blocking = blocking(grown); h.Blocking != nil {
		grown = nil // which keeps nothing else from being done
	}
	return errors.Join(append(errs, r.label(ctx, c, s, stay), err, grown)...)
}

// grow makes the pods of a plan. Where the API server refuses a pod of a gang, the pods of that gang
// which are there already are removed, and other jobs wait until their share of the quota is free. So
// gangs that were refused before are tried last. Single pods come after the other gangs, so that they take
// no quota that a gang needs. The first refusal that stands is the error.
func (r *clusters) grow(ctx context.Context, c *v1alpha1.SkeinCluster, ca *pki.CA, plan policy.PoolPlan, now time.Time) error {
	if err := r.refused.ofAny(c.UID, now, r.config.Poll); err != nil {
		return err
	}
	type growth struct {
		job string
		do  func() error
	}
	var first, later []growth
	refused := r.refused.gangs(c.UID)
	for _, g := range plan.Gangs {
		gang := growth{g.Job, func() error { return r.newGang(ctx, c, ca, g, now) }}
		if refused[g.Job].IsZero() {
			first = append(first, gang)
		} else {
			later = append(later, gang)
		}
	}
	first = append(first, growth{"", func() error { return r.newWorkers(ctx, c, ca, plan.Create, now) }})
	var stands error
	for _, g := range slices.Concat(first, later) {
		if err := r.refused.of(c.UID, g.job, now, r.config.PollIdle); err != nil { // it would be again
			if stands == nil {
				stands = err
			}
			continue
		}
		err := g.do()
		r.refused.remember(c.UID, g.job, now, err)
		if err != nil {
			return err
		}
	}
	return stands
}

// newWorkers makes pods that start by themselves.
func (r *clusters) newWorkers(ctx context.Context, c *v1alpha1.SkeinCluster, ca *pki.CA, create map[string]int, now time.Time) error {
	for i := range c.Spec.WorkerPools {
		pool := &c.Spec.WorkerPools[i]
		for range create[pool.Name] {
			pod := newWorker(c, pool, now)
			err := r.createWorker(ctx, pod)
			if err == nil {
				err = r.admit(ctx, c, ca, []*corev1.Pod{pod})
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// newWorker is a pod of a pool that is to be made.
func newWorker(c *v1alpha1.SkeinCluster, pool *v1alpha1.WorkerPool, now time.Time) *corev1.Pod {
	pod := policy.WorkerPod(c, pool, fmt.Sprintf("%s-%s-%s", c.Name, pool.Name, rand.String(letters)))
	pod.Annotations = map[string]string{policy.AnnotationEnds: now.Add(policy.CertificateValidity).UTC().Format(time.RFC3339)}
	return pod
}

func (r *clusters) createWorker(ctx context.Context, pod *corev1.Pod) error {
	if err := r.Create(ctx, pod, owner); err != nil {
		return fmt.Errorf("a worker of pool %s: %w", pod.Labels[v1alpha1.LabelPool], err)
	}
	return nil
}

// fleet collects the facts that the pools are decided from.
func (r *clusters) fleet(c *v1alpha1.SkeinCluster, s *sight, now time.Time) policy.Fleet {
	f := policy.Fleet{Now: now, Known: s.known, Grouped: r.grouped, Refused: r.refused.gangs(c.UID)}
	for _, j := range s.jobs {
		f.Demands = append(f.Demands, policy.DemandOf(j))
	}
	for _, v := range s.services {
		f.Demands = append(f.Demands, policy.ServiceDemand(v))
	}
	nodes := map[string]*skeinv1.WorkerNode{}
	for _, n := range s.nodes.GetWorkers() {
		nodes[n.GetWorker()] = n
	}
	var free []types.UID
	leaving := false
	for i := range s.workers {
		p := policy.PodOf(&s.workers[i], now, s.files.trust)
		leaving = leaving || p.Leaving && !p.Ended
		if n := nodes[p.Name]; n == nil {
			p.FreeFrom = p.Born // it has never taken part
		} else if p.Job = n.GetJob(); p.Job == "" {
			free = append(free, s.workers[i].UID)
		}
		f.Pods = append(f.Pods, p)
	}
	if !s.known {
		return f // no worker is removed now, and no time is forgotten
	}
	past := r.memory.look(client.ObjectKeyFromObject(c), free, leaving, now)
	f.Left = past.left
	for i := range f.Pods {
		if since, ok := past.free[s.workers[i].UID]; ok {
			f.Pods[i].FreeFrom = since
		}
	}
	return f
}

// label says on each pod which job its worker has, by which the scale subresource and
// `kubectl get pods -l` find them.
func (r *clusters) label(ctx context.Context, c *v1alpha1.SkeinCluster, s *sight, workers []corev1.Pod) error {
	if !s.known {
		return nil
	}
	var list v1alpha1.FineTuneJobList
	if err := r.List(ctx, &list, client.InNamespace(c.Namespace)); err != nil {
		return err
	}
	names := map[string]string{}
	for i := range list.Items {
		if j := &list.Items[i]; j.Status.Cluster == c.Name && j.Status.Job != "" {
			names[j.Status.Job] = j.Name
		}
	}
	job := map[string]string{}
	for _, n := range s.nodes.GetWorkers() {
		job[n.GetWorker()] = names[n.GetJob()]
	}
	for i := range workers {
		pod := &workers[i]
		if pod.DeletionTimestamp != nil || pod.Labels[v1alpha1.LabelJob] == job[pod.Name] {
			continue
		}
		err := r.patch(ctx, pod, func() {
			pod.Labels[v1alpha1.LabelJob] = job[pod.Name]
			if job[pod.Name] == "" {
				delete(pod.Labels, v1alpha1.LabelJob)
			}
		})
		if client.IgnoreNotFound(err) != nil {
			return err
		}
	}
	return nil
}
