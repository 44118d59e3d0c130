# Values of the Go operator's chart work here too. Unset values come from the plain manifest, deploy/kustomize/base.

image:
  # The operator's image, without a tag. Required: no image is published yet. docs/install.md says how to build one.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent

# With two or more replicas, leader election keeps one active and the others on standby. With manager.shards, all are active.
replicaCount: 1

manager:
  # Namespaces to watch, as a list or separated by commas. The operator gets a Role in each. Default: all.
  watchNamespaces: []
  # Grant cluster-wide RBAC permissions despite watchNamespaces, for namespaces that are created later: see docs/security.md.
  clusterWideRights: false
  # Grant list and watch on Nodes, and get on PersistentVolumes: see docs/security.md. Namespaced RBAC never includes them.
  readNodes: true
  # Label selector for the EtcdClusters to reconcile, such as team=a. Default: all.
  watchSelector: ""
  # Number of shards that the replicas divide among themselves, ideally a multiple of replicaCount. See docs/fleets.md.
  shards: 1
  # Maximum number of clusters that one replica rolls out at once. See docs/fleets.md.
  maxConcurrentRollouts: 20
  # Retain or Delete: what happens to the volumes of a deleted EtcdCluster whose spec has no storage.whenDeleted.
  defaultWhenDeleted: Retain
  # More flags, such as --replace-lost-node-after=2h. docs/cli.md lists them.
  extraArgs: []
  # Default: the resources of the plain manifest, which has no CPU limit.
  resources: {}

etcdImage:
  # The etcd image of the members, without a tag.
  repository: quay.io/coreos/etcd
  # Other repositories that an EtcdCluster may name in imageRepository. One that ends with a slash allows all below it.
  allowedRepositories: []

crds:
  # Install the CustomResourceDefinitions, and upgrade them with the chart.
  enabled: true
  # Keep the CRDs when the chart is uninstalled. Deleting the CRDs deletes every EtcdCluster, which stops etcd.
  keep: true

deletionProtection:
  # Install the ValidatingAdmissionPolicies that enforce spec.deletionProtection. Skipped on Kubernetes 1.29.
  enabled: true

userRoles:
  # Add the ClusterRoles etcd-operator-view and etcd-operator-edit to Kubernetes' roles view, edit and admin. See docs/security.md.
  aggregate: false

metrics:
  # Labels that your Prometheus selects these objects by, such as release: prometheus.
  labels: {}
  # serviceMonitor, podMonitor and rules need the CRDs of the Prometheus operator.
  serviceMonitor:
    # Scrape the operator.
    enabled: false
  podMonitor:
    # Scrape the members of all clusters.
    enabled: false
  rules:
    # Alerts, explained in docs/alerts.md.
    enabled: false
    # Names of alerts to leave out, such as EtcdDiskSlow.
    disabled: []
    # Labels for every alert, such as team: storage.
    alertLabels: {}
    # Address of the page docs/alerts.md, for each alert's runbook_url. A published chart defaults to the page of its release.
    runbookUrl: ""
  dashboards:
    # ConfigMaps with two dashboards, for the sidecar of Grafana's chart.
    enabled: false

metricsService:
  # Default: 8080, or 8443 with the proxy.
  port: null

# What authenticates and authorizes requests for the metrics.
kubeRbacProxy:
  # true: a kube-rbac-proxy sidecar. false: nothing, so every Pod can read the metrics over plain HTTP.
  # Default: the operator itself, but the sidecar in a release that was upgraded from the Go operator's chart with its proxy.
  # Argo CD and helm template cannot see the previous release: set true there to keep the sidecar and its port.
  enabled: null
  image:
    repository: ghcr.io/kube-rbac-proxy/kube-rbac-proxy
    tag: v0.22.0
    pullPolicy: IfNotPresent
  resources:
    requests:
      cpu: 5m
      memory: 64Mi
    limits:
      memory: 128Mi

serviceAccount:
  create: true
  # An existing ServiceAccount, if create is false.
  name: ""
  annotations: {}

imagePullSecrets: []
podAnnotations: {}
podLabels: {}
# The Pod's securityContext, merged over runAsNonRoot and the default seccomp profile.
# {} leaves the IDs to the platform: OpenShift assigns them, elsewhere the image's 65532 applies.
podSecurityContext: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""

nameOverride: ""
fullnameOverride: ""

namespace:
  # Render the Namespace object. Not needed with helm install --create-namespace.
  create: false
