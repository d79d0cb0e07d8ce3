admissionregistration.k8s.io/v1 ValidatingWebhookConfiguration x:
  webhooks:
  - <<: &webhook
      name: w.a.io
      rules: [&rule {operations: [CREATE], apiGroups: [a.io], apiVersions: [v1], resources: [things], scope: Cluster}]
      failurePolicy: Ignore
      matchPolicy: Exact
      namespaceSelector: &selector {matchLabels: {a: b}}
      objectSelector: *selector
      sideEffects: None
      timeoutSeconds: 1
      admissionReviewVersions: [v1]
      matchConditions: [{name: c, expression: "true"}]
    clientConfig: {url: "https://a.io/w"}
admissionregistration.k8s.io/v1 MutatingWebhookConfiguration x:
  webhooks:
  - <<: *webhook
    clientConfig: {service: {namespace: ns, name: s, path: /w, port: 8443}, caBundle: AP8=}
    reinvocationPolicy: IfNeeded
admissionregistration.k8s.io/v1 ValidatingAdmissionPolicy x:
  spec:
    <<: &policy
      paramKind: {apiVersion: v1, kind: ConfigMap}
      matchConstraints:
        namespaceSelector: *selector
        objectSelector: *selector
        resourceRules: [*rule]
        excludeResourceRules: [{<<: *rule, resourceNames: [t]}]
        matchPolicy: Exact
      failurePolicy: Ignore
      matchConditions: [{name: c, expression: "true"}]
      variables: [{name: v, expression: "1"}]
    validations: [{expression: "true", message: m, reason: Forbidden, messageExpression: "'m'"}]
    auditAnnotations: [{key: k, valueExpression: "'v'"}]
  status:
    observedGeneration: 1
    typeChecking: {expressionWarnings: [{fieldRef: spec.validations, warning: w}]}
    conditions: [{type: A, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z"}]
admissionregistration.k8s.io/v1 MutatingAdmissionPolicy x:
  spec:
    <<: *policy
    mutations:
    - {patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{}"}}
    - {patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'remove', path: '/a'}]"}}
    reinvocationPolicy: IfNeeded
admissionregistration.k8s.io/v1 ValidatingAdmissionPolicyBinding x:
  spec:
    policyName: p
    paramRef: {name: p, namespace: ns, parameterNotFoundAction: Allow}
    matchResources: {resourceRules: [*rule]}
    validationActions: [Deny, Audit]
admissionregistration.k8s.io/v1 MutatingAdmissionPolicyBinding x:
  spec: {policyName: p, paramRef: {selector: *selector, parameterNotFoundAction: Deny}, matchResources: {resourceRules: [*rule]}}
