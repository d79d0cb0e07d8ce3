v1 PersistentVolumeClaim x:
  spec:
    accessModes: [ReadWriteOnce]
    selector: {matchLabels: {a: b}, matchExpressions: [{key: k, operator: In, values: [v]}]}
    resources: {limits: {storage: 2Gi}, requests: {storage: 1Gi}}
    volumeName: v
    storageClassName: s
    volumeMode: Block
    dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: s}
    dataSourceRef: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: s}
    volumeAttributesClassName: a
  status:
    phase: Bound
    accessModes: [ReadWriteOnce]
    capacity: {storage: 1Gi}
    conditions: [{type: A, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z", lastProbeTime: "2026-01-01T00:00:00Z"}]
    allocatedResources: {storage: 1Gi}
    allocatedResourceStatuses: {storage: NodeResizePending}
    currentVolumeAttributesClassName: a
    modifyVolumeStatus: {targetVolumeAttributesClassName: b, status: Pending}
v1 PersistentVolume csi:
  spec:
    <<: &volume {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce]}
    csi: {driver: d.io, volumeHandle: h, fsType: xfs, readOnly: true, volumeAttributes: {a: b},
      controllerPublishSecretRef: &secret {name: s, namespace: ns}, controllerExpandSecretRef: *secret,
      nodeStageSecretRef: *secret, nodePublishSecretRef: *secret, nodeExpandSecretRef: *secret}
    claimRef: {namespace: ns, name: c}
    persistentVolumeReclaimPolicy: Delete
    storageClassName: s
    mountOptions: [ro]
    volumeMode: Block
    volumeAttributesClassName: a
  status: {phase: Bound, message: m, reason: R, lastPhaseTransitionTime: "2026-01-01T00:00:00Z"}
v1 PersistentVolume local:
  spec:
    <<: *volume
    local: {path: /a, fsType: xfs}
    nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: k, operator: In, values: [v]}]}]}}
v1 PersistentVolume aws:
  spec: {<<: *volume, awsElasticBlockStore: {volumeID: v, partition: 1, fsType: xfs, readOnly: true}}
v1 PersistentVolume azure-disk:
  spec: {<<: *volume, azureDisk: {diskName: d, diskURI: /subscriptions/d, cachingMode: None, kind: Managed, fsType: xfs, readOnly: true}}
v1 PersistentVolume azure-file:
  spec: {<<: *volume, azureFile: {secretName: s, shareName: s, readOnly: true, secretNamespace: ns}}
v1 PersistentVolume cephfs:
  spec: {<<: *volume, cephfs: {monitors: [m], path: /a, user: u, secretFile: /s, secretRef: *secret, readOnly: true}}
v1 PersistentVolume cinder:
  spec: {<<: *volume, cinder: {volumeID: v, secretRef: *secret, fsType: xfs, readOnly: true}}
v1 PersistentVolume fc:
  spec: {<<: *volume, fc: {targetWWNs: [w], lun: 1, fsType: xfs, readOnly: true}}
v1 PersistentVolume flex:
  spec: {<<: *volume, flexVolume: {driver: d, secretRef: *secret, options: {a: b}, fsType: xfs, readOnly: true}}
v1 PersistentVolume flocker:
  spec: {<<: *volume, flocker: {datasetName: d}}
v1 PersistentVolume gce:
  spec: {<<: *volume, gcePersistentDisk: {pdName: p, partition: 1, fsType: xfs, readOnly: true}}
v1 PersistentVolume glusterfs:
  spec: {<<: *volume, glusterfs: {endpoints: e, path: p, readOnly: true, endpointsNamespace: ns}}
v1 PersistentVolume host:
  spec: {<<: *volume, hostPath: {path: /a, type: Directory}}
v1 PersistentVolume iscsi:
  spec: {<<: *volume, iscsi: {targetPortal: t, iqn: "iqn.2001-04.io.a:b", lun: 1, iscsiInterface: i, portals: [p],
    chapAuthDiscovery: true, chapAuthSession: true, secretRef: *secret, initiatorName: "iqn.2001-04.io.a:c", fsType: xfs, readOnly: true}}
v1 PersistentVolume nfs:
  spec: {<<: *volume, nfs: {server: s, path: /a, readOnly: true}}
v1 PersistentVolume photon:
  spec: {<<: *volume, photonPersistentDisk: {pdID: p, fsType: xfs}}
v1 PersistentVolume portworx:
  spec: {<<: *volume, portworxVolume: {volumeID: v, fsType: xfs, readOnly: true}}
v1 PersistentVolume quobyte:
  spec: {<<: *volume, quobyte: {registry: "r:1", volume: v, readOnly: true, user: u, group: g, tenant: t}}
v1 PersistentVolume rbd:
  spec: {<<: *volume, rbd: {monitors: [m], image: i, pool: p, user: u, keyring: /k, secretRef: *secret, fsType: xfs, readOnly: true}}
v1 PersistentVolume scaleio:
  spec: {<<: *volume, scaleIO: {gateway: g, system: s, secretRef: *secret, sslEnabled: true, protectionDomain: d,
    storagePool: p, storageMode: ThickProvisioned, volumeName: v, fsType: xfs, readOnly: true}}
v1 PersistentVolume storageos:
  spec: {<<: *volume, storageos: {volumeName: v, volumeNamespace: ns, secretRef: *secret, fsType: xfs, readOnly: true}}
v1 PersistentVolume vsphere:
  spec: {<<: *volume, vsphereVolume: {volumePath: p, fsType: xfs, storagePolicyName: p, storagePolicyID: i}}
