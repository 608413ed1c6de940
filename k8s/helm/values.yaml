# What `helm install` makes is, with these values, what `kubectl apply -k k8s/config` makes.

image: # of the operator: of `make image TAG=dev`, loaded on the nodes; or where you have pushed it
  repository: localhost/skein-operator
  tag: dev
  pullPolicy: "" # as in pods; left out: Kubernetes' default
imagePullSecrets: [] # as in pods, such as [{name: registry}]

replicas: 1 # of several operators one alone acts

# Namespaces that the operator looks at, and has rights in; all, if empty. They have to be
# there before.
namespaces: []
# With namespaces alone: whether the operator may list the nodes and pods of all others too. Where
# Kubernetes has no PodGroups, it lets workers that start together go only when all of them find
# room; without this it cannot see that, and takes back after 30 s what has found none.
room: false

resources: # of the operator's container
  requests:
    cpu: 50m
    memory: 64Mi
  limits:
    memory: 256Mi
nodeSelector: {}
tolerations: []
priorityClassName: ""

crds:
  install: true # and upgrade; uninstalling the chart leaves them, and all clusters and jobs with them
roles:
  aggregate: true # the roles edit and view of every namespace get SkeinClusters, FineTuneJobs and ModelServers
