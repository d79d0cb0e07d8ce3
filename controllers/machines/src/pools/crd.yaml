apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: nodepools.trireme.io
spec:
  group: trireme.io
  scope: Cluster
  names: {kind: NodePool, listKind: NodePoolList, plural: nodepools, singular: nodepool}
  versions:
    - name: v1
      served: true
      storage: true
      subresources:
        status: {}
        scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.machines}
      additionalPrinterColumns:
        - {name: Size, type: integer, jsonPath: .spec.size}
        - {name: Max, type: integer, jsonPath: .spec.maxSize}
        - {name: Machines, type: integer, jsonPath: .status.machines}
        - {name: Ready, type: integer, jsonPath: .status.ready}
        - {name: Status, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
        - {name: Zone, type: string, jsonPath: .spec.zone}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Type, type: string, jsonPath: .spec.machineType, priority: 1}
        - {name: Message, type: string, jsonPath: '.status.conditions[?(@.type=="Degraded")].message', priority: 1}
      schema:
        openAPIV3Schema:
          description: A group of like machines that the masters create, replace and remove through their machine provider.
          type: object
          required: [spec]
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata:
              type: object
              properties:
                name: {type: string, maxLength: 50, pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?$'}
            spec:
              type: object
              required: [size]
              x-kubernetes-validations:
                - rule: '!has(self.maxSize) || self.size <= self.maxSize'
                  message: size must not exceed maxSize
              properties:
                size:
                  description: The number of machines. With maxSize, the minimum.
                  type: integer
                  minimum: 0
                  maximum: 1000
                maxSize:
                  description: Enables autoscaling between size and this number.
                  type: integer
                  minimum: 0
                  maximum: 1000
                machineType:
                  description: The provider's name for the type of new machines.
                  type: string
                  maxLength: 63
                  pattern: &value '^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$'
                region: {description: The region of new machines., type: string, maxLength: 63, pattern: *value}
                zone: {description: The zone of new machines., type: string, maxLength: 63, pattern: *value}
                labels:
                  description: The labels of the nodes. Changes apply to existing nodes.
                  type: object
                  maxProperties: 64
                  additionalProperties: {type: string, maxLength: 63, pattern: *value}
                  x-kubernetes-validations:
                    - rule: self.all(key, !format.qualifiedName().validate(key).hasValue())
                      message: keys must be valid label keys
                    - rule: >-
                        !['kubernetes.io/hostname', 'trireme.io/node-pool', 'topology.kubernetes.io/zone',
                        'topology.kubernetes.io/region', 'node.kubernetes.io/instance-type'].exists(key, key in self)
                      message: the labels for the hostname, pool, zone, region and instance type are set by the pool
                taints:
                  description: The taints of the nodes. Changes apply to existing nodes.
                  type: array
                  maxItems: 32
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [key, effect]
                  items:
                    type: object
                    required: [key, effect]
                    properties:
                      key:
                        type: string
                        maxLength: 317
                        x-kubernetes-validations:
                          - rule: '!format.qualifiedName().validate(self).hasValue()'
                            message: must be a valid label key
                          - rule: "!self.startsWith('trireme.io/') && !self.startsWith('node.kubernetes.io/')"
                            message: this prefix is reserved for the control plane's taints
                      value: {type: string, maxLength: 63, pattern: *value}
                      effect: {type: string, enum: [NoSchedule, PreferNoSchedule, NoExecute]}
                replaceAfter:
                  description: How long a node may be not ready before its machine is replaced.
                  type: string
                  maxLength: 32
                  default: 10m
                  x-kubernetes-validations: &duration
                    - rule: duration(self) >= duration('10s')
                      message: must be a duration of at least 10s
                joinTimeout:
                  description: How long a new machine may take to become a ready node.
                  type: string
                  maxLength: 32
                  default: 15m
                  x-kubernetes-validations: *duration
                idleAfter:
                  description: How long a node must be underused before autoscaling removes it.
                  type: string
                  maxLength: 32
                  default: 10m
                  x-kubernetes-validations: *duration
            status:
              type: object
              properties:
                observedGeneration: {type: integer, format: int64}
                machines: {description: "All machines, including those being created or removed.", type: integer}
                ready: {description: The machines whose node is ready and stays., type: integer}
                nodeInfo:
                  description: What a node of this pool reported. Autoscaling expects the same of a new one.
                  type: object
                  properties:
                    machineType: {type: string}
                    allocatable: {type: object, additionalProperties: {type: string}}
                    labels: {type: object, additionalProperties: {type: string}}
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer, format: int64}
                      lastTransitionTime: {type: string, format: date-time}
