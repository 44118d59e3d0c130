# For a namespace that denies traffic by default: what etcd clusters need, in both directions. Apply it in each such namespace.
# Members and the Pods of snapshots then reach nothing else, so add what their sidecars need.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: etcd
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: etcd
      app.kubernetes.io/managed-by: etcd-operator
  policyTypes: [Ingress, Egress]
  ingress:
    # The operator probes each member, reads its metrics and changes the membership. Enter the operator's namespace here if it differs.
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: etcd-operator-system
          podSelector:
            matchLabels:
              app.kubernetes.io/name: etcd-operator
      ports:
        - port: 2379
        - port: 2381
    # Peer traffic between the members.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: etcd
              app.kubernetes.io/managed-by: etcd-operator
      ports:
        - port: 2380
    # Prometheus reads the members' metrics. Write the name of its namespace here.
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - port: 2381
    # Clients: every Pod of this namespace. Narrow it down as you like.
    - from:
        - podSelector: {}
      ports:
        - port: 2379
  egress:
    # The other members, and etcdctl --cluster in a member's Pod.
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: etcd
              app.kubernetes.io/managed-by: etcd-operator
      ports:
        - port: 2379
        - port: 2380
---
# The helper Pods, which take, record, verify, restore and delete backups.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: etcd-snapshots
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: etcd-snapshot
      app.kubernetes.io/managed-by: etcd-operator
  policyTypes: [Ingress, Egress]
  ingress:
    # The operator reads the report of a continuous backup. Enter the operator's namespace here if it differs.
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: etcd-operator-system
          podSelector:
            matchLabels:
              app.kubernetes.io/name: etcd-operator
      ports:
        - port: 2382
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: etcd
              app.kubernetes.io/managed-by: etcd-operator
      ports:
        - port: 2379
---
# Both kinds of Pods: the Go operator restores a snapshot in the Pod of a member.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: etcd-dns-and-object-store
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/managed-by: etcd-operator
    matchExpressions:
      - key: app.kubernetes.io/name
        operator: In
        values: [etcd, etcd-snapshot]
  policyTypes: [Egress]
  egress:
    # DNS, at any address: a node-local DNS cache is not a Pod. OpenShift's listens on 5353.
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
        - {port: 5353, protocol: UDP}
        - {port: 5353, protocol: TCP}
    # GKE redirects the requests of Workload Identity to this port. With Dataplane V2 they keep port 80, which is below.
    - to:
        - ipBlock: {cidr: 169.254.169.252/32}
      ports:
        - port: 988
    # The object store: S3, MinIO, SeaweedFS. Write the port of yours or of your proxy here, and narrow it down with `to`.
    - ports:
        - port: 443
        - port: 80
        - port: 9000
        - port: 8333
