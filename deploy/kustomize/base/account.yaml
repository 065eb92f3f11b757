# A pod reads its StatefulSet to tell a scale-down from a restart, the volume claims to find out whether a cluster
# already exists, and the EndpointSlices to learn its zone.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: warren
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: warren
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [warren]
    verbs: [get]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: warren
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: warren
subjects:
  - kind: ServiceAccount
    name: warren
