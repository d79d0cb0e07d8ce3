//! `/configz`: the settings that have a counterpart in `KubeletConfiguration`.

use std::time::Duration;

use node_base::config::Config;
use serde_json::{Value, json};

use super::auth::{AUTHENTICATED_TTL, AUTHORIZED_TTL, REJECTED_TTL};
use super::slots::IDLE_TIMEOUT;
use crate::devices::cpus::RECONCILE_PERIOD;

pub(super) fn render(config: &Config) -> Value {
    let mut settings = json!({
        "kind": "KubeletConfiguration",
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "address": config.address,
        "port": config.port,
        "serverTLSBootstrap": true,
        "authentication": {
            "anonymous": { "enabled": false },
            "webhook": { "enabled": true, "cacheTTL": duration(AUTHENTICATED_TTL) },
        },
        "authorization": {
            "mode": "Webhook",
            "webhook": {
                "cacheAuthorizedTTL": duration(AUTHORIZED_TTL),
                "cacheUnauthorizedTTL": duration(REJECTED_TTL),
            },
        },
        "streamingConnectionIdleTimeout": duration(IDLE_TIMEOUT),
        "nodeStatusReportFrequency": duration(config.report_interval),
        "nodeLeaseDurationSeconds": config.lease_duration.as_secs(),
        "registerWithTaints": config.taints,
        "containerRuntimeEndpoint": format!("unix://{}", config.runtime_socket.display()),
        "staticPodPath": config.static_pod_dir.as_ref().map(|dir| dir.to_string_lossy()),
        "podLogsDir": config.log_dir.join("pods").to_string_lossy(),
        "cgroupRoot": config.cgroup_root,
        "maxPods": config.max_pods,
        "systemReserved": config.system_reserved,
        "evictionHard": config.eviction_hard,
        "imageGCHighThresholdPercent": config.image_gc_high_percent,
        "imageGCLowThresholdPercent": config.image_gc_low_percent,
        "crashLoopBackOff": { "maxContainerRestartPeriod": duration(config.max_restart_backoff) },
        "allowedUnsafeSysctls": config.allowed_unsafe_sysctls,
        "containerLogMaxSize": config.log_max_bytes.to_string(),
        "containerLogMaxFiles": config.log_max_files,
        "clusterDomain": config.cluster_domain,
        "clusterDNS": config.cluster_dns,
        "resolvConf": config.resolv_conf.to_string_lossy(),
    });
    settings["podPidsLimit"] = config.pod_max_pids.unwrap_or(-1).into();
    settings["seccompDefault"] = config.seccomp_default.into();
    settings["healthzBindAddress"] = json!(config.healthz.ip());
    settings["healthzPort"] = config.healthz.port().into();
    settings["protectKernelDefaults"] = config.protect_kernel_defaults.into();
    settings["podsPerCore"] = config.pods_per_core.into();
    settings["kubeReserved"] = json!(config.kube_reserved);
    settings["cpuCFSQuota"] = config.cpu_cfs_quota.into();
    settings["singleProcessOOMKill"] = config.single_process_oom_kill.into();
    settings["providerID"] = json!(config.provider_id);
    settings["runtimeRequestTimeout"] = duration(config.runtime_timeout).into();
    settings["serializeImagePulls"] = (config.max_parallel_pulls == 1).into();
    settings["maxParallelImagePulls"] = config.max_parallel_pulls.into();
    settings["nodeStatusMaxImages"] = config.status_max_images.map_or(json!(-1), Value::from);
    settings["tlsMinVersion"] = json!(config.requires_tls13.then_some("VersionTLS13"));
    settings["tlsCipherSuites"] = json!(config.cipher_suites);
    settings["failSwapOn"] = false.into();
    settings["imageMinimumGCAge"] = duration(config.image_min_age).into();
    settings["imageMaximumGCAge"] = duration(config.image_max_age.unwrap_or_default()).into();
    let periods = config.shutdown_grace_periods.iter().map(|(priority, period)| {
json!({ "priority": priority, "shutdownGracePeriodSeconds": period.as_secs() })
});
    settings["shutdownGracePeriodByPodPriority"] = periods.collect();
    let periods = config.eviction_soft_grace_periods.iter();
    settings["evictionSoft"] = json!(config.eviction_soft);
    settings["evictionSoftGracePeriod"] = periods
        .map(|(signal, period)| (signal, duration(*period)))
        .collect();
    settings["evictionMaxPodGracePeriod"] = config.eviction_max_pod_grace_seconds.into();
    settings["evictionMinimumReclaim"] = json!(config.eviction_minimum_reclaim);
    settings["evictionPressureTransitionPeriod"] =
        duration(config.eviction_transition_period).into();
    settings["cpuManagerPolicy"] = config.static_cpus.map_or("none", |_| "static").into();
    settings["cpuManagerReconcilePeriod"] = duration(RECONCILE_PERIOD).into();
    for (name, is_on) in config.static_cpus.unwrap_or_default().by_name() {
        if *is_on {
            settings["cpuManagerPolicyOptions"][name] = "true".into();
        }
    }
    if !config.reserved_cpus.is_empty() {
        settings["reservedSystemCPUs"] = config.reserved_cpus.to_string().into();
    }
    if let Some(settings) = settings.as_object_mut() {
        settings.retain(|_, value| !value.is_null());
    }
    json!({ "kubeletconfig": settings })
}

fn duration(duration: Duration) -> String {
    api::values::duration::format(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
}
