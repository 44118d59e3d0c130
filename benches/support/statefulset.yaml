# Three members with a fixed member list, which all start at once.
apiVersion: v1
kind: Service
metadata: {name: db, namespace: "@NAMESPACE@"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: db}
  ports: [{name: client, port: 2379}, {name: peer, port: 2380}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: "@NAMESPACE@"}
spec:
  replicas: 3
  serviceName: db
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: etcd
        image: quay.io/coreos/etcd:v@VERSION@
        env:
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: DOMAIN, value: "db.@NAMESPACE@.svc"}
        command:
        - /usr/local/bin/etcd
        - --name=$(POD)
        - --data-dir=/var/lib/etcd/data
        - --listen-client-urls=http://0.0.0.0:2379
        - --listen-peer-urls=http://0.0.0.0:2380
        - --advertise-client-urls=http://$(POD).$(DOMAIN):2379
        - --initial-advertise-peer-urls=http://$(POD).$(DOMAIN):2380
        - --initial-cluster=db-0=http://db-0.$(DOMAIN):2380,db-1=http://db-1.$(DOMAIN):2380,db-2=http://db-2.$(DOMAIN):2380
        resources: {requests: {cpu: 100m, memory: 128Mi}}
        readinessProbe: {httpGet: {path: /readyz, port: 2379}, periodSeconds: 1}
        volumeMounts: [{name: data, mountPath: /var/lib/etcd}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      storageClassName: "@CLASS@"
      resources: {requests: {storage: 1Gi}}
