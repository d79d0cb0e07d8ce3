# The pod spec, by topics: what is small is judged fast. Other kinds have a small template.
v1 Pod containers:
  spec:
    <<: &pod {automountServiceAccountToken: false, containers: [{name: c, image: i}]}
    containers:
    - name: c
      image: i
      command: [c]
      args: [a]
      workingDir: /w
      ports: [{name: p, hostPort: 80, containerPort: 80, protocol: UDP, hostIP: 10.0.0.1}]
      resources: {limits: {cpu: "2"}, requests: {cpu: "1"}, claims: [{name: a, request: r}]}
      resizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]
      restartPolicy: Never
      restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [1]}}]
      terminationMessagePath: /t
      terminationMessagePolicy: FallbackToLogsOnError
      imagePullPolicy: Never
      stdin: true
      stdinOnce: true
      tty: true
    resourceClaims: [{name: a, resourceClaimName: c}, {name: b, resourceClaimTemplateName: t}]
    resources: {limits: {cpu: "4"}, requests: {cpu: "3"}}
    restartPolicy: OnFailure
    terminationGracePeriodSeconds: 9
    activeDeadlineSeconds: 9
    serviceAccountName: default
    serviceAccount: default
    imagePullSecrets: [{name: s}]
    readinessGates: [{conditionType: a.io/c}]
v1 Pod environment:
  spec:
    <<: *pod
    enableServiceLinks: true
    volumes: [{name: v, emptyDir: {medium: Memory, sizeLimit: 1Gi}}, {name: d, persistentVolumeClaim: {claimName: c, readOnly: true}}]
    containers:
    - name: c
      image: i
      envFrom: [{prefix: P, configMapRef: {name: c, optional: true}}, {secretRef: {name: s, optional: true}}]
      env:
      - {name: A, value: v}
      - {name: B, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: spec.nodeName}}}
      - {name: C, valueFrom: {resourceFieldRef: {containerName: c, resource: limits.cpu, divisor: 1m}}}
      - {name: D, valueFrom: {configMapKeyRef: {name: c, key: k, optional: true}}}
      - {name: E, valueFrom: {secretKeyRef: {name: s, key: k, optional: true}}}
      - {name: F, valueFrom: {fileKeyRef: {volumeName: v, path: p, key: k, optional: true}}}
      volumeMounts:
      - {name: v, mountPath: /a, readOnly: true, recursiveReadOnly: Enabled, subPath: s, mountPropagation: None}
      - {name: v, mountPath: /b, subPathExpr: $(A)}
      volumeDevices: [{name: d, devicePath: /dev/d}]
    ephemeralContainers:
    - {name: e, image: i, command: [c], args: [a], workingDir: /w, envFrom: [{secretRef: {name: s}}], env: [{name: A}],
      volumeMounts: [{name: v, mountPath: /a}], volumeDevices: [{name: d, devicePath: /dev/d}],
      terminationMessagePath: /t, terminationMessagePolicy: File, imagePullPolicy: Never, securityContext: {runAsUser: 1},
      stdin: true, stdinOnce: true, tty: true, targetContainerName: c}
v1 Pod probes:
  spec:
    <<: *pod
    initContainers:
    - name: sidecar
      image: i
      restartPolicy: Always
      startupProbe: {exec: {command: [c]}}
      lifecycle: {postStart: {httpGet: {port: 80}}, preStop: {tcpSocket: {port: 80}}}
    containers:
    - name: c
      image: i
      livenessProbe: {grpc: {port: 80, service: s}, initialDelaySeconds: 1, timeoutSeconds: 2, periodSeconds: 3,
        successThreshold: 1, failureThreshold: 4, terminationGracePeriodSeconds: 5}
      readinessProbe: {httpGet: {path: /p, port: p, host: h, scheme: HTTPS, httpHeaders: [{name: A, value: v}]}}
      startupProbe: {tcpSocket: {port: 80, host: h}}
      lifecycle: {postStart: {exec: {command: [c]}}, preStop: {sleep: {seconds: 1}}}
