# A volume for the snapshots of a trial. It is lost with its Kubernetes cluster, so a real cluster needs a bucket: see docs/backup.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: snapshots
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi
