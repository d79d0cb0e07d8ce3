rbac.authorization.k8s.io/v1 ClusterRole x:
  rules: [&rule {verbs: [get], apiGroups: [apps], resources: [deployments], resourceNames: [d]}, {verbs: [get], nonResourceURLs: [/a]}]
  aggregationRule: {clusterRoleSelectors: [{matchLabels: {a: b}}]}
rbac.authorization.k8s.io/v1 Role x:
  rules: [*rule]
rbac.authorization.k8s.io/v1 ClusterRoleBinding x:
  subjects: &subjects [{kind: ServiceAccount, name: s, namespace: ns}, {kind: Group, apiGroup: rbac.authorization.k8s.io, name: g}]
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: r}
rbac.authorization.k8s.io/v1 RoleBinding x:
  subjects: *subjects
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: r}
