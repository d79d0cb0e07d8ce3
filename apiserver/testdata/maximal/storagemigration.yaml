storagemigration.k8s.io/v1 StorageVersionMigration x:
  spec: {resource: {group: apps, resource: deployments}}
  status:
    resourceVersion: "7"
    conditions: [{type: Running, status: "True", reason: R, message: m, observedGeneration: 1, lastTransitionTime: "2024-01-01T00:00:00Z"}]
