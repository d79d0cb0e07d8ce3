//! Finding out what is wrong: `trireme status`, `trireme explain`, the alerts and the dashboard, and `trireme support-bundle`.

mod connection;
mod explain;
mod monitoring;
mod status;
mod support_bundle;

use crate::support::stories::tell;
use crate::support::{Dev, port_base};

#[test]
fn needs_etcdctl_a_cluster_with_faults_can_be_diagnosed() {
    let (dir, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let base = port_base().to_string();
    let backups = format!(
        "backup-target={}",
        elsewhere.path().join("backups").display()
    );
    let secret = elsewhere.path().join("backup.secret");
    std::fs::write(&secret, "5e".repeat(32)).unwrap();
    let secret = format!("backup-secret-file={}", secret.display());
    let options = [
        "--masters",
        "3",
        "--port-base",
        &base,
        "--machine-provider",
        "--hollow",
        "2",
        "--set",
        &backups,
        "--set",
        &secret,
    ];
    let dev = Dev::run(dir.path(), &options);
    tell(
        &dev.kubectl(),
        &[
            (
                "namespaces",
                explain::a_namespace_waits_for_a_custom_resource,
            ),
            ("deployments", explain::a_deployment_is_stuck),
            ("timelines", explain::a_rollout_has_a_timeline),
            ("statefulsets", explain::a_stateful_set_keeps_a_broken_pod),
            ("daemonsets", explain::a_daemon_set_lacks_a_quota),
            ("dependents", explain::objects_wait_for_others),
            ("jobs", explain::a_job_waits_for_a_claim_without_a_class),
            (
                "selectors",
                explain::a_service_a_budget_and_an_autoscaler_lack_their_pods,
            ),
            ("connections", connection::the_deciding_rule_is_named),
            ("mistakes", explain::mistakes_are_named),
            ("terminal", explain::a_status_cannot_control_the_terminal),
            ("secrets", support_bundle::plant_in_objects),
        ],
    );
    monitoring::every_metric_and_label_is_served(&dev.kubectl());
    explain::a_namespace_waits_for_an_aggregated_api(&dev.kubectl());
    support_bundle::has_no_secrets_and_needs_no_cluster(dev, elsewhere.path());
}
