# Two PostgreSQL servers whose leader Patroni elects in etcd. docs/recipes.md has the steps.
apiVersion: v1
kind: Secret
metadata:
  name: db-root
stringData:
  password: change-me
---
apiVersion: v1
kind: Secret
metadata:
  name: db-patroni
  labels: {etcd-operator.cozystack.io/password-for: db}
stringData:
  password: change-me
---
apiVersion: v1
kind: Secret
metadata:
  name: postgres
stringData:
  password: change-me
---
apiVersion: etcd-operator.cozystack.io/v1alpha2
kind: EtcdCluster
metadata: {name: db}
spec:
  version: 3.6.18
  replicas: 3
  storage: {size: 1Gi}
  tls:
    client: {selfSigned: {}}
    peer: {selfSigned: {}}
  auth:
    enabled: true
    rootCredentialsSecretRef: {name: db-root}
    users:
      - {name: patroni, passwordSecretRef: {name: db-patroni}, roles: [patroni]}
    roles:
      - name: patroni
        permissions:
          - {prefix: /service/postgres/, access: readwrite}
  clients:
    - {name: patroni, httpGateway: true}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: patroni}
data:
  patroni.yaml: |
    scope: postgres
    etcd3:
      protocol: https
      use_proxies: true
      cacert: /etcd/ca.crt
      cert: /etcd/tls.crt
      key: /etcd/tls.key
    restapi:
      listen: 0.0.0.0:8008
    bootstrap:
      dcs:
        failsafe_mode: true
    postgresql:
      listen: 0.0.0.0:5432
      data_dir: /data/postgres
      pgpass: /data/pgpass
      parameters: {unix_socket_directories: /data}
      pg_hba:
        - local all all trust
        - host all,replication all all scram-sha-256
---
apiVersion: v1
kind: Service
metadata: {name: postgres}
spec:
  clusterIP: None
  selector: {app: postgres}
  ports: [{port: 5432}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  replicas: 2
  serviceName: postgres
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: postgres}
  template:
    metadata:
      labels: {app: postgres}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsUser: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      containers:
        - name: patroni
          image: registry.example.com/patroni:4
          command: [patroni, /config/patroni.yaml]
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # With a URL, Patroni would ignore the user and the password.
            - {name: PATRONI_ETCD3_HOST, value: "db-client.$(NAMESPACE).svc:2379"}
            - name: PATRONI_ETCD3_USERNAME
              valueFrom: {secretKeyRef: {name: db-client-patroni, key: username}}
            - name: PATRONI_ETCD3_PASSWORD
              valueFrom: {secretKeyRef: {name: db-client-patroni, key: password}}
            - name: PATRONI_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: PATRONI_SUPERUSER_PASSWORD
              valueFrom: {secretKeyRef: {name: postgres, key: password}}
            - {name: PATRONI_SUPERUSER_USERNAME, value: postgres}
            - {name: PATRONI_REPLICATION_USERNAME, value: replicator}
            - {name: PATRONI_REPLICATION_PASSWORD, value: $(PATRONI_SUPERUSER_PASSWORD)}
            - {name: PATRONI_RESTAPI_USERNAME, value: postgres}
            - {name: PATRONI_RESTAPI_PASSWORD, value: $(PATRONI_SUPERUSER_PASSWORD)}
            - {name: PATRONI_RESTAPI_CONNECT_ADDRESS, value: "$(POD_IP):8008"}
            - {name: PATRONI_POSTGRESQL_CONNECT_ADDRESS, value: "$(POD_IP):5432"}
          readinessProbe:
            httpGet: {port: 8008, path: /readiness}
            timeoutSeconds: 5
          volumeMounts:
            - {name: etcd, mountPath: /etcd}
            - {name: config, mountPath: /config}
            - {name: data, mountPath: /data}
      volumes:
        - {name: etcd, secret: {secretName: db-client-patroni}}
        - {name: config, configMap: {name: patroni}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
