# Nothing here makes volumes when they are claimed.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: here
  annotations: { storageclass.kubernetes.io/is-default-class: "true" }
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: set for each }
spec:
  capacity: { storage: 10Gi }
  accessModes: [ReadWriteOnce]
  # Unlike a hostPath, a local volume gets the pod's fsGroup, as a cloud's disk does.
  local: { path: set for each }
  nodeAffinity:
    required:
      nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: Exists }] }]
  storageClassName: here
