package access

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"reflect"
	"regexp"
	"strings"
	"time"

	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/k8s/convention"
)

const jobs = "finetunejobs"

// Job is what the command line reads of a FineTuneJob.
type Job struct {
	Metadata `json:"metadata"`
	Spec     struct {
		ClusterRef struct {
			Name string `json:"name"`
		} `json:"clusterRef,omitzero"`
		Suspend *bool `json:"suspend,omitempty"`
	} `json:"spec"`
	Status struct {
		Job        string `json:"job"` // id at the coordinators
		Cluster    string `json:"cluster"`
		Message    string `json:"message"`
		Conditions []struct {
			Type    string `json:"type"`
			Status  string `json:"status"`
			Message string `json:"message"`
		} `json:"conditions"`
	} `json:"status"`
}

// Suspension says why the operator keeps a job from running, and what to do; "" if it does not.
func (j *Job) Suspension() string {
	switch queue := j.Labels[convention.LabelQueue]; {
	case j.Spec.Suspend != nil && *j.Spec.Suspend:
		return fmt.Sprintf(`spec.suspend is true; let it go on with: kubectl patch finetunejob %s --namespace %s --type merge --patch '{"spec":{"suspend":false}}'`, j.Name, j.Namespace)
	case j.Spec.Suspend == nil && queue != "":
		return convention.WaitsForQueue(queue)
	}
	return ""
}

// Manifest is the FineTuneJob of a job file's job, in JSON. It has the keys that do not already follow
// from others, and so reads as if a person had written it.
func Manifest(job *jobspec.Job, cluster string) ([]byte, error) {
	if job.Sweep != nil {
		return nil, &ChoiceError{"sweep: a FineTuneJob is one job; submit a sweep to the coordinators, with --coordinator"}
	}
	if len(job.Data.Validation.Paths) > 1 {
		return nil, &ChoiceError{"data.validation: in Kubernetes it is one path, one glob or a share, not a list; give a glob that finds all the files"}
	}
	raw, err := json.Marshal(job)
	if err != nil {
		return nil, err
	}
	var tree map[string]any
	numbers := json.NewDecoder(bytes.NewReader(raw))
	numbers.UseNumber() // a seed has more digits than a float64
	if err := numbers.Decode(&tree); err != nil {
		return nil, err
	}
	means := func() bool {
		if raw, err = json.Marshal(tree); err != nil {
			return false
		}
		read, err := convention.ReadJob(job.Name, raw, "")
		return err == nil && reflect.DeepEqual(read, job.In(""))
	}
	for _, k := range jobspec.Keys() {
		keys := strings.Split(k.Path, ".")
		section, last := tree, keys[len(keys)-1]
		for _, key := range keys[:len(keys)-1] {
			section, _ = section[key].(map[string]any)
		}
		// The scale subresource reads the most workers, so they stay.
		if value, there := section[last]; there && !k.Section && k.Path != "cluster.workers.max" {
			delete(section, last)
			if !means() {
				section[last] = value
			}
		}
	}
	prune(tree)
	if !means() {
		return nil, errors.Join(fmt.Errorf("job %s cannot be said as a FineTuneJob", job.Name), err)
	}
	if cluster != "" {
		tree["clusterRef"] = map[string]string{"name": cluster}
	}
	return json.Marshal(map[string]any{
		"apiVersion": convention.Group + "/" + convention.Version, "kind": "FineTuneJob", "metadata": Metadata{Name: job.Name}, "spec": tree,
	})
}

// prune removes sections that have no keys.
func prune(tree map[string]any) {
	for key, value := range tree {
		if section, ok := value.(map[string]any); ok {
			if prune(section); len(section) == 0 {
				delete(tree, key)
			}
		}
	}
}

// Elsewhere names the keys whose absolute paths no worker of the cluster can see.
func Elsewhere(job *jobspec.Job, c *Cluster) (keys []string) {
	root := c.MountPath
	look := func(key string, paths ...string) {
		for _, p := range paths {
			if path.IsAbs(p) && path.Clean(p) != root && !strings.HasPrefix(path.Clean(p), root+"/") {
				keys = append(keys, fmt.Sprintf("%s: %s", key, p))
			}
		}
	}
	look("model.base", job.Model.Base)
	look("data.chatTemplate", job.Data.ChatTemplate)
	look("data.train", job.Data.Train...)
	look("data.validation", job.Data.Validation.Paths...)
	look("data.replay.from", job.Data.Replay.From...)
	look("train.loss.reference", job.Train.Loss.Reference)
	look("checkpoint.store", job.Checkpoint.Store)
	look("output.export", job.Output.Export)
	return keys
}

