# Three members with mTLS, on 4Gi volumes of the default StorageClass. The Secret `example-client-app` has a certificate for your application.
apiVersion: etcd-operator.cozystack.io/v1alpha2
kind: EtcdCluster
metadata:
  name: example
spec:
  clients:
  - name: app
  progressDeadlineSeconds: 600
  replicas: 3
  storage:
    medium: ""
    size: 4Gi
  tls:
    client:
      selfSigned: {}
  version: "3.6.18"
