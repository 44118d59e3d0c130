# Lets every Pod of a namespace reach its etcd clusters. Apply it beside network.yaml, and only if the namespace already
# denies egress: in any other, it would cut all Pods off from everything else.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: etcd-clients
spec:
  # Narrow it down as you like.
  podSelector: {}
  policyTypes: [Egress]
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: etcd
              app.kubernetes.io/managed-by: etcd-operator
      ports:
        - port: 2379
    # DNS. OpenShift's listens on 5353.
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
        - {port: 5353, protocol: UDP}
        - {port: 5353, protocol: TCP}
