# The operator: its Namespace, ServiceAccount, RBAC and Deployment. Plain manifests: kubectl apply -f works too.
apiVersion: v1
kind: Namespace
metadata:
  name: etcd-operator-system
  labels:
    app.kubernetes.io/name: etcd-operator
    # The operator meets the restricted Pod Security Standard.
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/audit: restricted
    pod-security.kubernetes.io/warn: restricted
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: etcd-operator
  namespace: etcd-operator-system
  labels:
    app.kubernetes.io/name: etcd-operator
# The Deployment mounts the token explicitly. Other Pods with this ServiceAccount get none by default.
automountServiceAccountToken: false
---
# What the operator may do, and nothing else. tests/deploy.rs holds the same list with the reason for each
# verb, and fails when the two differ.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: etcd-operator
  labels:
    app.kubernetes.io/name: etcd-operator
rules:
  - apiGroups: [etcd-operator.cozystack.io]
    resources: [etcdclusters]
    verbs: [get, list, watch]
  - apiGroups: [etcd-operator.cozystack.io]
    resources: [etcdmembers]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [etcd-operator.cozystack.io]
    resources: [etcdsnapshots]
    verbs: [list, watch, create, delete]
  - apiGroups: [etcd-operator.cozystack.io]
    resources: [etcdprefixrestores]
    verbs: [list, watch]
  - apiGroups: [etcd-operator.cozystack.io]
    resources: [etcdprefixrestores/status]
    verbs: [patch]
  - apiGroups: [etcd-operator.cozystack.io]
    resources: [etcdsnapshotschedules, etcddefragpolicies]
    verbs: [list, watch]
  - apiGroups: [etcd-operator.cozystack.io]
    resources: [etcddefrags]
    verbs: [list, watch, create, delete]
  - apiGroups: [etcd-operator.cozystack.io]
    resources: [etcdclusters/status, etcdmembers/status, etcdsnapshots/status, etcddefrags/status]
    verbs: [patch]
  - apiGroups: [etcd-operator.cozystack.io]
    resources: [etcdsnapshotschedules/status, etcddefragpolicies/status]
    verbs: [patch]
  - apiGroups: [etcd-operator.cozystack.io]
    resources: [etcdclusters/finalizers, etcdmembers/finalizers]
    verbs: [update]
  # The operator deletes no Service, Secret or Certificate. The admission plugin OwnerReferencesPermissionEnforcement, which
  # OpenShift enables, requires the delete permission before it lets an owner reference change.
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [pods, persistentvolumeclaims]
    verbs: [get, list, watch, create, patch, delete]
  # Only the content of Secrets that clusters name is read, but the API server cannot limit the permission to those.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [resourcequotas, limitranges]
    verbs: [list]
  # Optional: for spec.evacuation, to move a voter off a shared node, and to tell that a Node was deleted with a volume.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [cert-manager.io]
    resources: [certificates]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  # Whether spec.deletionProtection is enforced. Used only once a cluster sets it.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
    verbs: [list, watch]
  # The Leases of operators in other namespaces, limited to their common name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [aa20b3a9.etcd-operator.cozystack.io]
    verbs: [list]
  # Checks that the holder of such a Lease has an operator's RBAC permissions. Otherwise a tenant could pose as an operator.
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
  # With --metrics-secure: which account asks for /metrics. The rule above then tells whether that account may.
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: etcd-operator
  labels:
    app.kubernetes.io/name: etcd-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: etcd-operator
subjects:
  - kind: ServiceAccount
    name: etcd-operator
    namespace: etcd-operator-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: etcd-operator-lease
  namespace: etcd-operator-system
  labels:
    app.kubernetes.io/name: etcd-operator
rules:
  # The name does not exist yet when it is created, so this verb cannot be limited to a name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [aa20b3a9.etcd-operator.cozystack.io]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: etcd-operator-lease
  namespace: etcd-operator-system
  labels:
    app.kubernetes.io/name: etcd-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: etcd-operator-lease
subjects:
  - kind: ServiceAccount
    name: etcd-operator
    namespace: etcd-operator-system
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: etcd-operator
  namespace: etcd-operator-system
  labels:
    app.kubernetes.io/name: etcd-operator
spec:
  # With two replicas, the standby waits for the Lease and takes over within seconds.
  replicas: 1
  # The old Pod stops before the new one starts. The Lease prevents two active operators in any case.
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  selector:
    matchLabels:
      app.kubernetes.io/name: etcd-operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: etcd-operator
    spec:
      serviceAccountName: etcd-operator
      automountServiceAccountToken: true
      enableServiceLinks: false
      # Time to finish the call in flight and to release the Lease, so that a successor need not wait for
      # it to expire. A membership call takes 8 s at most.
      terminationGracePeriodSeconds: 30
      # No user or group: OpenShift assigns its own, and elsewhere those of the image apply.
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: etcd-operator
          image: etcd-operator:dev
          imagePullPolicy: IfNotPresent
          # Leader election is the default. The flag shows it to operators in other namespaces.
          # The metrics name every cluster and its namespace, so they need a token.
          args: [--leader-elect=true, --metrics-secure=true]
          env:
            # The identity of the Lease holder, and the Lease's namespace.
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_UID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.uid
          ports:
            - name: metrics
              containerPort: 8080
            - name: health
              containerPort: 8081
          livenessProbe:
            httpGet:
              path: /healthz
              port: health
            periodSeconds: 10
            timeoutSeconds: 5
            # A minute: a restart probes and reconciles every cluster again, so a brief failure must not cause one.
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
            # No CPU limit: throttling would delay the renewal of the Lease.
            limits:
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
---
apiVersion: v1
kind: Service
metadata:
  name: etcd-operator-metrics
  namespace: etcd-operator-system
  labels:
    app.kubernetes.io/name: etcd-operator
spec:
  selector:
    app.kubernetes.io/name: etcd-operator
  ports:
    - name: metrics
      port: 8080
      targetPort: metrics
