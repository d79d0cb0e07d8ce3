//! The flags that tune autoscalers, the eviction of failed nodes and the rate of requests.

use std::time::Duration;

use client::throttle::Rate;

use super::{GoDuration, failed_checks};
use crate::config::Problem;
use crate::config::declare::settings;

settings! {
    /// Part of the settings of the controllers.
    pub struct TuningOptions;

    section "Controllers" {
        /// The interval at which each HorizontalPodAutoscaler is evaluated, from `1s`.
        pub horizontal_pod_autoscaler_sync_period: GoDuration = "15s";
        /// The fraction by which a metric may miss its target, unless the autoscaler has a `tolerance`.
        pub horizontal_pod_autoscaler_tolerance: f64 = 0.1, value_name: "SHARE";
        /// The default window over which an autoscaler keeps its highest recommendation.
        pub horizontal_pod_autoscaler_downscale_stabilization: GoDuration = "5m";
        /// The time after a pod's start in which its CPU samples from before it was ready are skipped.
        pub horizontal_pod_autoscaler_cpu_initialization_period: GoDuration = "5m";
        /// A pod that has been unready since this soon after its start counts as never ready.
        pub horizontal_pod_autoscaler_initial_readiness_delay: GoDuration = "30s";
        /// The failed nodes per second and zone that are tainted for eviction; 0 taints none.
        pub node_eviction_rate: f64 = 0.1;
        /// That rate in an unhealthy zone.
        pub secondary_node_eviction_rate: f64 = 0.01;
        /// A zone is unhealthy from this fraction of unready nodes, if they are at least three.
        pub unhealthy_zone_threshold: f64 = 0.55, value_name: "SHARE";
        /// An unhealthy zone of at most this many nodes has no evictions.
        pub large_cluster_size_threshold: usize = 50;
        /// An unused, generated token Secret is invalidated after this time, and deleted after the same again.
        pub legacy_service_account_token_clean_up_period: GoDuration = "8760h";
        /// The requests per second of each controller; no limit if 0 or negative. That of namespaces gets 20 times as
        /// many, and the garbage collector twice. Elections, informers and events are exempt.
        kube_api_qps: f64 = 0;
        /// The requests that each may send at once under that limit.
        kube_api_burst: u32 = 30;
    },
}

impl TuningOptions {
    /// The limit on each controller's requests, if there is one.
    pub fn request_rate(&self) -> Option<Rate> {
        Some(Rate {
            interval: Duration::try_from_secs_f64(self.kube_api_qps.recip()).ok()?,
            burst: self.kube_api_burst,
        })
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        let number = |key, value: f64| {
            (
                key,
                value.is_finite() && value >= 0.0,
                "use a number from 0",
            )
        };
        let period =
            |key, value: GoDuration| (key, value.0 >= Duration::from_secs(1), "use 1s or more");
        failed_checks([
            (
                "kube-api-qps",
                self.kube_api_qps <= 0.0 || self.kube_api_qps >= 1.0,
                "use 1 or more, or 0 for no limit",
            ),
            period(
                "horizontal-pod-autoscaler-sync-period",
                self.horizontal_pod_autoscaler_sync_period,
            ),
            number(
                "horizontal-pod-autoscaler-tolerance",
                self.horizontal_pod_autoscaler_tolerance,
            ),
            number("node-eviction-rate", self.node_eviction_rate),
            number(
                "secondary-node-eviction-rate",
                self.secondary_node_eviction_rate,
            ),
            number("unhealthy-zone-threshold", self.unhealthy_zone_threshold),
            period(
                "legacy-service-account-token-clean-up-period",
                self.legacy_service_account_token_clean_up_period,
            ),
        ])
    }
}
