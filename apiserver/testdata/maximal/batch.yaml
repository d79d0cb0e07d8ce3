batch/v1 Job indexed:
  spec:
    parallelism: 2
    completions: 9
    completionMode: Indexed
    activeDeadlineSeconds: 9
    podFailurePolicy:
      rules:
      - {action: FailIndex, onExitCodes: {containerName: c, operator: In, values: [1, 2]}}
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
    successPolicy: {rules: [{succeededIndexes: 0-3, succeededCount: 3}]}
    backoffLimit: 9
    backoffLimitPerIndex: 1
    maxFailedIndexes: 2
    selector: {matchLabels: {a: b}}
    manualSelector: true
    template: &template {metadata: {labels: {a: b}}, spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}
    ttlSecondsAfterFinished: 1
    suspend: false
    podReplacementPolicy: Failed
    managedBy: a.io/c
  status: {startTime: "2026-01-01T00:00:00Z", active: 2, ready: 1, succeeded: 2, failed: 1, terminating: 1,
    completedIndexes: 0-1, failedIndexes: "4", uncountedTerminatedPods: {succeeded: [a], failed: [b]}}
batch/v1 Job complete:
  spec: {managedBy: a.io/c, template: *template}
  status:
    startTime: "2026-01-01T00:00:00Z"
    completionTime: "2026-01-01T00:00:00Z"
    conditions:
    - {type: Complete, status: "True", reason: R, message: m, lastProbeTime: "2026-01-01T00:00:00Z", lastTransitionTime: "2026-01-01T00:00:00Z"}
    - {type: SuccessCriteriaMet, status: "True"}
batch/v1 CronJob x:
  spec:
    schedule: 0 1 * * *
    timeZone: UTC
    startingDeadlineSeconds: 1
    concurrencyPolicy: Forbid
    suspend: true
    jobTemplate: {metadata: {labels: {a: b}}, spec: {manualSelector: false, template: *template}}
    successfulJobsHistoryLimit: 2
    failedJobsHistoryLimit: 2
  status: {active: [{name: j}], lastScheduleTime: "2026-01-01T00:00:00Z", lastSuccessfulTime: "2026-01-01T00:00:00Z"}
