apiVersion: v2
name: etcd-operator
description: Runs etcd clusters on Kubernetes through etcd's own membership API
type: application
version: 0.1.0
appVersion: 0.1.0
# The oldest version that has quantity() in CEL, which the CRDs use.
kubeVersion: ">=1.29.0-0"
keywords: [etcd, operator]
# Keep this key last: a release appends its image and links.
annotations:
  artifacthub.io/category: database
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Full Lifecycle
  artifacthub.io/crds: |
    - kind: EtcdCluster
      version: v1alpha2
      name: etcdclusters.etcd-operator.cozystack.io
      displayName: EtcdCluster
      description: An etcd cluster
    - kind: EtcdMember
      version: v1alpha2
      name: etcdmembers.etcd-operator.cozystack.io
      displayName: EtcdMember
      description: One member of a cluster, created by the operator
    - kind: EtcdSnapshot
      version: v1alpha2
      name: etcdsnapshots.etcd-operator.cozystack.io
      displayName: EtcdSnapshot
      description: One backup
    - kind: EtcdSnapshotSchedule
      version: v1alpha2
      name: etcdsnapshotschedules.etcd-operator.cozystack.io
      displayName: EtcdSnapshotSchedule
      description: Scheduled and continuous backups, with their retention
    - kind: EtcdPrefixRestore
      version: v1alpha2
      name: etcdprefixrestores.etcd-operator.cozystack.io
      displayName: EtcdPrefixRestore
      description: A restore of one key prefix
    - kind: EtcdDefrag
      version: v1alpha2
      name: etcddefrags.etcd-operator.cozystack.io
      displayName: EtcdDefrag
      description: One defragmentation
    - kind: EtcdDefragPolicy
      version: v1alpha2
      name: etcddefragpolicies.etcd-operator.cozystack.io
      displayName: EtcdDefragPolicy
      description: Scheduled defragmentations
  artifacthub.io/crdsExamples: |
    - apiVersion: etcd-operator.cozystack.io/v1alpha2
      kind: EtcdCluster
      metadata: {name: example}
      spec: {version: 3.6.18, storage: {size: 4Gi}, tls: {client: {selfSigned: {}}}, clients: [{name: app}]}
