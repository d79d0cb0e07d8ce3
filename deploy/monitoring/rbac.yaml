# An identity for Prometheus that may read /metrics and nothing else.
apiVersion: v1
kind: ServiceAccount
metadata: {name: trireme-metrics, namespace: kube-system}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: trireme-metrics
  namespace: kube-system
  annotations: {kubernetes.io/service-account.name: trireme-metrics}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: trireme-metrics}
rules:
- {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: trireme-metrics}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: trireme-metrics}
subjects:
- {kind: ServiceAccount, name: trireme-metrics, namespace: kube-system}
