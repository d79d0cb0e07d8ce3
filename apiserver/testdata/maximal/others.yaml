# The groups of one small kind.
apiregistration.k8s.io/v1 APIService v1.c.io:
  spec: {service: {namespace: ns, name: s, port: 8443}, group: c.io, version: v1, caBundle: AP8=, groupPriorityMinimum: 1, versionPriority: 1}
  status: {conditions: [&condition {type: A, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z"}]}
apiregistration.k8s.io/v1 APIService v2.c.io:
  spec: {service: {namespace: ns, name: s}, group: c.io, version: v2, insecureSkipTLSVerify: true, groupPriorityMinimum: 1, versionPriority: 1}
certificates.k8s.io/v1 CertificateSigningRequest x:
  spec:
    signerName: a.io/s
    expirationSeconds: 600
    usages: [client auth]
    request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlIRk1HNENBUUF3RERFS01BZ0dBMVVFQXd3QmVEQlpNQk1HQnlxR1NNNDlBZ0VHQ0NxR1NNNDlBd0VIQTBJQQpCTjZRR2M2Z0JzNGFORjZwOGlrRDdlZVNGa1dTTEp6WFovSC9HOHR0UE5tSEVLU0x3SXovcGJkOHVzdGdkQW5FCnB4dU1lZDQ2VHA2L3RvTG42QW0ySmtDZ0FEQUtCZ2dxaGtqT1BRUURBZ05IQURCRUFpQnlQazF1VlN4ekFXV0MKaVJwUE1oMDJRU0pTUmhpd2RZaW5kZXFGbVViVmxBSWdRZGZWL0lzbnVXd2F0cm9zQzRpa2hpYWVOc1h0amhHVwpuSGdMc1hiSVNRMD0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
  status:
    conditions: [{<<: *condition, lastUpdateTime: "2026-01-01T00:00:00Z"}]
    certificate: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJMakNCNGFBREFnRUNBaFIxd0hHZmhlNGtjcVVpY0t0ZkVoaGNoMkNlNXpBRkJnTXJaWEF3RERFS01BZ0cKQTFVRUF3d0JlREFnRncweU5qRXlNalV4TXpVeU1EbGFHQTh5TVRJMk1USXdNVEV6TlRJd09Wb3dEREVLTUFnRwpBMVVFQXd3QmVEQXFNQVVHQXl0bGNBTWhBSXRETkV1eXJUZUFHS0cwKzduSk90b2pVMW1MYUNsOExKbTNkY3U4CldSRGxvMU13VVRBZEJnTlZIUTRFRmdRVWxkNWEwZ1Q2VGx3Qjl3SjRablhtN3RkSTdTOHdId1lEVlIwakJCZ3cKRm9BVWxkNWEwZ1Q2VGx3Qjl3SjRablhtN3RkSTdTOHdEd1lEVlIwVEFRSC9CQVV3QXdFQi96QUZCZ01yWlhBRApRUUNsc2RCbnpwK1ZIU29PTkwyZzdvWWFFeldPc081bFE2ZC9vWnE1SzUrNkhNZDJnc09QRDdTUGcxbTN6Q3lUCkJlUDlOTFR6Q1ViSWs1cVZ3dEFsdE5ZRQotLS0tLUVORCBDRVJUSUZJQ0FURS0tLS0tCg==
coordination.k8s.io/v1 Lease x:
  spec: {holderIdentity: h, leaseDurationSeconds: 9, acquireTime: "2026-01-01T00:00:00.000001Z", renewTime: "2026-01-01T00:00:00.000001Z", leaseTransitions: 1}
events.k8s.io/v1 Event new:
  eventTime: "2026-01-01T00:00:00.000001Z"
  series: {count: 2, lastObservedTime: "2026-01-01T00:00:00.000001Z"}
  reportingController: a.io/c
  reportingInstance: i
  action: A
  reason: R
  regarding: {kind: Pod, namespace: ns, name: p}
  related: {kind: Node, name: node}
  note: m
  type: Normal
node.k8s.io/v1 RuntimeClass x:
  handler: h
  overhead: {podFixed: {cpu: "1"}}
  scheduling: {nodeSelector: {a: b}, tolerations: [{key: k, operator: Exists}]}
policy/v1 PodDisruptionBudget least:
  spec: {minAvailable: 1, selector: {matchLabels: {a: b}}, unhealthyPodEvictionPolicy: AlwaysAllow}
  status: {observedGeneration: 1, disruptedPods: {p: "2026-01-01T00:00:00Z"}, disruptionsAllowed: 1, currentHealthy: 2, desiredHealthy: 1,
    expectedPods: 3, conditions: [{<<: *condition, observedGeneration: 1}]}
policy/v1 PodDisruptionBudget most:
  spec: {maxUnavailable: 10%}
scheduling.k8s.io/v1 PriorityClass x: {value: 1, globalDefault: true, description: d, preemptionPolicy: Never}
