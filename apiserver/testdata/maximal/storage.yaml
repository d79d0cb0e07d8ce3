storage.k8s.io/v1 CSIDriver x:
  spec: {attachRequired: true, podInfoOnMount: true, volumeLifecycleModes: [Ephemeral], storageCapacity: true, fsGroupPolicy: File,
    tokenRequests: [{audience: a, expirationSeconds: 600}], requiresRepublish: true, seLinuxMount: true,
    nodeAllocatableUpdatePeriodSeconds: 10, serviceAccountTokenInSecrets: true, preventPodSchedulingIfMissing: true}
storage.k8s.io/v1 CSINode x:
  spec: {drivers: [{name: d.io, nodeID: i, topologyKeys: [k], allocatable: {count: 1}}]}
storage.k8s.io/v1 CSIStorageCapacity x: {nodeTopology: {matchLabels: {a: b}}, storageClassName: s, capacity: 2Gi, maximumVolumeSize: 1Gi}
storage.k8s.io/v1 StorageClass x:
  provisioner: a.io/p
  parameters: {a: b}
  reclaimPolicy: Retain
  mountOptions: [ro]
  allowVolumeExpansion: true
  volumeBindingMode: WaitForFirstConsumer
  allowedTopologies: [{matchLabelExpressions: [{key: k, values: [v]}]}]
storage.k8s.io/v1 VolumeAttachment named:
  spec: {attacher: a, nodeName: node, source: {persistentVolumeName: v}}
  status: {attached: true, attachmentMetadata: {a: b}, attachError: &error {time: "2026-01-01T00:00:00Z", message: m, errorCode: 1}, detachError: *error}
storage.k8s.io/v1 VolumeAttachment inline:
  spec: {attacher: a, nodeName: node, source: {inlineVolumeSpec: {accessModes: [ReadWriteOnce], csi: {driver: d.io, volumeHandle: h}}}}
storage.k8s.io/v1 VolumeAttributesClass x: {driverName: d.io, parameters: {a: b}}
