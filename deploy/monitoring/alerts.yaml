# Alerts for the masters that prometheus.yaml scrapes.
groups:
- name: trireme-masters
  rules:
  - alert: TriremeMasterDown
    expr: up{job=~"trireme.*"} == 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: "Master {{ $labels.instance }} cannot be scraped."
      description: "Run `trireme status`, and start or replace the master."
  - alert: TriremeNotScraped
    expr: absent(up{job=~"trireme.*"})
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "No master is being scraped."
      description: "Add the job of prometheus.yaml."
  - alert: TriremeMasterRestarting
    expr: changes(process_start_time_seconds{job=~"trireme.*"}[30m]) > 3
    labels: {severity: warning}
    annotations:
      summary: "Master {{ $labels.instance }} restarted {{ $value }} times in 30 minutes."
      description: "Its log says why."
  - alert: TriremeTaskCrashLooping
    expr: trireme_task_failing{job=~"trireme.*"} == 1
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: "A task on {{ $labels.instance }} keeps panicking."
      description: "Report it, with the archive of `trireme support-bundle`."
  - alert: TriremeFinding
    # The first two codes have alerts of their own. The others are normal for a while, during maintenance.
    expr: |-
      max by (job, code) (trireme_finding{job=~"trireme.*", weight!="note",
        code!~"store-quota|authority-expiry|fence|node-readiness|releases|shared-settings|unfinished-restore"}) == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "A master reports the finding {{ $labels.code }}."
      description: "`trireme status` gives the subject, the cause and the remedy."
  - alert: TriremeMaintenanceUnfinished
    expr: max by (job, code) (trireme_finding{job=~"trireme.*", code=~"fence|node-readiness|releases|shared-settings|unfinished-restore"}) == 1
    for: 2h
    labels: {severity: warning}
    annotations:
      summary: "The masters have reported the finding {{ $labels.code }} for two hours."
      description: "`trireme status` gives the subject, the cause and the remedy."
  - alert: TriremeFileDescriptorsLow
    expr: process_open_fds{job=~"trireme.*"} / process_max_fds{job=~"trireme.*"} > 0.8
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "Master {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors."
      description: "Raise LimitNOFILE, or find the client that opens the connections."
