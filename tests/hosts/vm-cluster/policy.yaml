apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web-vm1}}
  ingress:
    - from: [{podSelector: {matchLabels: {app: web-vm2}}}]
