# The Secrets that a tenant may have the operator use: those whose names begin with a prefix. Enter your own prefix.
# A passwordSecretRef is not checked, because its Secret needs the label password-for.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: etcd-secrets
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [etcd-operator.cozystack.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [etcdclusters, etcdsnapshots, etcdsnapshotschedules, etcdprefixrestores]
  matchConditions:
    # Kubernetes itself updates an object that is being deleted.
    - name: stays
      expression: "!has(object.metadata.deletionTimestamp)"
  variables:
    - name: prefix
      expression: "'etcd-'"
    # An empty name is no Secret: it asks for workload identity.
    - name: refused
      expression: >-
        ([object.spec.?auth.?rootCredentialsSecretRef.?name,
          object.spec.?tls.?client.?serverSecretRef.?name,
          object.spec.?tls.?client.?operatorClientSecretRef.?name,
          object.spec.?tls.?peer.?secretRef.?name,
          object.spec.?options.?jwt.?secretRef.?name,
          object.spec.?bootstrap.?restore.?source.?s3.?credentialsSecretRef.?name,
          object.spec.?bootstrap.?restore.?source.?s3.?caSecretRef.?name,
          object.spec.?bootstrap.?restore.?source.?azure.?credentialsSecretRef.?name,
          object.spec.?bootstrap.?restore.?source.?gcs.?credentialsSecretRef.?name,
          object.spec.?bootstrap.?restore.?source.?encryption.?secretRef.?name,
          object.spec.?updateStrategy.?snapshotBefore.?destination.?s3.?credentialsSecretRef.?name,
          object.spec.?updateStrategy.?snapshotBefore.?destination.?s3.?caSecretRef.?name,
          object.spec.?updateStrategy.?snapshotBefore.?destination.?azure.?credentialsSecretRef.?name,
          object.spec.?updateStrategy.?snapshotBefore.?destination.?gcs.?credentialsSecretRef.?name,
          object.spec.?updateStrategy.?snapshotBefore.?destination.?encryption.?secretRef.?name,
          object.spec.?restoreInPlace.?snapshotBefore.?destination.?s3.?credentialsSecretRef.?name,
          object.spec.?restoreInPlace.?snapshotBefore.?destination.?s3.?caSecretRef.?name,
          object.spec.?restoreInPlace.?snapshotBefore.?destination.?azure.?credentialsSecretRef.?name,
          object.spec.?restoreInPlace.?snapshotBefore.?destination.?gcs.?credentialsSecretRef.?name,
          object.spec.?restoreInPlace.?snapshotBefore.?destination.?encryption.?secretRef.?name,
          object.spec.?restoreInPlace.?source.?s3.?credentialsSecretRef.?name,
          object.spec.?restoreInPlace.?source.?s3.?caSecretRef.?name,
          object.spec.?restoreInPlace.?source.?azure.?credentialsSecretRef.?name,
          object.spec.?restoreInPlace.?source.?gcs.?credentialsSecretRef.?name,
          object.spec.?restoreInPlace.?source.?encryption.?secretRef.?name,
          object.spec.?destination.?s3.?credentialsSecretRef.?name,
          object.spec.?destination.?s3.?caSecretRef.?name,
          object.spec.?destination.?azure.?credentialsSecretRef.?name,
          object.spec.?destination.?gcs.?credentialsSecretRef.?name,
          object.spec.?destination.?encryption.?secretRef.?name,
          object.spec.?source.?s3.?credentialsSecretRef.?name,
          object.spec.?source.?s3.?caSecretRef.?name,
          object.spec.?source.?azure.?credentialsSecretRef.?name,
          object.spec.?source.?gcs.?credentialsSecretRef.?name,
          object.spec.?source.?encryption.?secretRef.?name]
         + object.spec.?imagePullSecrets.orValue([]).map(ref, ref.?name))
        .map(name, string(name.orValue('')))
        .filter(name, name != '' && !name.startsWith(variables.prefix))
  validations:
    - expression: size(variables.refused) == 0
      messageExpression: >-
        'the spec may not name Secret ' + variables.refused[0] + '. Use a Secret whose name begins with ' + variables.prefix
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: etcd-secrets
spec:
  policyName: etcd-secrets
  validationActions: [Deny]
