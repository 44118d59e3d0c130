# What the operator needs if its own namespace denies traffic by default. Apply it in that namespace.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: etcd-operator
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: etcd-operator
  policyTypes: [Ingress, Egress]
  ingress:
    # Prometheus reads the metrics, on 8443 if they are behind the proxy. Write the name of its namespace here.
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - port: 8080
        - port: 8443
  egress:
    # The API server, on the port that `kubectl get endpointslice kubernetes -n default` shows.
    - ports:
        - port: 443
        - port: 6443
        - port: 8443
    # The members in all namespaces.
    - to:
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              app.kubernetes.io/name: etcd
              app.kubernetes.io/managed-by: etcd-operator
      ports:
        - port: 2379
        - port: 2381
    # The recorders of continuous backups.
    - to:
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              app.kubernetes.io/name: etcd-snapshot
              app.kubernetes.io/managed-by: etcd-operator
      ports:
        - port: 2382
    # DNS, where Pods know the API server by a name. OpenShift's listens on 5353.
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
        - {port: 5353, protocol: UDP}
        - {port: 5353, protocol: TCP}
