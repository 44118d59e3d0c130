# Roles for users, to be bound in their namespaces. Neither allows Secrets or port-forwards, which lead to the data.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: etcd-operator-view
  labels:
    app.kubernetes.io/name: etcd-operator
rules:
  - apiGroups: [etcd-operator.cozystack.io]
    resources:
      [etcdclusters, etcdclusters/scale, etcdmembers, etcdsnapshots, etcdsnapshotschedules, etcdprefixrestores, etcddefrags, etcddefragpolicies]
    verbs: [get, list, watch]
  # For kubectl etcd. Kubernetes' role view has these too, so aggregation adds nothing.
  - apiGroups: [""]
    resources: [pods, persistentvolumeclaims, services, events]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: etcd-operator-edit
  labels:
    app.kubernetes.io/name: etcd-operator
rules:
  - apiGroups: [etcd-operator.cozystack.io]
    resources:
      [etcdclusters, etcdclusters/scale, etcdmembers, etcdsnapshots, etcdsnapshotschedules, etcdprefixrestores, etcddefrags, etcddefragpolicies]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [pods, persistentvolumeclaims, services, events]
    verbs: [get, list, watch]
  - apiGroups: [etcd-operator.cozystack.io]
    resources: [etcdclusters, etcdsnapshots, etcdsnapshotschedules, etcdprefixrestores, etcddefrags, etcddefragpolicies]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [etcd-operator.cozystack.io]
    resources: [etcdclusters/scale]
    verbs: [update, patch]
  # The operator replaces a deleted member. It trusts EtcdMembers and every status, so no user may write them.
  - apiGroups: [etcd-operator.cozystack.io]
    resources: [etcdmembers]
    verbs: [delete]
