# The rights of the init container, which keeps the Secret `relais-cluster`. Nodes and jobs don't get them.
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
  # Kubernetes can't limit this verb to a name.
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
