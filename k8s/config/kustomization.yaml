# kubectl apply --server-side -k k8s/config
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - namespace.yaml
  - crd/skein.dev_skeinclusters.yaml
  - crd/skein.dev_finetunejobs.yaml
  - crd/skein.dev_modelservers.yaml
  - rbac.yaml
  - operator.yaml
images: # of `make image TAG=dev`, loaded on the nodes; or where you have pushed it
  - name: skein-operator
    newName: localhost/skein-operator
    newTag: dev
