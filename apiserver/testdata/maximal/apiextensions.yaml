apiextensions.k8s.io/v1 CustomResourceDefinition things.b.io:
  spec:
    group: b.io
    names: &names {plural: things, singular: thing, shortNames: [t], kind: Thing, listKind: ThingList, categories: [all]}
    scope: Namespaced
    versions:
    - name: v1
      served: true
      storage: true
      deprecated: true
      deprecationWarning: w
      schema: {openAPIV3Schema: {type: object, properties: {color: {type: string}}}}
      subresources: {status: {}, scale: {specReplicasPath: .spec.r, statusReplicasPath: .status.r, labelSelectorPath: .status.s}}
      additionalPrinterColumns: [{name: Color, type: string, format: byte, description: d, priority: 1, jsonPath: .color}]
      selectableFields: [{jsonPath: .color}]
    conversion:
      strategy: Webhook
      webhook:
        conversionReviewVersions: [v1]
        clientConfig:
          service: {namespace: ns, name: s, path: /c, port: 8443}
          caBundle: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJMakNCNGFBREFnRUNBaFIxd0hHZmhlNGtjcVVpY0t0ZkVoaGNoMkNlNXpBRkJnTXJaWEF3RERFS01BZ0cKQTFVRUF3d0JlREFnRncweU5qRXlNalV4TXpVeU1EbGFHQTh5TVRJMk1USXdNVEV6TlRJd09Wb3dEREVLTUFnRwpBMVVFQXd3QmVEQXFNQVVHQXl0bGNBTWhBSXRETkV1eXJUZUFHS0cwKzduSk90b2pVMW1MYUNsOExKbTNkY3U4CldSRGxvMU13VVRBZEJnTlZIUTRFRmdRVWxkNWEwZ1Q2VGx3Qjl3SjRablhtN3RkSTdTOHdId1lEVlIwakJCZ3cKRm9BVWxkNWEwZ1Q2VGx3Qjl3SjRablhtN3RkSTdTOHdEd1lEVlIwVEFRSC9CQVV3QXdFQi96QUZCZ01yWlhBRApRUUNsc2RCbnpwK1ZIU29PTkwyZzdvWWFFeldPc081bFE2ZC9vWnE1SzUrNkhNZDJnc09QRDdTUGcxbTN6Q3lUCkJlUDlOTFR6Q1ViSWs1cVZ3dEFsdE5ZRQotLS0tLUVORCBDRVJUSUZJQ0FURS0tLS0tCg==
  status:
    conditions: [{type: A, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z", observedGeneration: 1}]
    acceptedNames: *names
    storedVersions: [v1]
    observedGeneration: 1
apiextensions.k8s.io/v1 CustomResourceDefinition schemas.b.io:
  spec:
    group: b.io
    names: {plural: schemas, kind: Schema}
    scope: Cluster
    conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {url: "https://b.io/c"}}}
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          title: t
          description: d
          externalDocs: {description: d, url: "https://b.io"}
          properties:
            flag: {type: boolean, default: true, example: true, nullable: true}
            number: {type: number, maximum: 9.5, exclusiveMaximum: true, minimum: 1, exclusiveMinimum: true, multipleOf: 0.5}
            text: {type: string, format: hostname, maxLength: 9, minLength: 1, pattern: ^a, enum: [a],
              allOf: [{minLength: 1}], oneOf: [{minLength: 1}], anyOf: [{minLength: 1}], not: {minLength: 9}}
            list: {type: array, maxItems: 9, minItems: 1, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [k],
              items: {type: object, required: [k], properties: {k: {type: string}}}}
            map: {type: object, maxProperties: 9, minProperties: 1, additionalProperties: {type: string}, x-kubernetes-map-type: atomic}
            embedded: {type: object, x-kubernetes-preserve-unknown-fields: true, x-kubernetes-embedded-resource: true}
            port: {x-kubernetes-int-or-string: true}
          x-kubernetes-validations:
          - {rule: oldSelf.hasValue(), message: m, messageExpression: "'m'", reason: FieldValueForbidden, fieldPath: .flag, optionalOldSelf: true}
