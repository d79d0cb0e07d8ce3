# ClusterTrustBundles, PodCertificateRequests and their volume sources.
certificates.k8s.io/v1 ClusterTrustBundle a.io:s:x:
  spec:
    signerName: a.io/s
    trustBundle: |
      -----BEGIN CERTIFICATE-----
      MIIBCDCBu6ADAgECAhR0fdrur0uoJwiEUNAXeLTrnAn8TDAFBgMrZXAwDDEKMAgG
      A1UEAwwBeDAeFw0yNzAxMDIxODAxMTdaFw0yNzAyMDExODAxMTdaMAwxCjAIBgNV
      BAMMAXgwKjAFBgMrZXADIQD8qCtKUIaqoVgHgKg9aRyOoot2Mw51b2N2dlRkDbsk
      RaMvMC0wDAYDVR0TBAUwAwEB/zAdBgNVHQ4EFgQUf+roNI91bm0j+YXzw4/tvr07
      zaEwBQYDK2VwA0EAq1B7izlIsUMyPMX39cfkNkEnx8nX4Md1cdpmd2gYKjaYz8zE
      e22g257whprFSbOIFgj+mdDsfhwjxxS9saCUCQ==
      -----END CERTIFICATE-----
certificates.k8s.io/v1 PodCertificateRequest x:
  spec: {signerName: a.io/s, podName: p, podUID: a, serviceAccountName: s, serviceAccountUID: b, nodeName: m, nodeUID: c,
    maxExpirationSeconds: 3600, unverifiedUserAnnotations: {a.io/k: v},
    stubPKCS10Request: "MH8wMwIBADAAMCowBQYDK2VwAyEAqQqkJIIOVY2hlbScgWdG2y51qp1pxbvFTbAGCOINMkKgADAFBgMrZXADQQDQ1AZV1oTRzrvT5c8KbaxcfNtfrk6q06SqdXnZqreSaO5pHnS0TKMHO9/h5jMnQvz7xOGzxjFPVqzQ9EZ2thwC"}
  status: {conditions: [{type: Denied, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z"}]}
v1 Pod certificates:
  spec:
    containers: [{name: c, image: i}]
    volumes:
    - name: v
      projected:
        sources:
        - clusterTrustBundle: {name: "a.io:s:x", optional: true, path: a}
        - clusterTrustBundle: {signerName: a.io/s, labelSelector: {matchLabels: {a: b}}, path: b}
        - podCertificate: {signerName: a.io/s, keyType: ED25519, maxExpirationSeconds: 3600, userAnnotations: {a.io/k: v},
            credentialBundlePath: c, keyPath: d, certificateChainPath: e}
