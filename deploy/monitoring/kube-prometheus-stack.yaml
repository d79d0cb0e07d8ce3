# Values for the Helm chart kube-prometheus-stack. See docs/operate/monitoring.md.

# A master is one process with one page of metrics, which the job `apiserver` scrapes.
kubeScheduler: &in-the-master
  jobNameOverride: apiserver
  service: {enabled: false}
  serviceMonitor: {enabled: false}
kubeControllerManager: *in-the-master

# These have no pods to select. Their jobs are under additionalServiceMonitors.
kubeEtcd: &without-pods
  service: {enabled: false}
  serviceMonitor: {enabled: false}
kubeProxy: *without-pods

# The node agent serves cluster DNS. Enable this if you run CoreDNS instead.
coreDns: {enabled: false}

defaultRules:
  rules:
    # They would repeat the alerts for the API server and the kubelet, which are the same processes.
    kubeSchedulerAlerting: false
    kubeControllerManager: false
    kubeProxy: false
  disabled:
    # The store needs no defragmentation, and its quota limits live data rather than files.
    etcdDatabaseHighFragmentationRatio: true
    etcdDatabaseQuotaLowSpace: true
    etcdExcessiveDatabaseGrowth: true

additionalPrometheusRulesMap:
  trireme:
    groups:
      - name: trireme
        rules:
          - alert: KubeSchedulerDown
            expr: absent(leader_election_master_status{job="apiserver", name="kube-scheduler"} == 1)
            for: 5m
            labels: {severity: critical}
            annotations:
              summary: No master runs the scheduler.
              description: New pods stay Pending. Run `trireme status` on a master.
          - alert: KubeControllerManagerDown
            expr: absent(leader_election_master_status{job="apiserver", name="kube-controller-manager"} == 1)
            for: 5m
            labels: {severity: critical}
            annotations:
              summary: No master runs the controllers.
              description: Workloads are not reconciled. Run `trireme status` on a master.
          # A stopped master leaves the Service and is no longer a target, so etcdMembersDown misses it.
          - alert: TriremeMemberUnreachable
            expr: sum by (To) (rate(etcd_network_peer_sent_failures_total{job="kube-etcd"}[2m])) > 0.01
            for: 10m
            labels: {severity: warning}
            annotations:
              summary: A master or witness is down or cut off.
              description: Another failure may cost the quorum. Run `trireme status` on a master.
          - alert: TriremeStoreNearQuota
            expr: etcd_mvcc_db_total_size_in_use_in_bytes{job="kube-etcd"} / etcd_server_quota_backend_bytes{job="kube-etcd"} > 0.8
            for: 10m
            labels: {severity: warning}
            annotations:
              summary: The store uses over 80% of its quota.
              description: At the quota it rejects writes. Delete objects, or raise quota-backend-bytes.
          # The proxy, the pod network and DNS have no pods whose failure the chart would report, and the node stays Ready.
          - alert: TriremeNodeNetworkUnavailable
            expr: kube_node_status_condition{job="kube-state-metrics", condition="NetworkUnavailable", status="true"} == 1
            for: 5m
            labels: {severity: warning}
            annotations:
              summary: The Service proxy, the pod network or DNS fails on a node.
              description: The node gets no new pods. `kubectl describe node` shows the cause.

prometheus:
  additionalServiceMonitors:
    - name: trireme-store
      namespaceSelector: {matchNames: [default]}
      selector:
        matchLabels: {component: apiserver, provider: kubernetes}
      endpoints:
        - port: https
          scheme: https
          bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
          tlsConfig:
            caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
            serverName: kubernetes
          relabelings:
            - {action: replace, targetLabel: job, replacement: kube-etcd}
          metricRelabelings:
            - {action: keep, sourceLabels: [__name__], regex: (etcd|grpc|process)_.*}
    - name: trireme-proxy
      namespaceSelector: {matchNames: [kube-system]}
      selector:
        matchLabels: {app.kubernetes.io/name: kubelet, k8s-app: kubelet}
      endpoints:
        - port: https-metrics
          scheme: https
          bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
          # As in the chart's job for the same port.
          tlsConfig: {insecureSkipVerify: true}
          relabelings:
            - {action: replace, targetLabel: job, replacement: kube-proxy}
          metricRelabelings:
            - {action: keep, sourceLabels: [__name__], regex: (kubeproxy|rest_client|process|go)_.*}
