//! The files of `deploy/monitoring`, as Prometheus reads and evaluates them.

use std::fs;

use serde_json::{Value, json};

use crate::support::monitoring::queries;
use crate::support::sandbox::system;

const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/monitoring");

#[test]
fn the_configuration_and_all_queries_are_valid() {
    system(
        "promtool",
        &[
            "check",
            "config",
            "--syntax-only",
            &format!("{DIR}/prometheus.yaml"),
        ],
    );
    system(
        "promtool",
        &[
            "check",
            "rules",
            "--lint-fatal",
            &format!("{DIR}/alerts.yaml"),
        ],
    );
    let rules = queries().into_iter().enumerate();
    let rules: Value = rules
        .map(|(at, query)| json!({"record": format!("query{at}"), "expr": query.expression}))
        .collect();
    promtool(
        "check",
        &json!({"groups": [{"name": "all", "rules": rules}]}),
    );
}

#[test]
fn alerts_fire_for_their_faults_alone() {
    let healthy = [
        ("up", "", "1x30"),
        ("etcd_server_has_leader", "", "1x30"),
        (
            "leader_election_master_status",
            "name='kube-scheduler'",
            "1x30",
        ),
        (
            "leader_election_master_status",
            "name='kube-controller-manager'",
            "1x30",
        ),
        ("apiserver_request_total", "code='200'", "0+600x30"),
        ("etcd_server_quota_backend_bytes", "", "100x30"),
        ("trireme_backup_interval_seconds", "", "60x30"),
        ("etcd_server_proposals_committed_total", "", "200000x30"),
        (
            "trireme_authority_expiration_timestamp_seconds",
            "",
            "8000000x30",
        ),
    ];
    type Series<'a> = (&'a str, &'a str, &'a str);
    let cases: [(Series<'_>, &[&str]); 22] = [
        (("process_open_fds", "", "1x30"), &[]),
        (("up", "", "0x30"), &["TriremeMasterDown"]),
        (
            ("trireme_finding", "code='events',weight='note'", "1x30"),
            &[],
        ),
        (
            ("trireme_finding", "code='kms',weight='warning'", "1x30"),
            &["TriremeFinding"],
        ),
        (
            ("trireme_client_certificates_overdue_total", "", "0+1x30"),
            &["TriremeClientCertificateExpiring"],
        ),
        (
            ("trireme_store_displaced_members", "", "1x30"),
            &["TriremeMembersDisplaced"],
        ),
        (
            ("trireme_store_split", "", "1x30"),
            &["TriremeClusterSplit"],
        ),
        (
            ("trireme_store_takeover_not_ready", "", "1x30"),
            &["TriremeTakeoverNotReady"],
        ),
        (
            ("trireme_store_damaged", "", "1x30"),
            &["TriremeMemberDamaged"],
        ),
        (
            ("trireme_store_damaged_peers", "", "1x30"),
            &["TriremeMemberDamaged"],
        ),
        (
            ("trireme_store_damaged_copies", "", "2x30"),
            &["TriremeMemberRepaired"],
        ),
        (
            (
                "trireme_authority_expiration_timestamp_seconds",
                "",
                "7000000x30",
            ),
            &["TriremeAuthorityExpiring"],
        ),
        (
            ("trireme_store_impaired", "reason='disk'", "1x30"),
            &["TriremeMemberImpaired"],
        ),
        (
            ("trireme_store_impaired", "reason='clock'", "1x30"),
            &["TriremeClockWrong"],
        ),
        (
            ("etcd_server_has_leader", "", "0x30"),
            &["TriremeMemberWithoutLeader", "TriremeNoQuorum"],
        ),
        (
            (
                "leader_election_master_status",
                "name='kube-scheduler'",
                "1 stale",
            ),
            &["TriremeNoScheduler"],
        ),
        (
            ("apiserver_request_total", "code='503'", "0+60x30"),
            &["TriremeAPIErrors"],
        ),
        (
            ("etcd_mvcc_db_total_size_in_use_in_bytes", "", "81x30"),
            &["TriremeStoreNearQuota"],
        ),
        (
            ("etcd_server_proposals_applied_total", "", "5x30"),
            &["TriremeMemberLagging"],
        ),
        (
            ("trireme_restore_unconfirmed", "", "1x30"),
            &["TriremeRestoreUnconfirmed"],
        ),
        (
            ("trireme_backup_age_seconds", "", "0+60x30"),
            &["TriremeBackupOld"],
        ),
        (
            ("trireme_archive_lag_seconds", "", "31x30"),
            &["TriremeArchiveLagging"],
        ),
    ];
    let tests = cases.map(|(fault, alerts)| {
        let others = healthy.into_iter().filter(|one| (one.0, one.1) != (fault.0, fault.1));
        let series = others.chain([fault]).map(|(name, labels, values)| {
            json!({"series": format!("{name}{{job='trireme',instance='a',{labels}}}"), "values": values})
        });
        firing_test(series.collect(), alerts)
    });
    promtool(
        "test",
        &json!({"rule_files": [format!("{DIR}/alerts.yaml")], "tests": tests}),
    );
}

