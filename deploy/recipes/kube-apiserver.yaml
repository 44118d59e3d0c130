# A Kubernetes API server with its own user and prefix in etcd. docs/recipes.md has the steps.
apiVersion: v1
kind: Secret
metadata:
  name: db-root
stringData:
  password: change-me
---
apiVersion: etcd-operator.cozystack.io/v1alpha2
kind: EtcdCluster
metadata: {name: db}
spec:
  version: 3.6.18
  replicas: 3
  storage: {size: 10Gi}
  options:
    autoCompactionRetention: 5m
    watchProgressNotifyInterval: 5s
  tls:
    client: {selfSigned: {}}
    peer: {selfSigned: {}}
  auth:
    enabled: true
    rootCredentialsSecretRef: {name: db-root}
    users:
      - {name: tenant, roles: [tenant]}
    roles:
      - name: tenant
        permissions:
          - {prefix: /tenant/, access: readwrite}
          - {key: compact_rev_key, access: read}
  clients:
    - name: tenant
---
apiVersion: v1
kind: Service
metadata: {name: tenant}
spec:
  selector: {app: tenant}
  ports: [{port: 443, targetPort: 6443}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: tenant}
spec:
  selector:
    matchLabels: {app: tenant}
  template:
    metadata:
      labels: {app: tenant}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsUser: 65532}
      containers:
        - name: kube-apiserver
          image: registry.k8s.io/kube-apiserver:v1.38.0
          command:
            - kube-apiserver
            - --etcd-servers=$(ENDPOINTS)
            - --etcd-cafile=/etcd/ca.crt
            - --etcd-certfile=/etcd/tls.crt
            - --etcd-keyfile=/etcd/tls.key
            - --etcd-prefix=/tenant
            - --etcd-compaction-interval=0
            - --cert-dir=/serving
            - --authorization-mode=RBAC
            - --token-auth-file=/keys/tokens
            - --service-account-issuer=https://kubernetes.default.svc
            - --service-account-key-file=/keys/accounts.key
            - --service-account-signing-key-file=/keys/accounts.key
            - --service-cluster-ip-range=10.0.0.0/24
          env:
            - name: ENDPOINTS
              valueFrom: {secretKeyRef: {name: db-client-tenant, key: endpoints}}
          readinessProbe:
            httpGet: {scheme: HTTPS, port: 6443, path: /readyz}
            timeoutSeconds: 5
          volumeMounts:
            - {name: etcd, mountPath: /etcd}
            - {name: keys, mountPath: /keys}
            - {name: serving, mountPath: /serving}
      volumes:
        - {name: etcd, secret: {secretName: db-client-tenant}}
        - {name: keys, secret: {secretName: tenant-keys}}
        - {name: serving, emptyDir: {}}
