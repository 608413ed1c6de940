// These tests hold the command line's reading of objects against the operator's. They are not in k8s/access, whose
// tests compile no types of Kubernetes.
package policy_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"sigs.k8s.io/yaml"

	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/jobspec/badspec"
	"github.com/skein-ml/skein/k8s/access"
	"github.com/skein-ml/skein/k8s/api/v1alpha1"
	"github.com/skein-ml/skein/k8s/policy"
)

// read reads a job file; "": the smallest one.
func read(t *testing.T, file string, settings ...string) *jobspec.Job {
	t.Helper()
	var job *jobspec.Job
	var err error
	if file == "" {
		job, err = jobspec.Read("job.yaml", strings.NewReader(badspec.Minimal), settings...)
	} else {
		job, err = jobspec.ReadFile(file, settings...)
	}
	if err != nil {
		t.Fatal(err)
	}
	return job
}

// manifest is that of a job, as the operator reads it.
func manifest(job *jobspec.Job, cluster string) (*v1alpha1.FineTuneJob, error) {
	raw, err := access.Manifest(job, cluster)
	if err != nil {
		return nil, err
	}
	j := &v1alpha1.FineTuneJob{}
	return j, json.Unmarshal(raw, j)
}

// convert reads an object of the operator as the command line does.
func convert(t *testing.T, object, into any) {
	t.Helper()
	raw, err := json.Marshal(object)
	if err == nil {
		err = json.Unmarshal(raw, into)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestTheCommandLineReadsObjectsAsTheOperatorMeansThem(t *testing.T) {
	for _, spec := range []v1alpha1.SkeinClusterSpec{{}, {Coordinators: v1alpha1.Coordinators{Replicas: new(int32(5))}, Storage: v1alpha1.Storage{MountPath: "/data"}}} {
		object, c := &v1alpha1.SkeinCluster{Spec: spec}, access.Cluster{}
		object.Namespace, object.Name = "team", "lab"
		convert(t, object, &c)
		if !slices.Equal(c.Addresses(c.Replicas), policy.Addresses(object, policy.Replicas(object))) || c.MountPath != policy.MountPath(object) {
			t.Errorf("%+v is read as %+v", spec, c)
		}
	}
	for _, suspend := range []*bool{nil, new(true), new(false)} {
		for _, queue := range []string{"", "q"} {
			object, j := &v1alpha1.FineTuneJob{}, access.Job{}
			object.Spec.Suspend, object.Labels = suspend, map[string]string{v1alpha1.LabelQueue: queue}
			convert(t, object, &j)
			if held, _, _ := policy.Held(object); held != (j.Suspension() != "") {
				t.Errorf("%+v: the operator holds it: %t; the command line says %q", object, held, j.Suspension())
			}
		}
	}
	object, j := &v1alpha1.FineTuneJob{}, access.Job{}
	policy.Pending(object, policy.Refusal{Reason: v1alpha1.ReasonClusterNotReady, Message: "lab is being made"})
	object.Status.Message, object.Status.Job, object.Status.Cluster, object.Spec.ClusterRef = "other", "a-1", "lab", &v1alpha1.ClusterReference{Name: "big"}
	convert(t, object, &j)
	if access.Pending(time.Now(), &j).Why != "lab is being made" || j.Status.Job != "a-1" || j.Status.Cluster != "lab" || j.Spec.ClusterRef.Name != "big" {
		t.Errorf("%+v is read as %+v", object, j)
	}
}

func TestAManifestIsReadAsTheJobThatItWasMadeOf(t *testing.T) {
	files, err := filepath.Glob("../../examples/*/job*.yaml")
	files = slices.DeleteFunc(files, func(f string) bool { return strings.Contains(f, "kubernetes") })
	if err != nil || len(files) == 0 {
		t.Fatalf("examples: %v, %v", files, err)
	}
	jobs := []*jobspec.Job{
		read(t, "", "train.seed=18446744073709551615", "train.optimizer.epsilon=1e-300", "data.validation=2.5%"),
		read(t, "", "cluster.worldSize=4", "train.globalBatch=8", "train.microBatch=2", "cluster.workers.min=2", "cluster.workers.max=3", "eval.prompts=[a, b]", "data.shuffle=false", "cluster.zero=0", "resources.memory=8GiB"),
	}
	for _, f := range files {
		jobs = append(jobs, read(t, f).Each()...) // of several adapters, each is a job of its own
	}
	for _, job := range jobs {
		if job.Sweep != nil {
			if _, err := manifest(job, "lab"); err == nil || !strings.HasPrefix(err.Error(), "sweep: ") {
				t.Errorf("%s has a sweep: %v", job.Name, err)
			}
			continue
		}
		j, err := manifest(job, "lab")
		if err != nil {
			t.Errorf("%s: %v", job.Name, err)
			continue
		}
		back, err := j.Read("")
		if err != nil || !reflect.DeepEqual(back, job.In("")) || j.Name != job.Name || j.Spec.ClusterRef.Name != "lab" {
			t.Errorf("%s: %s is read as %+v, %v", job.Name, j.Spec.Job, back, err)
		}
	}
	j, err := manifest(read(t, ""), "")
	want := `{"checkpoint":{"store":"/s"},"cluster":{"workers":{"max":1}},"data":{"train":["/t.jsonl"]},"model":{"base":"/m"},"output":{"export":"/e"},"train":{"optimizer":{"learningRate":0.0001},"steps":1}}`
	if err != nil || string(j.Spec.Job) != want || j.Spec.ClusterRef != nil {
		t.Errorf("the smallest job becomes %s, %v\nwant %s", j.Spec.Job, err, want)
	}
	_, err = manifest(read(t, "", "data.validation=[/a, /b]"), "")
	if err == nil || !strings.HasPrefix(err.Error(), "data.validation: ") {
		t.Errorf("a list of held-out files: %v", err)
	}
}

func TestTheExampleOfKubernetesIsTheJobOfTheDemo(t *testing.T) {
	text, err := os.ReadFile("../../examples/kubernetes/job.yaml")
	j := &v1alpha1.FineTuneJob{}
	if err == nil {
		err = yaml.Unmarshal(text, j)
	}
	if err != nil {
		t.Fatal(err)
	}
	job, err := j.Read("/shared")
	if err != nil {
		t.Fatal(err)
	}
	demo := read(t, "../../examples/pronounce/job.yaml").In("/shared")
	is, want := []any{job.Model, job.Data, job.Train, job.Cluster.WorldSize}, []any{demo.Model, demo.Data, demo.Train, demo.Cluster.WorldSize}
	if d := cmp.Diff(want, is); d != "" {
		t.Errorf("it ends on other weights (- examples/pronounce, + examples/kubernetes):\n%s", d)
	}
}