#[test]
fn the_alerts_of_the_chart_s_values_fire_for_their_faults_alone() {
    let values = include_str!("../../deploy/monitoring/kube-prometheus-stack.yaml");
    let values: Value = deploy::yaml::decode(values.as_bytes()).unwrap();
    let rules = tempfile::NamedTempFile::new().unwrap();
    fs::write(
        &rules,
        values["additionalPrometheusRulesMap"]["trireme"].to_string(),
    )
    .unwrap();
    // An alert, its series, and the healthy and faulty values.
    let faults = [
        (
            "KubeSchedulerDown",
            "leader_election_master_status{job='apiserver',name='kube-scheduler'}",
            ["1", "0"],
        ),
        (
            "KubeControllerManagerDown",
            "leader_election_master_status{job='apiserver',name='kube-controller-manager'}",
            ["1", "0"],
        ),
        (
            "TriremeStoreNearQuota",
            "etcd_mvcc_db_total_size_in_use_in_bytes{job='kube-etcd'}",
            ["79", "81"],
        ),
        (
            "TriremeStoreNearQuota",
            "etcd_server_quota_backend_bytes{job='kube-etcd'}",
            ["100", "99"],
        ),
        (
            "TriremeMemberUnreachable",
            "etcd_network_peer_sent_failures_total{job='kube-etcd',To='a'}",
            ["7", "0+60"],
        ),
        (
            "TriremeNodeNetworkUnavailable",
            "kube_node_status_condition{job='kube-state-metrics',condition='NetworkUnavailable',status='true'}",
            ["0", "1"],
        ),
    ];
    let alerts = faults.iter().map(|fault| Some(fault.0)).chain([None]);
    let tests = alerts.map(|alert| {
        let series = faults.iter().map(|(raised, name, values)| {
            let value = values[usize::from(alert == Some(*raised))];
            json!({"series": name, "values": format!("{value}x30")})
        });
        firing_test(series.collect(), alert.as_slice())
    });
    promtool(
        "test",
        &json!({"rule_files": [rules.path()], "tests": Value::from_iter(tests)}),
    );
}

/// A test that exactly these alerts fire after half an hour.
fn firing_test(series: Vec<Value>, alerts: &[&str]) -> Value {
    let firing = alerts
        .iter()
        .map(|alert| json!({"labels": format!("{{alertname='{alert}'}}"), "value": 1}));
    let query = "count by (alertname) (ALERTS{alertstate='firing'})";
    json!({
        "interval": "1m",
        "input_series": series,
        "promql_expr_test": [{"expr": query, "eval_time": "30m", "exp_samples": Value::from_iter(firing)}],
    })
}

#[track_caller]
fn promtool(verb: &str, document: &Value) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, document.to_string()).unwrap();
    system("promtool", &[verb, "rules", file.path().to_str().unwrap()]);
}
