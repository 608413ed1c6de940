# Taken over from k8s/config with `make generate`; do not edit.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: skein-operator
rules:
  - apiGroups: [skein.dev]
    resources: [skeinclusters]
    verbs: [list, watch]
  - apiGroups: [skein.dev]
    resources: [skeinclusters/status]
    verbs: [update]
  - apiGroups: [skein.dev] # where owners are checked before they may block a deletion
    resources: [skeinclusters/finalizers]
    verbs: [update]
  - apiGroups: [skein.dev]
    resources: [finetunejobs, modelservers]
    verbs: [list, watch, patch]
  - apiGroups: [skein.dev]
    resources: [finetunejobs/status, modelservers/status]
    verbs: [update]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [""] # room for workers that start together, where there are no PodGroups
    resources: [nodes]
    verbs: [list]
  - apiGroups: [scheduling.k8s.io]
    resources: [podgroups]
    verbs: [create]
  - apiGroups: [""] # certificates; read one by one, never listed
    resources: [secrets]
    verbs: [get, create, patch]
  - apiGroups: [""]
    resources: [services, configmaps]
    verbs: [create, patch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [create, patch]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
