flowcontrol.apiserver.k8s.io/v1 FlowSchema x:
  spec:
    priorityLevelConfiguration: {name: catch-all}
    matchingPrecedence: 9
    distinguisherMethod: {type: ByUser}
    rules:
    - subjects: [{kind: User, user: {name: u}}, {kind: Group, group: {name: g}}, {kind: ServiceAccount, serviceAccount: {namespace: ns, name: s}}]
      resourceRules: [{verbs: [get], apiGroups: ["*"], resources: [pods], clusterScope: true, namespaces: [ns]}]
      nonResourceRules: [{verbs: ["*"], nonResourceURLs: [/a/*]}]
  status: &status {conditions: [{type: A, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z"}]}
flowcontrol.apiserver.k8s.io/v1 PriorityLevelConfiguration x:
  spec:
    type: Limited
    limited: {nominalConcurrencyShares: 1, lendablePercent: 10, borrowingLimitPercent: 10,
      limitResponse: {type: Queue, queuing: {queues: 4, handSize: 2, queueLengthLimit: 9}}}
  status: *status