// Submit makes the FineTuneJob of a job.
func (k *Kube) Submit(ctx context.Context, c *Cluster, job *jobspec.Job) (*Job, error) {
	manifest, err := Manifest(job, c.Name)
	if err != nil {
		return nil, err
	}
	made := &Job{}
	err = k.request(ctx, manifest, made, k.raw("create", k.path(jobs)+"?fieldValidation=Strict&fieldManager=skein", "--filename=-")...)
	switch {
	case hasReason(err, alreadyExists):
		return nil, &ChoiceError{fmt.Sprintf("there is a FineTuneJob %s in namespace %s; give this one another name (--set name=…), or delete that one first", job.Name, k.namespace)}
	case hasReason(err, invalid), hasReason(err, badRequest):
		return nil, &ChoiceError{err.Error()}
	case err != nil:
		return nil, err
	}
	return made, nil
}

// objectName matches the names that objects of Kubernetes can have.
var objectName = regexp.MustCompile(`^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$`)

// Job returns a FineTuneJob; nil if there is none of that name.
func (k *Kube) Job(ctx context.Context, name string) (*Job, error) {
	if !objectName.MatchString(name) {
		return nil, nil
	}
	j := &Job{}
	err := k.get(ctx, k.path(jobs)+"/"+name, j)
	if hasReason(err, notFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return j, nil
}

// Jobs lists the FineTuneJobs of a cluster, and those that have none yet.
func (k *Kube) Jobs(ctx context.Context, c *Cluster) ([]Job, error) {
	var list struct{ Items []Job }
	if err := k.get(ctx, k.path(jobs), &list); err != nil {
		return nil, err
	}
	var ours []Job
	for _, j := range list.Items {
		if wanted := cmp.Or(j.Status.Cluster, j.Spec.ClusterRef.Name); wanted == "" || wanted == c.Name {
			ours = append(ours, j)
		}
	}
	return ours, nil
}

// PendingError says of a FineTuneJob that the coordinators do not have it.
type PendingError struct {
	Name, Why string
	New       bool // the operator may yet look at it: nothing is wrong
}

func (e *PendingError) Error() string {
	return fmt.Sprintf("FineTuneJob %s has not reached the coordinators: %s", e.Name, e.Why)
}

// grace is how long an operator may take to look at a new FineTuneJob.
const grace = 10 * time.Second

// Pending is the reason for which a FineTuneJob has not been submitted to the coordinators.
func Pending(now time.Time, j *Job) *PendingError {
	why := j.Status.Message
	for _, c := range j.Status.Conditions {
		if c.Type == "Accepted" && c.Status != "True" {
			why = cmp.Or(c.Message, why)
		}
	}
	switch {
	case why != "":
		return &PendingError{Name: j.Name, Why: why}
	case now.Sub(j.CreationTimestamp).Abs() < grace: // clocks may differ
		return &PendingError{j.Name, "it was made just now; ask again in some seconds", true}
	}
	return &PendingError{Name: j.Name, Why: "the operator has not looked at it yet; is one running? see `kubectl get deployment --all-namespaces -l app.kubernetes.io/name=skein-operator`"}
}

// Resolve returns the id that the coordinators know a FineTuneJob by, and any other word
// as it is. One of another cluster is a ChoiceError, one that they do not have a
// PendingError.
func (k *Kube) Resolve(ctx context.Context, c *Cluster, word string) (string, error) {
	j, err := k.Job(ctx, word)
	switch {
	case err != nil || j == nil:
		return word, err
	case j.Status.Cluster != "" && j.Status.Cluster != c.Name:
		return "", &ChoiceError{fmt.Sprintf("FineTuneJob %s is on SkeinCluster %s; give --cluster %s", word, j.Status.Cluster, j.Status.Cluster)}
	case j.Status.Job == "":
		return "", Pending(time.Now(), j)
	}
	return j.Status.Job, nil
}

// Owner returns the FineTuneJob that a word means, by its name or by the id that the
// coordinators know it by; nil if it means none.
func (k *Kube) Owner(ctx context.Context, c *Cluster, word string) (*Job, error) {
	j, err := k.Job(ctx, word)
	if err != nil || j != nil {
		return j, err
	}
	list, err := k.Jobs(ctx, c)
	if err != nil {
		return nil, err
	}
	for i := range list {
		if list[i].Status.Job == word {
			return &list[i], nil
		}
	}
	return nil, nil
}

// Scale changes the most workers of a FineTuneJob, as kubectl scale does.
func (k *Kube) Scale(ctx context.Context, name string, workers int32) error {
	object := fmt.Sprintf("%s.%s.%s/%s", jobs, convention.Version, convention.Group, name)
	patch := fmt.Sprintf(`--patch={"spec":{"replicas":%d}}`, workers)
	err := k.request(ctx, nil, nil, "patch", object, "--namespace="+k.namespace, "--subresource=scale", "--type=merge", "--field-manager=skein", patch)
	if hasReason(err, invalid) {
		return &ChoiceError{err.Error()}
	}
	return err
}
