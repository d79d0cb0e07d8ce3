# Objects that refer to each other, and on which controllers, the scheduler and nodes act. A scene lists objects in the
# format of apiserver/testdata/maximal/. They are created in this order, in the namespace `ns`.
#
# The search finds what can grow in the schema. Only a string with a syntax needs help: its part between << and >> is
# repeated, with a number in place of each #. The name `list` makes an object the query of a list request.
requests:
- authorization.k8s.io/v1 SubjectAccessReview x:
    spec:
      user: u
      groups: [g]
      extra: {a: [b]}
      resourceAttributes: {verb: list, resource: pods, labelSelector: {rawSelector: "a in (b<<,b#>>)<<,k#!=v>>"},
        fieldSelector: {rawSelector: "a=b<<,a!=b#>>"}}
- authorization.k8s.io/v1 SelfSubjectAccessReview x:
    spec:
      resourceAttributes: {verb: list, resource: pods, labelSelector: {requirements: [&expression {key: a, operator: In, values: [b]}]},
        fieldSelector: {requirements: [*expression]}}
- authentication.k8s.io/v1 TokenReview x: {spec: {token: t, audiences: [a]}}
lists:
- v1 ConfigMap x: {metadata: &labelled {labels: {a: b}}}
- v1 ConfigMap list: {labelSelector: "a in (b<<,b#>>)<<,k#!=v>>", fieldSelector: "metadata.name=x<<,metadata.name!=b#>>"}
owners:
- v1 ConfigMap x: {metadata: {ownerReferences: [{apiVersion: v1, kind: Pod, name: p, uid: u}]}}
deployment:
- apps/v1 Deployment x:
    spec: &workload
      selector: &selector {matchLabels: {a: b}, matchExpressions: [*expression, {key: c, operator: NotIn, values: [d]}]}
      template: &template
        metadata: *labelled
        spec: {containers: [&container {name: c, image: i}]}
- autoscaling/v2 HorizontalPodAutoscaler x:
    spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: x}}
- policy/v1 PodDisruptionBudget x: {spec: {selector: *selector, maxUnavailable: 1}}
statefulset:
- apps/v1 StatefulSet x:
    spec:
      <<: *workload
      volumeClaimTemplates: [{metadata: {name: v}, spec: &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
daemonset:
- v1 Node x: &node
    metadata: {labels: {a: b, scene: here}}
    spec: {taints: [{key: k, effect: NoSchedule}]}
    status:
      allocatable: {cpu: "64", memory: 64Gi, pods: "110", a.io/r: "9"}
      conditions: [{type: Ready, status: "True"}]
      images: [{names: [i], sizeBytes: 1}]
- apps/v1 DaemonSet x:
    spec:
      <<: *workload
      template:
        metadata: *labelled
        spec: &placed {containers: [*container], nodeSelector: {scene: here}, tolerations: [{key: k, operator: Exists}]}
jobs:
- batch/v1 Job x:
    spec:
      completions: 1000000
      completionMode: Indexed
      successPolicy: {rules: [{succeededIndexes: "0<<,1#>>"}]}
      podFailurePolicy: {rules: [{action: Ignore, onPodConditions: [{type: A, status: "True"}]}]}
      template: &once {spec: {restartPolicy: Never, containers: [*container]}}
- batch/v1 CronJob x: {spec: {schedule: "0<<,1>> 0 1 1 *", jobTemplate: {spec: {template: *once}}}}
scheduling:
- v1 Node x: *node
- v1 Pod bound:
    metadata: *labelled
    spec:
      nodeName: x
      containers: [{<<: *container, ports: [{containerPort: 80, hostPort: 80}]}]
      affinity: {podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: &term {
        topologyKey: scene, labelSelector: *selector, namespaces: [ns]}}]}}
- v1 Pod pending:
    metadata: *labelled
    spec:
      <<: *placed
      containers: [{<<: *container, ports: [{containerPort: 81, hostPort: 81, protocol: UDP}], resources: {limits: {a.io/r: "1"}}}]
      topologySpreadConstraints: [{maxSkew: 1, topologyKey: scene, whenUnsatisfiable: ScheduleAnyway, labelSelector: *selector}]
      affinity:
        nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: &nodes {nodeSelectorTerms: [{matchExpressions: [*expression]}]}}
        podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [*term]}
binding:
- v1 Node x: *node
- storage.k8s.io/v1 StorageClass x:
    provisioner: d.io
    volumeBindingMode: WaitForFirstConsumer
    allowedTopologies: [{matchLabelExpressions: [{key: a, values: [b]}]}]
