# Labels and annotations that an EtcdCluster may put on Pods, volumes and Services, by list. Enter your own keys.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: etcdcluster-metadata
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
        !has(object.spec.additionalMetadata) || !has(object.spec.additionalMetadata.labels) ||
        object.spec.additionalMetadata.labels.all(key, key in ['team', 'example.com/cost-center'])
      message: "spec.additionalMetadata.labels may have these keys only: team, example.com/cost-center"
    - expression: >-
        !has(object.spec.additionalMetadata) || !has(object.spec.additionalMetadata.annotations) ||
        object.spec.additionalMetadata.annotations.all(key, key in ['example.com/contact'])
      message: "spec.additionalMetadata.annotations may have these keys only: example.com/contact"
    - expression: >-
        !has(object.spec.clientService) || !has(object.spec.clientService.annotations) ||
        object.spec.clientService.annotations.all(key, key in ['example.com/contact'])
      message: "spec.clientService.annotations may have these keys only: example.com/contact"
    - expression: >-
        !has(object.spec.clients) || object.spec.clients.all(client, !has(client.additionalMetadata) || (
        (!has(client.additionalMetadata.labels) || client.additionalMetadata.labels.all(key, key in ['team'])) &&
        (!has(client.additionalMetadata.annotations) || client.additionalMetadata.annotations.all(key, key in ['example.com/contact']))))
      message: "a client's additionalMetadata may have these keys only: team, example.com/contact"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: etcdcluster-metadata
spec:
  policyName: etcdcluster-metadata
  validationActions: [Deny]