- name: trireme-store
  rules:
  - alert: TriremeNoQuorum
    expr: count by (job) (up{job=~"trireme.*"}) unless on (job) etcd_server_has_leader{job=~"trireme.*"} == 1
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "No reachable master of {{ $labels.job }} has a leader, so writes fail."
      description: "Start the masters that are down. If one of two sites is lost, see `trireme region takeover --help`. Otherwise, if they are lost for good, see `trireme recover --help`."
  - alert: TriremeMemberWithoutLeader
    expr: etcd_server_has_leader{job=~"trireme.*"} == 0
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: "The store member on {{ $labels.instance }} has no leader."
      description: "Check its connection to the peer ports of the other masters."
  - alert: TriremeFrequentElections
    expr: increase(etcd_server_leader_changes_seen_total{job=~"trireme.*"}[15m]) > 4
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} saw {{ $value | humanize }} leader changes in 15 minutes."
      description: "Check disk latency, peer round trips and CPU; raise election-timeout on slow links."
  - alert: TriremeSlowDisk
    expr: |-
      histogram_quantile(0.99, sum by (job, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~"trireme.*"}[5m]))) > 0.1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "The 99th percentile of WAL syncs on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
      description: "Give the data directory a faster disk, or one of its own."
  - alert: TriremeMemberImpaired
    expr: trireme_store_impaired{job=~"trireme.*",reason!="clock"} == 1
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: "The store member on {{ $labels.instance }} is impaired ({{ $labels.reason }}), and avoids leading."
      description: "`trireme status` says why. Check its disk, or the MTU, bandwidth and firewall of its links."
  - alert: TriremeMemberDamaged
    # A damaged master may be unable to check the scraper's token, so its peers report it too.
    expr: max by (job) (trireme_store_damaged{job=~"trireme.*"} > 0 or trireme_store_damaged_peers{job=~"trireme.*"} > 0)
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "A store member has damaged data, and has not repaired itself yet."
      description: "`trireme status` names it. Keep the other members running: it needs a sound peer. See docs/operate/operations.md#damaged-files."
  - alert: TriremeMemberRepaired
    expr: trireme_store_damaged_copies{job=~"trireme.*"} > 0 unless trireme_store_damaged{job=~"trireme.*"} == 1
    labels: {severity: warning}
    annotations:
      summary: "The store member on {{ $labels.instance }} found damaged files, and repaired itself."
      description: "Check its disk, then empty damaged/ in its data directory. See docs/operate/operations.md#damaged-files."
  - alert: TriremeMembersDisplaced
    expr: max by (job) (trireme_store_displaced_members{job=~"trireme.*"}) > 0 unless on (job) trireme_store_split{job=~"trireme.*"} == 1
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: "One site of {{ $labels.job }} has taken over, and there is no margin until the other is back."
      description: "Repair the other site; its masters rejoin by themselves. See docs/setup/two-sites.md."
  - alert: TriremeClusterSplit
    expr: max by (job) (trireme_store_split{job=~"trireme.*"}) == 1
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.job }} has two histories, so writes fail."
      description: "Both sites took over, or a restored cluster has met its original. Choose one; `trireme status` says how."
  - alert: TriremeTakeoverNotReady
    expr: trireme_store_takeover_not_ready{job=~"trireme.*"} == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} cannot take over automatically."
      description: "`trireme status` says why. Check the arbiter's bucket, and finalize an upgrade."
  - alert: TriremeClockWrong
    expr: trireme_store_impaired{job=~"trireme.*",reason="clock"} == 1
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: "The clock of {{ $labels.instance }} differs from those of the other masters."
      description: "Repair its time synchronization. Until then, other masters may reject the tokens that it issues."
  - alert: TriremeMemberLagging
    expr: |-
      max by (job) (etcd_server_proposals_committed_total{job=~"trireme.*"})
      - on (job) group_right () etcd_server_proposals_applied_total{job=~"trireme.*"} > 100000
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "The store member on {{ $labels.instance }} is {{ $value }} log entries behind."
      description: "Check its disk, CPU and network."
  - alert: TriremeStoreNearQuota
    expr: etcd_mvcc_db_total_size_in_use_in_bytes{job=~"trireme.*"} / etcd_server_quota_backend_bytes{job=~"trireme.*"} > 0.8
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "The store on {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota."
      description: "Delete objects, or raise quota-backend-bytes on all masters."
  - alert: TriremeStoreAlarm
    expr: etcd_debugging_server_alarms{job=~"trireme.*"} > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.instance }} reports an alarm: the store is full or a member is corrupt."
      description: "`trireme status` names the alarm and the member."
- name: trireme-api
  rules:
  - alert: TriremeAPIErrors
    expr: |-
      sum by (job, instance) (rate(apiserver_request_total{job=~"trireme.*", code=~"5.."}[5m]))
      / sum by (job, instance) (rate(apiserver_request_total{job=~"trireme.*"}[5m])) > 0.05
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.instance }} fail."
      description: "Check the store, admission webhooks and aggregated APIs with `trireme status`."
  - alert: TriremeAPISlow
    expr: |-
      histogram_quantile(0.99, sum by (job, instance, le) (rate(apiserver_request_sli_duration_seconds_bucket{job=~"trireme.*", verb=~"GET|POST|PUT|PATCH|APPLY|DELETE", scope="resource"}[5m]))) > 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "The 99th percentile of single-object requests to {{ $labels.instance }} is {{ $value | humanizeDuration }}."
      description: "Check disk latency and CPU on the dashboard."
  - alert: TriremeAPIThrottling
    expr: sum by (job, instance) (rate(apiserver_request_total{job=~"trireme.*", code="429"}[5m])) > 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} rejects {{ $value | humanize }} requests a second with 429."
      description: "`trireme status` names its busiest clients and its largest resources, and shows its memory."
  - alert: TriremeWebhookFailing
    expr: |-
      sum by (job, name) (rate(apiserver_admission_webhook_rejection_count{job=~"trireme.*", error_type="calling_webhook_error"}[5m])) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "Writes fail because the admission webhook {{ $labels.name }} cannot be called."
      description: "`trireme status` says what is wrong with it."
  - alert: TriremeClientCertificateExpiring
    # A node's certificate is verified, and so counted, only every ten minutes.
    expr: sum by (job) (increase(trireme_client_certificates_overdue_total{job=~"trireme.*"}[30m])) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "A client of {{ $labels.job }} uses a long-lived certificate that expires within 7 days."
      description: "Run `trireme certs list` on the machines, and check the kubeconfigs of users."
  - alert: TriremeAuthorityExpiring
    expr: min by (job, authority) (trireme_authority_expiration_timestamp_seconds{job=~"trireme.*"}) - time() < 90 * 86400
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "The {{ $labels.authority }} CA of {{ $labels.job }} expires within 90 days, or cannot be read."
      description: "CAs are not renewed automatically. Run `trireme certs rotate`, then `trireme certs retire`."
