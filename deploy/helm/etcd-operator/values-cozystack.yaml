# For the Cozystack platform. docs/go-operator.md has the steps.

manager:
  # Cozystack restores an etcd by deleting it and waiting for its PVCs to go. And a new tenant must not get the data of a deleted one.
  defaultWhenDeleted: Delete

crds:
  # They belong to a Helm release of Cozystack.
  enabled: false

# Cozystack's release keeps ClusterRoles whose names begin with etcd-operator.
fullnameOverride: cozystack-etcd-operator
