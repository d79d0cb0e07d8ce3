autoscaling/v1 HorizontalPodAutoscaler one:
  spec: {scaleTargetRef: &target {kind: Deployment, name: d, apiVersion: apps/v1}, minReplicas: 2, maxReplicas: 3, targetCPUUtilizationPercentage: 50}
  status: {observedGeneration: 1, lastScaleTime: "2026-01-01T00:00:00Z", currentReplicas: 2, desiredReplicas: 3, currentCPUUtilizationPercentage: 70}
autoscaling/v2 HorizontalPodAutoscaler two:
  spec:
    scaleTargetRef: *target
    minReplicas: 2
    maxReplicas: 3
    metrics:
    - {type: Object, object: {describedObject: *target, metric: {name: m, selector: {matchLabels: {a: b}}}, target: {type: Value, value: "1"}}}
    - {type: Pods, pods: {metric: {name: m}, target: {type: AverageValue, averageValue: "1"}}}
    - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}
    - {type: ContainerResource, containerResource: {name: cpu, container: c, target: {type: AverageValue, averageValue: "1"}}}
    - {type: External, external: {metric: {name: m}, target: {type: Value, value: "1"}}}
    behavior:
      scaleUp: &rules {stabilizationWindowSeconds: 1, selectPolicy: Min, policies: [{type: Pods, value: 1, periodSeconds: 1}], tolerance: 50m}
      scaleDown: *rules
  status:
    observedGeneration: 1
    lastScaleTime: "2026-01-01T00:00:00Z"
    currentReplicas: 2
    desiredReplicas: 3
    currentMetrics:
    - {type: Object, object: {describedObject: *target, metric: {name: m}, current: {value: "1"}}}
    - {type: Pods, pods: {metric: {name: m}, current: {averageValue: "1"}}}
    - {type: Resource, resource: {name: cpu, current: {averageUtilization: 70}}}
    - {type: ContainerResource, containerResource: {name: cpu, container: c, current: {averageValue: "1"}}}
    - {type: External, external: {metric: {name: m}, current: {value: "1"}}}
    conditions: [{type: A, status: "True", reason: R, message: m, observedGeneration: 1, lastTransitionTime: "2026-01-01T00:00:00Z"}]
