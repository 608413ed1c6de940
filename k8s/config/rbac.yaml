# What the operator may do, and no more: a test holds this list against what it does.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: skein-operator
  namespace: skein-system
---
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: skein-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: skein-operator
subjects:
  - kind: ServiceAccount
    name: skein-operator
    namespace: skein-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: skein-operator
  namespace: skein-system
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update]
  - apiGroups: [""] # who holds the lease
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: skein-operator
  namespace: skein-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: skein-operator
subjects:
  - kind: ServiceAccount
    name: skein-operator
    namespace: skein-system
---
# For people: what a user of a namespace may do, added to the roles that they have.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: skein-edit
  labels:
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [skein.dev]
    resources: [finetunejobs, modelservers, skeinclusters]
    verbs: [get, list, watch, create, update, patch, delete, deletecollection]
  - apiGroups: [skein.dev]
    resources: [finetunejobs/scale, modelservers/scale]
    verbs: [get, update, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: skein-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [skein.dev]
    resources: [finetunejobs, modelservers, skeinclusters, finetunejobs/scale, modelservers/scale]
    verbs: [get, list, watch]
