# Deprecated: the sample in the namespace etcd-operator, where earlier builds put it. Upgrades such an installation in place.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: etcd-operator
resources:
  - ../sample
