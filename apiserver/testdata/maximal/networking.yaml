networking.k8s.io/v1 IngressClass x:
  spec: {controller: a.io/c, parameters: {apiGroup: a.io, kind: K, name: p, scope: Namespace, namespace: ns}}
networking.k8s.io/v1 Ingress x:
  spec:
    ingressClassName: c
    defaultBackend: {service: {name: s, port: {number: 80}}}
    tls: [{hosts: ["*.a.io"], secretName: s}]
    rules:
    - host: b.a.io
      http:
        paths:
        - {path: /a, pathType: Prefix, backend: {service: {name: s, port: {name: p}}}}
        - {path: /b, pathType: ImplementationSpecific, backend: {resource: {apiGroup: a.io, kind: K, name: r}}}
  status: {loadBalancer: {ingress: [{ip: 192.0.2.8, hostname: a.io, ports: [{port: 80, protocol: TCP, error: E}]}]}}
networking.k8s.io/v1 IPAddress 10.96.7.7:
  spec: {parentRef: {group: a.io, resource: things, namespace: ns, name: t}}
networking.k8s.io/v1 NetworkPolicy x:
  spec:
    podSelector: {matchLabels: {a: b}}
    ingress:
    - ports: [{protocol: UDP, port: 80, endPort: 90}]
      from: [{podSelector: {matchLabels: {a: b}}, namespaceSelector: {matchLabels: {a: b}}}]
    egress: [{ports: [{port: p}], to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}]}]
    policyTypes: [Ingress, Egress]
networking.k8s.io/v1 ServiceCIDR x:
  spec: {cidrs: [10.10.0.0/24, "fd00::/112"]}
  status: {conditions: [{type: A, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z"}]}
discovery.k8s.io/v1 EndpointSlice x:
  addressType: IPv4
  endpoints:
  - addresses: [10.0.0.1]
    conditions: {ready: true, serving: true, terminating: false}
    hostname: h
    targetRef: {kind: Pod, name: p}
    nodeName: node
    zone: z
    hints: {forZones: [{name: z}], forNodes: [{name: node}]}
  ports: [{name: p, protocol: UDP, port: 80, appProtocol: http}]
