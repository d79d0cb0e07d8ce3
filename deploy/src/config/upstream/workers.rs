//! `concurrent-*-syncs`: the number of objects that each controller syncs at a time.

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use crate::config::declare::settings;

macro_rules! workers {
    ($($setting:ident: $controller:literal,)+) => {
        settings! {
            /// Part of the settings of the controllers.
            pub struct WorkerOptions;

            section "Workers" {$(
                /// The workers of
                #[doc = " `"] #[doc = $controller] #[doc = "`."]
                $setting: Option<NonZeroU16>, shown_default: "its own";
            )+},
        }

        impl WorkerOptions {
            /// The numbers that are set, by the name of their controller.
            pub fn by_controller(&self) -> BTreeMap<&'static str, usize> {
                let all = [$(($controller, self.$setting)),+].into_iter();
                all.filter_map(|(name, count)| Some((name, count?.get().into()))).collect()
            }
        }
    };
}

workers! {
    concurrent_cron_job_syncs: "cronjob-controller",
    concurrent_daemonset_syncs: "daemonset-controller",
    concurrent_deployment_syncs: "deployment-controller",
    concurrent_device_taint_eviction_syncs: "device-taint-eviction-controller",
    concurrent_endpoint_syncs: "endpoints-controller",
    concurrent_ephemeralvolume_syncs: "ephemeral-volume-controller",
    concurrent_gc_syncs: "garbage-collector-controller",
    concurrent_horizontal_pod_autoscaler_syncs: "horizontal-pod-autoscaler-controller",
    concurrent_job_syncs: "job-controller",
    concurrent_namespace_syncs: "namespace-controller",
    concurrent_rc_syncs: "replicationcontroller-controller",
    concurrent_replicaset_syncs: "replicaset-controller",
    concurrent_resource_quota_syncs: "resourcequota-controller",
    concurrent_resourceclaim_syncs: "resourceclaim-controller",
    concurrent_service_endpoint_syncs: "endpointslice-controller",
    concurrent_serviceaccount_token_syncs: "serviceaccount-token-controller",
    concurrent_statefulset_syncs: "statefulset-controller",
    concurrent_ttl_after_finished_syncs: "ttl-after-finished-controller",
    concurrent_validating_admission_policy_status_syncs: "validatingadmissionpolicy-status-controller",
    mirroring_concurrent_service_endpoint_syncs: "endpointslice-mirroring-controller",
}