- name: trireme-control-plane
  rules:
  - alert: TriremeNoControllerManager
    expr: |-
      count by (job) (up{job=~"trireme.*"})
      unless on (job) leader_election_master_status{job=~"trireme.*", name="kube-controller-manager"} == 1
    for: 3m
    labels: {severity: critical}
    annotations:
      summary: "No master of {{ $labels.job }} holds the Lease kube-controller-manager, so no controller runs."
      description: "Run `trireme status`."
  - alert: TriremeNoScheduler
    expr: |-
      count by (job) (up{job=~"trireme.*"})
      unless on (job) leader_election_master_status{job=~"trireme.*", name="kube-scheduler"} == 1
    for: 3m
    labels: {severity: critical}
    annotations:
      summary: "No master of {{ $labels.job }} holds the Lease kube-scheduler, so no pod is scheduled."
      description: "Run `trireme status`."
  - alert: TriremeControllerBacklog
    expr: max by (job, name) (workqueue_depth{job=~"trireme.*"}) > 1000
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "The work queue {{ $labels.name }} holds {{ $value }} keys."
      description: "Look for errors of that controller in the log of the leader."
  - alert: TriremePodsUnschedulable
    expr: max by (job) (scheduler_pending_pods{job=~"trireme.*", queue="unschedulable"}) > 0
    for: 15m
    labels: {severity: info}
    annotations:
      summary: "{{ $value }} pods of {{ $labels.job }} fit on no node."
      description: "`trireme explain pod NAME` says why."
- name: trireme-backups
  rules:
  - alert: TriremeMachineProviderFailing
    expr: trireme_machine_provider_healthy{job=~"trireme.*"} == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "The machine provider {{ $labels.provider }} fails on {{ $labels.instance }}."
      description: "Fencing and node pools depend on it. `trireme status` shows the error."
  - alert: TriremeRestoreUnconfirmed
    expr: trireme_restore_unconfirmed{job=~"trireme.*"} > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "The cluster of {{ $labels.instance }} was restored, and Jobs, fencing and the deletion of volumes and machines wait."
      description: "`trireme status` lists what waits, and `trireme backup confirm` releases it."
  - alert: TriremeMemberMissingAfterRestore
    expr: trireme_restore_missing_members{job=~"trireme.*"} > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $value }} members have not followed the restore of {{ $labels.instance }}."
      description: "`trireme status` names them. Start them, or run `trireme backup confirm --forget-missing`."
  - alert: TriremeBackupOld
    expr: trireme_backup_age_seconds{job=~"trireme.*"} > 2 * trireme_backup_interval_seconds{job=~"trireme.*"}
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: "The last verified backup of {{ $labels.instance }} is {{ $value | humanizeDuration }} old."
      description: "`trireme status` shows the error of the backup target."
  - alert: TriremeBackupFailing
    expr: increase(trireme_backup_failures_total{job=~"trireme.*"}[1h]) > 2
    labels: {severity: warning}
    annotations:
      summary: "Backups fail on {{ $labels.instance }}."
      description: "`trireme status` shows the error of the backup target."
  - alert: TriremeArchiveLagging
    expr: trireme_archive_lag_seconds{job=~"trireme.*"} > 30
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: "A restore from the archive of {{ $labels.instance }} would lose {{ $value | humanizeDuration }} of writes."
      description: "Check that the backup target is reachable and has space."
  - alert: TriremeArchiveGap
    expr: increase(trireme_archive_gaps_total{job=~"trireme.*"}[1h]) > 0
    labels: {severity: warning}
    annotations:
      summary: "The archive of {{ $labels.instance }} has a gap, or could not be continued."
      description: "`trireme backup list` shows the times that can be restored."