v1 Pod linux:
  spec:
    <<: *pod
    os: {name: linux}
    hostUsers: false
    shareProcessNamespace: true
    securityContext:
      <<: &security
        seLinuxOptions: {user: u, role: r, type: t, level: l}
        runAsUser: 1
        runAsGroup: 2
        runAsNonRoot: true
        seccompProfile: {type: Localhost, localhostProfile: p}
        appArmorProfile: {type: Localhost, localhostProfile: p}
      supplementalGroups: [3]
      supplementalGroupsPolicy: Strict
      fsGroup: 4
      fsGroupChangePolicy: Always
      sysctls: [{name: kernel.shm_rmid_forced, value: "1"}]
      seLinuxChangePolicy: Recursive
    containers:
    - name: c
      image: i
      securityContext: {<<: *security, capabilities: {add: [CHOWN], drop: [ALL]}, privileged: true,
        readOnlyRootFilesystem: true, allowPrivilegeEscalation: true, procMount: Unmasked}
v1 Pod windows:
  spec:
    <<: *pod
    os: {name: windows}
    hostNetwork: true
    securityContext: &windows {windowsOptions: {gmsaCredentialSpecName: g, gmsaCredentialSpec: s, runAsUserName: u, hostProcess: true}}
    containers: [{name: c, image: i, securityContext: *windows}]
v1 Pod network:
  spec:
    <<: *pod
    hostPID: true
    hostIPC: true
    hostname: h
    subdomain: s
    setHostnameAsFQDN: false
    hostnameOverride: a.io
    hostAliases: [{ip: 10.0.0.1, hostnames: [h]}]
    dnsPolicy: None
    dnsConfig: {nameservers: [10.0.0.1], searches: [a.io], options: [{name: ndots, value: "1"}]}
v1 Pod scheduling:
  spec:
    <<: *pod
    nodeSelector: {a: b}
    schedulerName: s
    schedulingGates: [{name: g}]
    tolerations: [{key: k, operator: Equal, value: v, effect: NoExecute, tolerationSeconds: 1}]
    topologySpreadConstraints:
    - {maxSkew: 1, topologyKey: k, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {a: b}}, minDomains: 1,
      nodeAffinityPolicy: Ignore, nodeTaintsPolicy: Honor, matchLabelKeys: [m]}
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms:
          - matchExpressions: [{key: k, operator: Gt, values: ["1"]}]
            matchFields: [{key: metadata.name, operator: In, values: [node]}]
        preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: k, operator: In, values: [v]}]}}]
      podAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
        - {labelSelector: {matchLabels: {a: b}}, namespaces: [ns], topologyKey: k, namespaceSelector: {matchLabels: {a: b}},
          matchLabelKeys: [m], mismatchLabelKeys: [o]}
        preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: k}}]
      podAntiAffinity:
        requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: k}]
        preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: k}}]
v1 Pod files:
  spec:
    <<: *pod
    volumes:
    - {name: a, secret: {secretName: s, items: [{key: k, path: p, mode: 256}], defaultMode: 256, optional: true}}
    - {name: b, configMap: {name: c, items: [{key: k, path: p}], defaultMode: 256, optional: true}}
    - name: c
      downwardAPI:
        defaultMode: 256
        items: [{path: p, fieldRef: {fieldPath: metadata.name}, mode: 256}, {path: q, resourceFieldRef: {containerName: c, resource: limits.cpu}}]
    - name: d
      projected:
        defaultMode: 256
        sources:
        - secret: {name: s, items: [{key: k, path: p}], optional: true}
        - configMap: {name: c, items: [{key: k, path: q}], optional: true}
        - downwardAPI: {items: [{path: r, fieldRef: {fieldPath: metadata.name}}]}
        - serviceAccountToken: {audience: a, expirationSeconds: 600, path: s}
