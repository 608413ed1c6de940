# Taken over from k8s/config with `make generate`; do not edit.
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
