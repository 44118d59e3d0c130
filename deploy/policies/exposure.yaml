# Refuses a NodePort or a LoadBalancer for a cluster that lets every client in, also with allowUnauthenticated.
# This policy needs no customization.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: etcdcluster-exposure
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [etcd-operator.cozystack.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [etcdclusters]
  matchConditions:
    # Kubernetes itself updates an object that is being deleted.
    - name: stays
      expression: "!has(object.metadata.deletionTimestamp)"
  validations:
    - expression: >-
        !has(object.spec.clientService) || !has(object.spec.clientService.type) || object.spec.clientService.type == 'ClusterIP' ||
        (has(object.spec.auth) && has(object.spec.auth.enabled) && object.spec.auth.enabled) ||
        (has(object.spec.tls) && has(object.spec.tls.client) &&
        (has(object.spec.tls.client.selfSigned) || has(object.spec.tls.client.operatorClientSecretRef) ||
        (has(object.spec.tls.client.certManager) && has(object.spec.tls.client.certManager.operatorClientIssuerRef))))
      message: "spec.clientService.type must be ClusterIP unless the cluster has mTLS or auth"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: etcdcluster-exposure
spec:
  policyName: etcdcluster-exposure
  validationActions: [Deny]
