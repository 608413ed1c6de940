package crd

import (
	"reflect"

	"sigs.k8s.io/yaml"

	"github.com/skein-ml/skein/k8s/api/v1alpha1"
)

// column is one of the table that `kubectl get` prints; a wide one with -o wide alone.
type column struct {
	name, kind, path, doc string
	wide                  bool
}

func columns(list ...column) []any {
	var out []any
	for _, c := range list {
		o := object{"name": c.name, "type": c.kind, "jsonPath": c.path}
		if c.doc != "" {
			o["description"] = c.doc
		}
		if c.wide {
			o["priority"] = int64(1)
		}
		out = append(out, o)
	}
	return out
}

// definition is a CustomResourceDefinition of one version, with a status of its own.
func definition(kind, singular, plural string, short []any, schema object, subresources object, shown []any) object {
	return object{
		"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
		"metadata": object{"name": plural + "." + v1alpha1.GroupVersion.Group},
		"spec": object{
			"group": v1alpha1.GroupVersion.Group, "scope": "Namespaced",
			"names": object{"kind": kind, "listKind": kind + "List", "singular": singular, "plural": plural, "shortNames": short, "categories": []any{"skein"}},
			"versions": []any{object{
				"name": v1alpha1.GroupVersion.Version, "served": true, "storage": true,
				"schema": object{"openAPIV3Schema": schema}, "subresources": subresources, "additionalPrinterColumns": shown,
			}},
		},
	}
}

func whole(doc string, spec, status object) object {
	return object{"type": "object", "description": doc, "required": []any{"spec"}, "properties": object{
		"apiVersion": object{"type": "string"}, "kind": object{"type": "string"}, "metadata": object{"type": "object"}, "spec": spec, "status": status,
	}}
}

// FineTuneJob is the definition of jobs, as YAML.
func FineTuneJob() ([]byte, error) {
	schema := whole("FineTuneJob is one job on a SkeinCluster. Its fields are those of the job file.", jobSchema(), structSchema(reflect.TypeFor[v1alpha1.FineTuneJobStatus]()))
	for _, r := range nameRules {
		addRule(schema, r.Rule, r.Message)
	}
	scale := object{"specReplicasPath": ".spec.cluster.workers.max", "statusReplicasPath": ".status.workers", "labelSelectorPath": ".status.selector"}
	return yaml.Marshal(definition(v1alpha1.KindFineTuneJob, "finetunejob", "finetunejobs", []any{"ftj"}, schema, object{"status": object{}, "scale": scale}, columns(
		column{name: "Phase", kind: "string", path: ".status.phase"},
		column{name: "Step", kind: "integer", path: ".status.step", doc: "steps taken"},
		column{name: "Steps", kind: "integer", path: ".status.steps", doc: "of the whole job"},
		column{name: "Workers", kind: "integer", path: ".status.workers", doc: "that host its ranks"},
		column{name: "Loss", kind: "string", path: ".status.loss"},
		column{name: "Age", kind: "date", path: ".metadata.creationTimestamp"},
		column{name: "Message", kind: "string", path: ".status.message"},
	)))
}

// SkeinCluster is the definition of clusters, as YAML.
func SkeinCluster() ([]byte, error) {
	spec := structSchema(reflect.TypeFor[v1alpha1.SkeinClusterSpec]())
	pools := spec["properties"].(object)["workerPools"].(object)["items"].(object)
	addRule(pools, "!has(self.min) || self.min <= self.max", "min is more than max; no number of workers would do")
	coordinators := spec["properties"].(object)["coordinators"].(object)
	coordinators["default"] = object{}
	volume := coordinators["properties"].(object)["volume"].(object)
	volume["default"] = object{}
	addRule(volume, "self == oldSelf", "volume cannot be changed: the claims of a StatefulSet cannot; make a new SkeinCluster")
	schema := whole("SkeinCluster is a cluster of Skein: coordinators that agree, pools of workers that compute, and the storage that they share.",
		spec, structSchema(reflect.TypeFor[v1alpha1.SkeinClusterStatus]()))
	addRule(schema, "self.metadata.name.matches('^[a-z0-9]([-a-z0-9]{0,28}[a-z0-9])?$')", "metadata.name: 1 to 30 lower-case letters, digits and dashes, because names of pods are made of it")
	return yaml.Marshal(definition(v1alpha1.KindSkeinCluster, "skeincluster", "skeinclusters", []any{"skc"}, schema, object{"status": object{}}, columns(
		column{name: "Ready", kind: "string", path: ".status.conditions[?(@.type=='Ready')].status"},
		column{name: "Coordinators", kind: "integer", path: ".status.readyCoordinators", doc: "that are ready"},
		column{name: "Leader", kind: "string", path: ".status.leader"},
		column{name: "Workers", kind: "integer", path: ".status.connectedWorkers", doc: "that the leader hears"},
		column{name: "Wanted", kind: "integer", path: ".status.wantedWorkers", doc: "workers that the jobs would use, whatever the pools may have", wide: true},
		column{name: "Queued", kind: "integer", path: ".status.queuedJobs", doc: "jobs that wait for workers"},
		column{name: "Age", kind: "date", path: ".metadata.creationTimestamp"},
		column{name: "Message", kind: "string", path: ".status.conditions[?(@.type=='Degraded')].message", doc: "what is wrong with it"},
	)))
}

// ModelServer is the definition of model servers, as YAML.
func ModelServer() ([]byte, error) {
	spec := structSchema(reflect.TypeFor[v1alpha1.ModelServerSpec]())
	addRule(spec["properties"].(object)["autoscaling"].(object), "!has(self.minReplicas) || self.minReplicas <= self.maxReplicas", "minReplicas is more than maxReplicas; no number of replicas would do")
	schema := whole("ModelServer is a model that the workers of a SkeinCluster serve.", spec, structSchema(reflect.TypeFor[v1alpha1.ModelServerStatus]()))
	addRule(schema, "size(self.metadata.name) <= 64", "metadata.name: at most 64 characters, because it is the name of the service")
	scale := object{"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
	return yaml.Marshal(definition(v1alpha1.KindModelServer, "modelserver", "modelservers", []any{"msv"}, schema, object{"status": object{}, "scale": scale}, columns(
		column{name: "Ready", kind: "integer", path: ".status.readyReplicas", doc: "replicas that answer"},
		column{name: "Replicas", kind: "integer", path: ".status.replicas"},
		column{name: "Running", kind: "integer", path: ".status.running", doc: "sequences"},
		column{name: "Waiting", kind: "integer", path: ".status.waiting", doc: "sequences"},
		column{name: "Age", kind: "date", path: ".metadata.creationTimestamp"},
		column{name: "Message", kind: "string", path: ".status.conditions[?(@.type=='Ready')].message"},
	)))
}
