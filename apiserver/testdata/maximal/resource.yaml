resource.k8s.io/v1 DeviceClass x:
  spec:
    selectors: &selectors [{cel: {expression: "true"}}]
    config: [{opaque: &opaque {driver: d.io, parameters: {a: 1}}}]
    extendedResourceName: a.io/r
resource.k8s.io/v1 ResourceClaim requested:
  spec:
    devices:
      requests:
      - name: a
        exactly:
          <<: &request
            deviceClassName: c
            selectors: *selectors
            allocationMode: ExactCount
            count: 2
            tolerations: &tolerations [{key: k, operator: Equal, value: v, effect: NoExecute, tolerationSeconds: 1}]
            capacity: {requests: {memory: 1Gi}}
          adminAccess: false
      - {name: b, firstAvailable: [{<<: *request, name: c}]}
      constraints: [{requests: [a], matchAttribute: d.io/a}, {distinctAttribute: d.io/b}]
      config: [{requests: [b/c], opaque: *opaque}]
resource.k8s.io/v1 ResourceClaim allocated:
  spec: &claim {devices: {requests: [{name: a, exactly: {deviceClassName: c}}]}}
  status:
    allocation:
      devices:
        results:
        - <<: &device {driver: d.io, pool: p, device: d, shareID: 01234567-89ab-cdef-0123-456789abcdef}
          request: a
          adminAccess: false
          tolerations: *tolerations
          bindingConditions: [A]
          bindingFailureConditions: [B]
          consumedCapacity: {memory: 1Gi}
        config: [{source: FromClaim, requests: [a], opaque: *opaque}]
      nodeSelector: &nodes {nodeSelectorTerms: [{matchExpressions: [{key: k, operator: In, values: [v]}]}]}
      allocationTimestamp: "2026-01-01T00:00:00Z"
    reservedFor: [{apiGroup: a.io, resource: things, name: t, uid: u}]
    devices:
    - <<: *device
      conditions: [{type: A, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z"}]
      data: {a: 1}
      networkData: {interfaceName: eth0, ips: [10.0.0.1/24], hardwareAddress: h}
resource.k8s.io/v1 ResourceClaimTemplate x:
  spec: {metadata: {labels: {a: b}, annotations: {a: b}}, spec: *claim}
resource.k8s.io/v1 ResourceSlice devices:
  spec:
    <<: &slice {driver: d.io, pool: {name: p, generation: 1, resourceSliceCount: 1}}
    nodeName: node
    devices:
    - name: a
      attributes: {a: {int: 1}, b: {bool: true}, c: {string: s}, d: {version: 1.2.3}}
      allowMultipleAllocations: true
      capacity:
        a: {value: "8", requestPolicy: {default: "2", validValues: ["2", "4"]}}
        b: {value: "8", requestPolicy: {default: "4", validRange: {min: "2", max: "6", step: "2"}}}
      taints: [{key: k, value: v, effect: NoSchedule, timeAdded: "2026-01-01T00:00:00Z"}]
      bindsToNode: true
      bindingConditions: [A]
      bindingFailureConditions: [B]
resource.k8s.io/v1 ResourceSlice scattered:
  spec:
    <<: *slice
    perDeviceNodeSelection: true
    devices: [{name: a, nodeName: node}, {name: b, nodeSelector: *nodes}, {name: c, allNodes: true}]
resource.k8s.io/v1 ResourceSlice counters:
  spec: {<<: *slice, nodeSelector: *nodes, sharedCounters: [{name: s, counters: {c: {value: "2"}}}]}
resource.k8s.io/v1 ResourceSlice partitions:
  spec: {<<: *slice, allNodes: true, devices: [{name: a, consumesCounters: [{counterSet: s, counters: {c: {value: "1"}}}]}]}
resource.k8s.io/v1 DeviceTaintRule x:
  spec:
    deviceSelector: {driver: d.io, pool: p, device: a}
    taint: {key: k, value: v, effect: NoExecute, timeAdded: "2024-01-01T00:00:00Z"}
  status:
    conditions: [{type: Running, status: "True", reason: R, message: m, observedGeneration: 1, lastTransitionTime: "2024-01-01T00:00:00Z"}]
