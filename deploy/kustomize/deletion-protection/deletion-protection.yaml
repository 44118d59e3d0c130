# Enforces spec.deletionProtection of EtcdClusters. Needs Kubernetes 1.30. The operator finds these objects by their label.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: etcd-deletion-protection-clusters
  labels:
    etcd-operator.cozystack.io/protects: clusters
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [etcd-operator.cozystack.io]
        apiVersions: ["*"]
        resources: [etcdclusters]
        operations: [DELETE]
  validations:
    # A deletion that has begun is not held up: Pods and PVCs go in any case.
    - expression: >-
        !has(oldObject.spec) || !has(oldObject.spec.deletionProtection) || !oldObject.spec.deletionProtection
        || has(oldObject.metadata.deletionTimestamp) || has(namespaceObject.metadata.deletionTimestamp)
      messageExpression: >-
        'EtcdCluster ' + oldObject.metadata.name + ' has spec.deletionProtection.
        To delete it, first set spec.deletionProtection to false'
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: etcd-deletion-protection-clusters
  labels:
    etcd-operator.cozystack.io/protects: clusters
spec:
  policyName: etcd-deletion-protection-clusters
  validationActions: [Deny]
---
# Kubernetes deletes the PVCs of a deleted namespace even if the EtcdCluster stays. So the namespace is protected too.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: etcd-deletion-protection-namespaces
  labels:
    etcd-operator.cozystack.io/protects: namespaces
spec:
  # With Fail, no namespace could be deleted while the CRD is not installed.
  failurePolicy: Ignore
  paramKind:
    apiVersion: etcd-operator.cozystack.io/v1alpha2
    kind: EtcdCluster
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [namespaces]
        operations: [DELETE]
  validations:
    - expression: >-
        !has(params.spec.deletionProtection) || !params.spec.deletionProtection
        || has(params.metadata.deletionTimestamp) || has(oldObject.metadata.deletionTimestamp)
      messageExpression: >-
        'EtcdCluster ' + params.metadata.name + ' in this namespace has spec.deletionProtection. Deleting the namespace destroys
        its data, even its retained volumes. To delete it, first set spec.deletionProtection to false'
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: etcd-deletion-protection-namespaces
  labels:
    etcd-operator.cozystack.io/protects: namespaces
spec:
  policyName: etcd-deletion-protection-namespaces
  validationActions: [Deny]
  # Every EtcdCluster of the namespace that is to be deleted.
  paramRef:
    selector: {}
    parameterNotFoundAction: Allow
