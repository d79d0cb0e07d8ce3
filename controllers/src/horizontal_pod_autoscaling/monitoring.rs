//! The `horizontal_pod_autoscaler_controller_*` metrics, which describe the controller itself.

use std::cmp::Ordering;
use std::time::Duration;

use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use seams::metrics::{Counter, Family, Histogram};

use crate::metrics::{Page, doubling};

const BOUNDS: &[f64] = &doubling::<15>(0.001);
const SYNC_LABELS: &[&str] = &["action", "error"];
const COMPUTATION_LABELS: &[&str] = &["action", "error", "metric_type"];

pub(super) struct Monitoring {
    syncs: Family<Counter>,
    sync_seconds: Family<Histogram>,
    computations: Family<Counter>,
    computation_seconds: Family<Histogram>,
}

impl Default for Monitoring {
    fn default() -> Self {
        Self {
            syncs: Family::new(
                "horizontal_pod_autoscaler_controller_reconciliations_total",
                "Syncs of autoscalers.",
                SYNC_LABELS,
                (),
            ),
            sync_seconds: Family::new(
                "horizontal_pod_autoscaler_controller_reconciliation_duration_seconds",
                "How long syncs of autoscalers took.",
                SYNC_LABELS,
                BOUNDS,
            ),
            computations: Family::new(
                "horizontal_pod_autoscaler_controller_metric_computation_total",
                "Evaluations of one metric of an autoscaler.",
                COMPUTATION_LABELS,
                (),
            ),
            computation_seconds: Family::new(
                "horizontal_pod_autoscaler_controller_metric_computation_duration_seconds",
                "How long it took to fetch one metric of an autoscaler.",
                COMPUTATION_LABELS,
                BOUNDS,
            ),
        }
    }
}

impl Page for Monitoring {
    fn write(&self, out: &mut String) {
        self.syncs.write(out);
        self.sync_seconds.write(out);
        self.computations.write(out);
        self.computation_seconds.write(out);
    }
}

impl Monitoring {
    /// `change` compares the target's replicas after the sync with those before it.
    pub(super) fn synced(&self, change: Ordering, is_ok: bool, took: Duration) {
        let labels = [action(change), error(is_ok)];
        self.syncs.of(&labels).inc();
        self.sync_seconds.of(&labels).observe(took.as_secs_f64());
    }

    /// Both lists are in the order of the autoscaler's metrics.
    pub(super) fn computed(
        &self,
        autoscaler: &HorizontalPodAutoscaler,
        proposals: &[Option<i32>],
        durations: &[Duration],
    ) {
        // Upstream compares with the last status, not with the scale.
        let status = autoscaler.status.as_ref();
        let current = status
            .and_then(|status| status.current_replicas)
            .unwrap_or(0);
        let specs = autoscaler.spec.metrics.iter().flatten();
        for ((spec, proposal), took) in specs.zip(proposals).zip(durations) {
            let change = proposal.unwrap_or(current).cmp(&current);
            // The API accepts only five types.
            let labels = [
                action(change),
                error(proposal.is_some()),
                spec.type_.as_str(),
            ];
            self.computations.of(&labels).inc();
            self.computation_seconds
                .of(&labels)
                .observe(took.as_secs_f64());
        }
    }
}

fn action(change: Ordering) -> &'static str {
    match change {
        Ordering::Greater => "scale_up",
        Ordering::Less => "scale_down",
        Ordering::Equal => "none",
    }
}

fn error(is_ok: bool) -> &'static str {
    if is_ok { "none" } else { "internal" }
}

#[cfg(test)]
mod tests {
    use client::Key;
    use serde_json::json;

    use super::super::Autoscaling;
    use super::*;
    use crate::Controller;
    use crate::testing::ManualCluster;

    #[tokio::test]
    async fn a_rescale_and_an_unavailable_metric_are_counted() {
        let world = ManualCluster::start::<Autoscaling>("horizontal-pod-autoscaler").await;
        let deployment = json!({"metadata": {"name": "d"}, "spec": {"replicas": 5, "selector": {"matchLabels": {"a": "b"}},
            "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}}});
        let path = "/apis/apps/v1/namespaces/default/deployments";
        world.create(path, deployment).await;
        let autoscaler = json!({"metadata": {"name": "h"}, "spec": {"maxReplicas": 3,
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"},
            "metrics": [{"type": "External", "external": {"metric": {"name": "m"}, "target": {"type": "Value", "value": "1"}}}]}});
        let path = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
        world.create(path, autoscaler).await;
        // The first sync enforces the maximum, and the second asks for the metric.
        let controller: Autoscaling = world.controller().await;
        for _ in 0..2 {
            controller.sync(&Key::new("default", "h")).await.unwrap();
        }
        for series in [
            r#"reconciliations_total{action="scale_down",error="none"}"#,
            r#"reconciliation_duration_seconds_bucket{action="none",error="internal",le="16.384"}"#,
            r#"metric_computation_total{action="none",error="internal",metric_type="External"}"#,
            r#"metric_computation_duration_seconds_count{action="none",error="internal",metric_type="External"}"#,
        ] {
            let series = format!("horizontal_pod_autoscaler_controller_{series}");
            assert_eq!(controller.monitoring.value(&series), Some(1.0), "{series}");
        }
    }
}
