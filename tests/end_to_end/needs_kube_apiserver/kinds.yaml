# Input of `writes.rs`. A random object is a part of a template: a key that ends with `!` is always kept, `$one` chooses among
# values, and a list keeps some of its items.
metadata:
  labels: &map {a: &text {$one: [p, q]}, b: *text}
  finalizers: [example.com/a, example.com/b]

definition:
  apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: apps.example.com}
  spec:
    group: example.com
    scope: Namespaced
    names: {plural: apps, kind: App}
    versions:
    - name: v1
      served: true
      storage: true
      subresources: &subresources
        status: {}
        scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}
      schema:
        openAPIV3Schema:
          type: object
          properties:
            retries: &integer {type: integer}
            spec: &schema
              type: object
              properties:
                replicas: *integer
                object: &object {type: object, properties: {a: &string {type: string}, b: *string}}
                nullable: {type: object, nullable: true, properties: {a: {type: string, nullable: true}, b: *string}}
                defaulted: {type: object, properties: {a: {type: string, default: p}, b: *string}}
                map: {type: object, additionalProperties: *object}
                atomicMap: {type: object, additionalProperties: *string, x-kubernetes-map-type: atomic}
                atomicList: {type: array, items: *string}
                set: {type: array, items: *string, x-kubernetes-list-type: set}
                keyed:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [name, protocol]
                  items:
                    type: object
                    required: [name]
                    properties: {name: *string, protocol: {type: string, default: TCP}, object: *object}
                open: {type: object, x-kubernetes-preserve-unknown-fields: true}
            status: *schema
    - name: v2
      served: true
      storage: false
      subresources: *subresources
      schema:
        openAPIV3Schema: {type: object, properties: {retries: {type: integer, default: 1}, spec: *schema, status: *schema}}

kinds:
- kind: App
  resource: apps
  subresources: [status, scale]
  versions:
    example.com/v1: &app
      retries: &number {$one: [1, 2]}
      spec!:
        replicas: *number
        object: *map
        nullable: *map
        defaulted: *map
        map: {k: *map, l: *map}
        atomicMap: *map
        atomicList: [p, q]
        set: [p, q, r]
        keyed: [{name!: k, protocol: TCP, object: *map}, {name!: k, protocol!: UDP}, {name!: l, object: *map}]
      status: {replicas: *number, object: *map, set: [p, q]}
    example.com/v2: *app
- kind: App
  resource: apps
  versions:
    example.com/v1:
      spec!: {open!: {object: {inner: *map}, any: {$one: [1, p, [p, q], *map]}}}
- kind: ConfigMap
  resource: configmaps
  versions:
    v1: {data: *map, binaryData: {c: {$one: [YQ==, Yg==]}}}
- kind: Deployment
  resource: deployments
  subresources: [status, scale]
  versions:
    apps/v1:
      spec!:
        replicas: *number
        paused: {$one: [true, false]}
        selector!: {matchLabels!: {app!: a}}
        strategy: {rollingUpdate: {maxSurge: {$one: [1, 50%]}}}
        template!:
          metadata!: {labels!: {app!: a, b: *text}, annotations: *map}
          spec!:
            nodeSelector: *map
            securityContext: {runAsUser: *number}
            tolerations: [{key!: k, operator!: Exists}]
            volumes: [{name!: v, emptyDir: {medium: Memory}}]
            containers!:
            - name!: a
              image!: *text
              args: [p, q]
              env: [{name!: A, value: *text}, {name!: B, value: *text}]
              ports: [{containerPort!: 80, protocol: TCP}, {containerPort!: 80, protocol!: UDP}]
              resources: {limits: {cpu: {$one: [1, "1", 1000m, "2"]}}}
            - {name!: b, image!: *text, securityContext: {runAsUser: *number}}
      status: {replicas: *number, conditions: &conditions [{type!: A, status!: "True", reason: *text}, {type!: B, status!: "False"}]}
- kind: Pod
  resource: pods
  subresources: [status, resize, ephemeralcontainers]
  versions:
    v1:
      spec!: {automountServiceAccountToken!: false, containers!: [{name!: a, image!: *text, resources!: {requests!: {cpu!: "1"}}}]}
      status: {message: *text, conditions: *conditions}
- kind: Service
  resource: services
  subresources: [status]
  versions:
    v1:
      spec!:
        clusterIP!: None
        selector: *map
        sessionAffinity: {$one: [None, ClientIP]}
        ports: [{name!: a, port!: 80, protocol: TCP, targetPort: *number}, {name!: b, port!: 81}]
      status: {loadBalancer: {}}
- kind: PodDisruptionBudget
  resource: poddisruptionbudgets
  subresources: [status]
  versions:
    policy/v1:
      spec: {minAvailable: *number, selector: {matchLabels: *map}}
      status: {expectedPods: *number, disruptedPods: {a: "2020-01-01T00:00:00Z"}}
- kind: Secret
  resource: secrets
  versions:
    v1: {data: {a: {$one: [cA==, cQ==]}}, stringData: *map}
- kind: HorizontalPodAutoscaler
  resource: horizontalpodautoscalers
  subresources: [status]
  versions:
    autoscaling/v2:
      spec!:
        scaleTargetRef!: &target {apiVersion!: apps/v1, kind!: Deployment, name!: *text}
        minReplicas: *number
        maxReplicas!: 3
        metrics: [{type!: Resource, resource!: {name!: {$one: [cpu, memory]}, target!: {type!: Utilization, averageUtilization!: *number}}}]
        # Never empty: defaults would fill it, and hide that it is an emptied object, which 1.34 drops.
        behavior: {scaleUp!: {stabilizationWindowSeconds!: *number}}
      status: {desiredReplicas: *number}
    autoscaling/v1:
      spec!: {scaleTargetRef!: *target, minReplicas: *number, maxReplicas!: 3, targetCPUUtilizationPercentage: *number}
      status: {desiredReplicas: *number}
