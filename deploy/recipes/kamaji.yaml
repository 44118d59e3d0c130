# An etcd cluster for Kamaji's tenants. docs/recipes.md has the steps.
apiVersion: v1
kind: Secret
metadata: {name: tenants-root, namespace: kamaji-system}
type: kubernetes.io/basic-auth
stringData:
  username: root
  password: change-me
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: tenants-self-signed, namespace: kamaji-system}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: tenants-ca, namespace: kamaji-system}
spec:
  isCA: true
  commonName: tenants-ca
  duration: 87600h
  # Kamaji 1.0.0 parses no other kind of CA key. The key must stay, because API servers read the CA only at start.
  privateKey: {algorithm: RSA, size: 3072, encoding: PKCS1, rotationPolicy: Never}
  secretName: tenants-ca
  issuerRef: {name: tenants-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: tenants-ca, namespace: kamaji-system}
spec: {ca: {secretName: tenants-ca}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: tenants-peers, namespace: kamaji-system}
spec:
  isCA: true
  commonName: tenants-peers
  duration: 87600h
  # Peers have their own CA, or a tenant's certificate would pass as a peer's.
  privateKey: {rotationPolicy: Never}
  secretName: tenants-peers
  issuerRef: {name: tenants-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: tenants-peers, namespace: kamaji-system}
spec: {ca: {secretName: tenants-peers}}
---
apiVersion: etcd-operator.cozystack.io/v1alpha2
kind: EtcdCluster
metadata: {name: tenants, namespace: kamaji-system}
spec:
  version: 3.6.18
  replicas: 3
  storage: {size: 10Gi}
  options:
    autoCompactionRetention: 5m   # Kamaji turns compaction off in the API servers
  tls:
    client:
      certManager:
        serverIssuerRef: {name: tenants-ca}
        operatorClientIssuerRef: {name: tenants-ca}
    peer:
      certManager:
        issuerRef: {name: tenants-peers}
  auth:
    # Do not set prune: it would delete the tenants' users.
    enabled: true
    rootCredentialsSecretRef: {name: tenants-root}
    users:
      - name: kamaji   # needs the role root, which you grant by hand
  clients:
    - name: kamaji
---
apiVersion: kamaji.clastix.io/v1alpha1
kind: DataStore
metadata:
  name: tenants
  labels: {app.kubernetes.io/component: datastore}
spec:
  driver: etcd
  endpoints: ["tenants-client.kamaji-system.svc:2379"]   # Kamaji adds https://
  tlsConfig:
    certificateAuthority:
      certificate:
        secretReference: {namespace: kamaji-system, name: tenants-ca, keyPath: tls.crt}
      privateKey:
        secretReference: {namespace: kamaji-system, name: tenants-ca, keyPath: tls.key}
    clientCertificate:
      certificate:
        secretReference: {namespace: kamaji-system, name: tenants-client-kamaji, keyPath: tls.crt}
      privateKey:
        secretReference: {namespace: kamaji-system, name: tenants-client-kamaji, keyPath: tls.key}