- v1 PersistentVolume x:
    metadata: *labelled
    spec: {storageClassName: x, accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, csi: {driver: d.io, volumeHandle: h},
      nodeAffinity: {required: *nodes}}
- v1 PersistentVolumeClaim x: {spec: {<<: *claim, storageClassName: x, selector: *selector}}
- v1 Pod x: {spec: {<<: *placed, volumes: [{name: v, persistentVolumeClaim: {claimName: x}}]}}
devices:
- v1 Node x: *node
- resource.k8s.io/v1 DeviceClass x: {spec: {selectors: [{cel: {expression: "true<< && 1 != #>>"}}]}}
- resource.k8s.io/v1 ResourceSlice x:
    spec: {driver: d.io, nodeName: x, pool: {name: p, resourceSliceCount: 1}, devices: [{name: d, attributes: {a: {int: 1}}}]}
- resource.k8s.io/v1 ResourceClaim x: {spec: {devices: {requests: [{name: r, exactly: {deviceClassName: x}}]}}}
- v1 Pod x: {spec: {<<: *placed, resourceClaims: [{name: r, resourceClaimName: x}]}}
network:
- v1 Node x: *node
- v1 Pod x:
    metadata: *labelled
    spec: {nodeName: x, containers: [{<<: *container, ports: [{name: p, containerPort: 80}]}]}
    status: {phase: Running, podIP: 10.0.0.1, podIPs: [{ip: 10.0.0.1}], conditions: [{type: Ready, status: "True"}]}
- v1 Service x: {spec: {selector: {a: b}, ports: [{name: p, port: 80, targetPort: p}], externalIPs: [10.1.0.1]}}
- networking.k8s.io/v1 NetworkPolicy x:
    spec: {podSelector: *selector, ingress: [{ports: [{port: p}], from: [{podSelector: *selector}, {ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}]}]}
endpoints:
- v1 Service x: {spec: {ports: [&port {name: p, port: 80}], externalIPs: [10.1.0.1]}}
- v1 Endpoints x: {subsets: [{addresses: [{ip: 10.0.0.1}], ports: [*port]}]}
- discovery.k8s.io/v1 EndpointSlice x:
    metadata: {labels: {kubernetes.io/service-name: x}}
    addressType: IPv4
    endpoints: [{addresses: [10.2.0.1]}]
    ports: [*port]
admission:
- v1 ServiceAccount x: {secrets: [{name: s}], imagePullSecrets: [{name: s}]}
- v1 LimitRange x: {spec: {limits: [{type: Container, default: {a.io/r: "1"}}]}}
- v1 ResourceQuota x:
    spec: {hard: {requests.a.io/r: 1M}, scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: NotIn, values: [p]}]}}
- node.k8s.io/v1 RuntimeClass x: {handler: h, scheduling: {nodeSelector: {a: b}, tolerations: [{key: r, operator: Exists}]}}
- v1 Pod x: {spec: {<<: *placed, serviceAccountName: x, runtimeClassName: x}}
roles:
- rbac.authorization.k8s.io/v1 ClusterRole part:
    metadata: *labelled
    rules: [{verbs: [get], apiGroups: [apps], resources: [deployments], resourceNames: [d]}]
- rbac.authorization.k8s.io/v1 ClusterRole sum: {aggregationRule: {clusterRoleSelectors: [*selector]}}
- rbac.authorization.k8s.io/v1 RoleBinding x:
    subjects: [{kind: Group, name: g}]
    roleRef: {kind: ClusterRole, name: part}
- authorization.k8s.io/v1 SubjectAccessReview x:
    spec: {user: u, groups: [h], resourceAttributes: {namespace: ns, verb: get, group: apps, resource: deployments, name: e}}
custom:
- apiextensions.k8s.io/v1 CustomResourceDefinition widgets.c.io:
    spec:
      group: c.io
      scope: Namespaced
      names: {kind: Widget, plural: widgets}
      versions:
      - name: v1
        served: true
        storage: true
        schema:
          openAPIV3Schema:
            type: object
            properties:
              set: {type: array, x-kubernetes-list-type: set, items: {type: string, pattern: "^a<<|b#>>"}}
              choices: {type: array, items: {type: string, enum: [a]}}
              keyed: {type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [name],
                items: {type: object, required: [name], properties: {name: {type: string}}}}
              free: {type: object, additionalProperties: {type: string}}
- c.io/v1 Widget x: {set: [a], choices: [a], keyed: [{name: a}], free: {a: b}}