v1 Pod volumes:
  spec:
    <<: *pod
    volumes:
    - {name: a, hostPath: {path: /a}}
    - {name: b, gitRepo: {repository: r, revision: r, directory: d}}
    - {name: c, image: {reference: i, pullPolicy: Never}}
    - {name: d, nfs: {server: s, path: /a}}
    - {name: e, csi: {driver: d.io, volumeAttributes: {a: b}, nodePublishSecretRef: {name: s}, fsType: xfs, readOnly: true}}
    - name: f
      ephemeral:
        volumeClaimTemplate: {metadata: {labels: {a: b}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
v1 Pod disks:
  spec:
    <<: *pod
    volumes:
    - {name: a, gcePersistentDisk: {pdName: p}}
    - {name: b, awsElasticBlockStore: {volumeID: v}}
    - {name: c, azureDisk: {diskName: d, diskURI: "https://d"}}
    - {name: d, azureFile: {secretName: s, shareName: s, readOnly: true}}
    - {name: e, cinder: {volumeID: v, secretRef: {name: s}, fsType: xfs, readOnly: true}}
    - {name: f, vsphereVolume: {volumePath: p}}
    - {name: g, photonPersistentDisk: {pdID: p}}
    - {name: h, portworxVolume: {volumeID: v}}
    - {name: i, flocker: {datasetUUID: u}}
    - {name: j, fc: {wwids: [w]}}
    - {name: k, quobyte: {registry: "r:1", volume: v}}
v1 Pod remote:
  spec:
    <<: *pod
    volumes:
    - {name: a, iscsi: {targetPortal: t, iqn: "iqn.2001-04.io.a:b", lun: 1, iscsiInterface: i, portals: [p], chapAuthDiscovery: true,
        chapAuthSession: true, secretRef: {name: s}, initiatorName: "iqn.2001-04.io.a:c", fsType: xfs, readOnly: true}}
    - {name: b, glusterfs: {endpoints: e, path: p, readOnly: true}}
    - {name: c, rbd: {monitors: [m], image: i, pool: p, user: u, keyring: /k, secretRef: {name: s}, fsType: xfs, readOnly: true}}
    - {name: d, flexVolume: {driver: d, secretRef: {name: s}, options: {a: b}, fsType: xfs, readOnly: true}}
    - {name: e, cephfs: {monitors: [m], path: /a, user: u, secretFile: /s, secretRef: {name: s}, readOnly: true}}
    - {name: f, scaleIO: {gateway: g, system: s, secretRef: {name: s}, sslEnabled: true, protectionDomain: d, storagePool: p,
        storageMode: ThickProvisioned, volumeName: v, fsType: xfs, readOnly: true}}
    - {name: g, storageos: {volumeName: v, volumeNamespace: ns, secretRef: {name: s}, fsType: xfs, readOnly: true}}
v1 Pod status:
  spec:
    <<: *pod
    initContainers: [{name: i, image: i}]
    containers: [{name: c, image: i, resources: {limits: {a.io/r: "1"}}}]
    resourceClaims: [{name: a, resourceClaimTemplateName: t}]
  status:
    observedGeneration: 1
    phase: Running
    conditions: [{type: A, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z", lastProbeTime: "2026-01-01T00:00:00Z", observedGeneration: 1}]
    message: m
    reason: R
    nominatedNodeName: node
    hostIP: 10.0.0.1
    hostIPs: [{ip: 10.0.0.1}]
    podIP: 10.1.0.1
    podIPs: [{ip: 10.1.0.1}, {ip: "fd00::1"}]
    startTime: "2026-01-01T00:00:00Z"
    qosClass: BestEffort
    resize: InProgress
    initContainerStatuses: [{name: i, state: {waiting: {reason: R, message: m}}}]
    ephemeralContainerStatuses: [{name: e}]
    containerStatuses:
    - name: c
      state: {running: {startedAt: "2026-01-01T00:00:00Z"}}
      lastState:
        terminated: {exitCode: 1, signal: 9, reason: R, message: m, startedAt: "2026-01-01T00:00:00Z", finishedAt: "2026-01-01T00:00:00Z", containerID: c}
      ready: true
      started: true
      restartCount: 1
      image: i
      imageID: i
      containerID: c
      allocatedResources: {cpu: "1"}
      resources: {limits: {cpu: "1"}}
      volumeMounts: [{name: v, mountPath: /a, readOnly: true, recursiveReadOnly: Enabled}]
      user: {linux: {uid: 1, gid: 2, supplementalGroups: [3]}}
      allocatedResourcesStatus: [{name: a.io/r, resources: [{resourceID: r, health: Healthy, message: m}]}]
    resourceClaimStatuses: [{name: a, resourceClaimName: c}]
    extendedResourceClaimStatus: {requestMappings: [{containerName: c, resourceName: a.io/r, requestName: r}], resourceClaimName: c}
    allocatedResources: {cpu: "1"}
    resources: {limits: {cpu: "1"}}
# In a pod, admission would refuse most of these before validation sees them.
v1 PodTemplate x:
  template:
    metadata: {labels: {a: b}, annotations: {a: b}}
    spec: {<<: *pod, nodeName: node, serviceAccountName: s, priorityClassName: p, priority: 1, preemptionPolicy: Never,
      runtimeClassName: r, overhead: {cpu: "1"}}
