apps/v1 ControllerRevision x: {data: {a: 1}, revision: 1}
apps/v1 DaemonSet x:
  spec:
    <<: &workload
      selector: {matchLabels: {a: b}}
      template: {metadata: {labels: {a: b}}, spec: {restartPolicy: Always, containers: [{name: c, image: i}]}}
      minReadySeconds: 1
    updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 0, maxSurge: 10%}}
    revisionHistoryLimit: 1
  status: {currentNumberScheduled: 3, numberMisscheduled: 1, desiredNumberScheduled: 3, numberReady: 2, observedGeneration: 1,
    updatedNumberScheduled: 2, numberAvailable: 1, numberUnavailable: 2, collisionCount: 1,
    conditions: [&condition {type: A, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z"}]}
apps/v1 Deployment x:
  spec:
    <<: *workload
    replicas: 3
    strategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 10%, maxSurge: 0}}
    revisionHistoryLimit: 1
    paused: true
    progressDeadlineSeconds: 9
  status: {observedGeneration: 1, replicas: 3, updatedReplicas: 2, readyReplicas: 2, availableReplicas: 1, unavailableReplicas: 2,
    terminatingReplicas: 1, collisionCount: 1, conditions: [{<<: *condition, lastUpdateTime: "2026-01-01T00:00:00Z"}]}
apps/v1 ReplicaSet x:
  spec: {<<: *workload, replicas: 3}
  status: {replicas: 3, fullyLabeledReplicas: 3, readyReplicas: 2, availableReplicas: 1, terminatingReplicas: 1,
    observedGeneration: 1, conditions: [*condition]}
apps/v1 StatefulSet x:
  spec:
    <<: *workload
    replicas: 3
    volumeClaimTemplates: [{metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
    serviceName: s
    podManagementPolicy: Parallel
    updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 1, maxUnavailable: 2}}
    revisionHistoryLimit: 1
    persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Delete}
    ordinals: {start: 1}
  status: {observedGeneration: 1, replicas: 3, readyReplicas: 2, currentReplicas: 1, updatedReplicas: 2, availableReplicas: 1,
    currentRevision: a, updateRevision: b, collisionCount: 1, conditions: [*condition]}
