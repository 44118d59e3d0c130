# Adds the health check to the ConfigMap argocd-cm. List this directory under `components` where you install Argo CD.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: argocd-cm
    behavior: merge
    options:
      disableNameSuffixHash: true
    files:
      - resource.customizations.health.etcd-operator.cozystack.io_EtcdCluster=health.lua
      - resource.customizations.health.etcd-operator.cozystack.io_EtcdMember=health.lua
      - resource.customizations.health.etcd-operator.cozystack.io_EtcdSnapshot=health.lua
      - resource.customizations.health.etcd-operator.cozystack.io_EtcdSnapshotSchedule=health.lua
      - resource.customizations.health.etcd-operator.cozystack.io_EtcdPrefixRestore=health.lua
      - resource.customizations.health.etcd-operator.cozystack.io_EtcdDefrag=health.lua
      - resource.customizations.health.etcd-operator.cozystack.io_EtcdDefragPolicy=health.lua
