apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: testbed:coredns
rules:
- apiGroups: [""]
  resources: [endpoints, services, pods, namespaces, nodes]
  verbs: [get, list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: testbed:coredns
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "testbed:coredns"}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: User, name: "testbed:coredns"}
---
# A binding and not a group of the certificate: a test of the operator's own ClusterRole deletes
# this one and binds the user to that role.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: testbed:operator-under-test
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: User, name: operator-under-test}
---
# A disk of the node that the Pod was scheduled to.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: testbed-local
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
provisioner: testbed.etcd-operator/local
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
---
# Usable from every node and able to grow, as a network disk is.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: testbed-net
provisioner: testbed.etcd-operator/local
reclaimPolicy: Delete
volumeBindingMode: Immediate
allowVolumeExpansion: true
---
# As testbed-local, but each volume takes as long as in a cloud.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: testbed-slow
provisioner: testbed.etcd-operator/local
parameters: {delaySeconds: "10"}
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
