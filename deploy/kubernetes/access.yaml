# Permissions for the init container, which manages the `relais-cluster` Secret. Nodes and jobs don't have these permissions.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: relais
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: relais
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [relais-cluster]
    verbs: [get]
  # Kubernetes can't restrict `create` to a resource name.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: relais
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: relais
subjects:
  - kind: ServiceAccount
    name: relais
