# The operator without its CRDs: they are applied separately (deploy/crds), so that `kubectl delete -k` can never
# delete an EtcdCluster.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - operator.yaml
  - user-roles.yaml
