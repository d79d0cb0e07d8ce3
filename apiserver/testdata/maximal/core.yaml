v1 ConfigMap x:
  metadata:
    generateName: x-
    namespace: ns
    labels: {a: b}
    annotations: {a: b}
    ownerReferences: [{apiVersion: v1, kind: Pod, name: p, uid: u, controller: true, blockOwnerDeletion: true}]
    finalizers: [a.io/f]
  immutable: true
  data: {a: b}
  binaryData: {c: AP8=}
v1 Endpoints x:
  subsets:
  - addresses:
    - ip: 10.0.0.1
      hostname: h
      nodeName: node
      targetRef: {kind: Pod, namespace: ns, name: p, uid: u, apiVersion: v1, resourceVersion: "1", fieldPath: spec}
    notReadyAddresses: [{ip: 10.0.0.2}]
    ports: [{name: a, port: 80, protocol: UDP, appProtocol: http}, {name: b, port: 81}]
v1 Event x:
  involvedObject: {kind: Pod, namespace: ns, name: p}
  related: {kind: Node, name: node}
  reason: R
  message: m
  source: {component: c, host: h}
  firstTimestamp: "2026-01-01T00:00:00Z"
  lastTimestamp: "2026-01-01T00:00:00Z"
  count: 2
  type: Normal
  eventTime: "2026-01-01T00:00:00.000001Z"
  series: {count: 2, lastObservedTime: "2026-01-01T00:00:00.000001Z"}
  action: A
  reportingComponent: a.io/c
  reportingInstance: i
v1 LimitRange x:
  spec:
    limits:
    - {type: Container, max: {cpu: "8"}, min: {cpu: "1"}, default: {cpu: "3"}, defaultRequest: {cpu: "2"}, maxLimitRequestRatio: {cpu: "2"}}
    - {type: PersistentVolumeClaim, max: {storage: 9Gi}}
v1 Namespace x:
  spec: {finalizers: [a.io/f, kubernetes]}
  status:
    phase: Active
    conditions: [{type: A, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z"}]
v1 Node x:
  spec:
    podCIDR: 10.1.0.0/24
    podCIDRs: [10.1.0.0/24, "fd00::/64"]
    providerID: a://b
    unschedulable: true
    taints: [{key: k, value: v, effect: NoExecute, timeAdded: "2026-01-01T00:00:00Z"}]
    externalID: e
  status:
    capacity: {pods: "9"}
    allocatable: {cpu: "1"}
    phase: Running
    conditions: [{type: A, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z", lastHeartbeatTime: "2026-01-01T00:00:00Z"}]
    addresses: [{type: InternalIP, address: 10.0.0.1}]
    daemonEndpoints: {kubeletEndpoint: {Port: 10250}}
    nodeInfo: {machineID: m, systemUUID: s, bootID: b, kernelVersion: k, osImage: o, containerRuntimeVersion: c,
      kubeletVersion: v1.36.0, kubeProxyVersion: v1.36.0, operatingSystem: linux, architecture: amd64, swap: {capacity: 1}}
    images: [{names: [i], sizeBytes: 1}]
    volumesInUse: [v]
    volumesAttached: [{name: v, devicePath: /dev/v}]
    runtimeHandlers: [{name: h, features: {recursiveReadOnlyMounts: true, userNamespaces: true}}]
    features: {supplementalGroupsPolicy: true}
    declaredFeatures: [Feature]
v1 ReplicationController x:
  spec:
    replicas: 3
    minReadySeconds: 1
    selector: {a: b}
    template: {metadata: {labels: {a: b}}, spec: {restartPolicy: Always, containers: [{name: c, image: i}]}}
  status:
    replicas: 3
    fullyLabeledReplicas: 3
    readyReplicas: 2
    availableReplicas: 1
    observedGeneration: 1
    conditions: [{type: A, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z"}]
v1 ResourceQuota x:
  spec:
    hard: {pods: "9"}
    scopes: [NotTerminating]
    scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [p]}]}
  status: {hard: {pods: "9"}, used: {pods: "1"}}
v1 Secret x: {immutable: true, type: kubernetes.io/ssh-auth, data: {ssh-privatekey: AP8=}, stringData: {a: b}}
v1 ServiceAccount x: {secrets: [{name: s}], imagePullSecrets: [{name: s}], automountServiceAccountToken: true}
v1 Service balanced:
  spec:
    type: LoadBalancer
    ports: [{name: a, protocol: UDP, appProtocol: http, port: 80, targetPort: 8080, nodePort: 30001}, {name: b, port: 81, targetPort: b, nodePort: 30002}]
    selector: {a: b}
    clusterIP: 10.96.0.9
    clusterIPs: [10.96.0.9]
    externalIPs: [192.0.2.7]
    sessionAffinity: ClientIP
    sessionAffinityConfig: {clientIP: {timeoutSeconds: 9}}
    loadBalancerIP: 192.0.2.8
    loadBalancerSourceRanges: [192.0.2.0/24]
    loadBalancerClass: a.io/c
    allocateLoadBalancerNodePorts: true
    externalTrafficPolicy: Local
    internalTrafficPolicy: Local
    healthCheckNodePort: 30003
    publishNotReadyAddresses: true
    ipFamilies: [IPv4]
    ipFamilyPolicy: SingleStack
    trafficDistribution: PreferSameZone
  status:
    loadBalancer: {ingress: [{ip: 192.0.2.8, hostname: a.io, ipMode: Proxy, ports: [{port: 80, protocol: UDP, error: E}]}]}
    conditions: [{type: A, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z", observedGeneration: 1}]
v1 Service external:
  spec: {type: ExternalName, externalName: a.io}
