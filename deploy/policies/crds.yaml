# Refuses the deletion of the CRDs of EtcdCluster and EtcdMember, which spec.deletionProtection cannot do. Delete the binding
# before you uninstall.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: etcd-crds
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [apiextensions.k8s.io]
        apiVersions: ["*"]
        resources: [customresourcedefinitions]
        operations: [DELETE]
  validations:
    # Not by resourceNames, because the request to delete a collection has no name.
    - expression: "!(oldObject.metadata.name in ['etcdclusters.etcd-operator.cozystack.io', 'etcdmembers.etcd-operator.cozystack.io'])"
      message: >-
        deleting this CRD deletes all its objects, and stops every etcd cluster. To do that, first delete the
        ValidatingAdmissionPolicyBinding etcd-crds
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: etcd-crds
spec:
  policyName: etcd-crds
  validationActions: [Deny]
