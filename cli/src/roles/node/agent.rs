//! Translates the settings of a real node into the agent's configuration.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use api::values::Quantity;
use client::remote::{self, Source};
use deploy::config::{ConfigError, Label, NodeConfig, parse_bool, values};
use node_base::config::{
    CRITICAL_PRIORITY, Config, Conntrack, CpuSet, CredentialProviderPaths, NodePortAddresses,
    PodNetwork, RESERVABLE, StaticCpuOptions,
};
use seams::Disk;

use super::{read, taint};

const EVICTION_SIGNALS: [&str; 6] = [
    "memory.available",
    "nodefs.available",
    "nodefs.inodesFree",
    "imagefs.available",
    "imagefs.inodesFree",
    "pid.available",
];

/// The agent's configuration, without `client_ca`; `None` unless the settings select a real node.
pub(crate) fn config(settings: &NodeConfig) -> Result<Option<Config>, ConfigError> {
    let agent = settings.agent.clone();
    let (Some(runtime_socket), Some(name)) = (agent.runtime_socket(), &settings.hostname_override)
    else {
        return Ok(None);
    };
    let taints = settings.register_with_taints.iter().map(|text| {
        serde_json::from_value(taint(text)?).map_err(|error| format!("`{text}`: {error}"))
    });
    let labels = settings.node_labels.iter().cloned();
    let reserved = agent.system_reserved.iter().map(reservation);
    let kube_reserved = agent.kube_reserved.iter().map(reservation);
    let thresholds = agent.eviction_hard.iter().map(|text| threshold(text));
    let soft = agent.eviction_soft.iter().map(|text| threshold(text));
    let eviction_soft = read("eviction-soft", soft.collect())?;
    let grace_periods = soft_grace_periods(&agent.eviction_soft_grace_period, &eviction_soft);
    let reclaims = agent.eviction_minimum_reclaim.iter().map(minimum_reclaim);
    let reserved_cpus = agent.reserved_cpus.join(",").parse::<CpuSet>();
    let cpu_options = read(
        "cpu-manager-policy-options",
        cpu_options(&agent.cpu_manager_policy_options),
    )?;
    let node_ports = node_port_addresses(&agent.nodeport_addresses);
    let suites = agent.tls_cipher_suites.iter().map(ToString::to_string);
    let defaults = Config::new(name);
    Ok(Some(Config {
        name: name.clone(),
        node_ips: agent.node_ip,
        external_cloud: agent.cloud_provider == "external",
        provider_id: Some(agent.provider_id).filter(|id| !id.is_empty()),
        labels: labels.map(|label| (label.key, label.value)).collect(),
        taints: read("register-with-taints", taints.collect())?,
        report_interval: settings.node_status_report_frequency.0,
        lease_duration: settings.node_lease_duration.0,
        runtime_socket,
        runtime_timeout: match agent.runtime_request_timeout.0 {
            timeout if timeout.is_zero() => defaults.runtime_timeout,
            timeout => timeout,
        },
        root_dir: agent.root_dir,
        run_dir: agent.run_dir,
        log_dir: agent.log_dir,
        static_pod_dir: agent.pod_manifest_path,
        cgroup_root: agent.cgroup_root,
        max_pods: agent.max_pods,
        pods_per_core: agent.pods_per_core,
        pod_max_pids: read("pod-max-pids", pod_max_pids(settings))?,
        system_reserved: read("system-reserved", reserved.collect())?,
        kube_reserved: read("kube-reserved", kube_reserved.collect())?,
        cpu_cfs_quota: agent.cpu_cfs_quota,
        single_process_oom_kill: agent.single_process_oom_kill,
        reserved_cpus: read(
            "reserved-cpus",
            reserved_cpus.map_err(|error| error.to_string()),
        )?,
        static_cpus: (agent.cpu_manager_policy == "static").then_some(cpu_options),
        master_data_dir: agent.master_data_dir,
        eviction_hard: read("eviction-hard", thresholds.collect())?,
        eviction_soft,
        eviction_soft_grace_periods: read("eviction-soft-grace-period", grace_periods)?,
        eviction_max_pod_grace_seconds: agent.eviction_max_pod_grace_period,
        eviction_minimum_reclaim: read("eviction-minimum-reclaim", reclaims.collect())?,
        eviction_transition_period: agent.eviction_pressure_transition_period.0,
        max_parallel_pulls: match agent.max_parallel_image_pulls {
            Some(most) => most.into(),
            None if agent.serialize_image_pulls => 1,
            None => defaults.max_parallel_pulls,
        },
        status_max_images: usize::try_from(agent.node_status_max_images).ok(),
        image_gc_high_percent: agent.image_gc_high_threshold,
        image_gc_low_percent: agent.image_gc_low_threshold,
        image_min_age: agent.minimum_image_ttl_duration.0,
        image_max_age: Some(agent.image_maximum_gc_age.0).filter(|age| !age.is_zero()),
        credential_providers: read(
            "image-credential-provider-bin-dir",
            provider_paths(settings),
        )?,
        max_restart_backoff: agent.max_container_restart_period.0,
        shutdown_grace_periods: read(
            "shutdown-grace-period-by-pod-priority",
            shutdown_periods(settings),
        )?,
        allowed_unsafe_sysctls: agent.allowed_unsafe_sysctls,
        seccomp_default: agent.seccomp_default,
        log_max_bytes: agent.container_log_max_size.0,
        log_max_files: agent.container_log_max_files,
        address: agent.address,
        port: agent.port,
        requires_tls13: settings.agent.requires_tls13(),
        cipher_suites: suites.collect(),
        healthz: (agent.healthz_bind_address, agent.healthz_port).into(),
        protect_kernel_defaults: agent.protect_kernel_defaults,
        pod_network: match agent.pod_network {
            values::PodNetwork::Vxlan => PodNetwork::Vxlan,
            values::PodNetwork::Direct => PodNetwork::Direct,
            values::PodNetwork::None => PodNetwork::None,
        },
        cni_conf_dir: agent.cni_conf_dir,
        cluster_cidrs: agent.cluster_cidr,
        tunnel: agent.tunnel,
        edit_host_firewall: agent.edit_host_firewall,
        service_proxy: agent.service_proxy,
        node_port_addresses: read("nodeport-addresses", node_ports)?,
        conntrack: Conntrack {
            max_per_core: agent.conntrack_max_per_core,
            min: agent.conntrack_min,
            tcp_established: agent.conntrack_tcp_timeout_established.0,
            tcp_close_wait: agent.conntrack_tcp_timeout_close_wait.0,
            udp: agent.conntrack_udp_timeout.0,
            udp_stream: agent.conntrack_udp_timeout_stream.0,
        },
        dead_node_detection: agent.dead_node_detection,
        dns: agent.dns,
        cluster_dns: agent.cluster_dns,
        cluster_domain: agent.cluster_domain,
        dns_stub_domains: read("dns-stub-domains", stub_domains(&agent.dns_stub_domains))?,
        resolv_conf: agent.resolv_conf,
        ..defaults
    }))
}

/// Only a node from `init` or `join`, which has their kubeconfig, has a limit by default.
fn pod_max_pids(settings: &NodeConfig) -> Result<Option<i64>, String> {
    let kubeconfig = settings.process.kubeconfig.as_deref();
    let has_joined = kubeconfig.is_some_and(|path| path.ends_with(deploy::node::KUBECONFIG));
    match settings.agent.pod_max_pids {
        None if has_joined => node::default_pod_max_pids()
            .map(Some)
            .map_err(|error| format!("set it, since the machine's limit is unknown: {error}")),
        given => Ok(given.filter(|limit| *limit > 0)),
    }
}

/// The authorities of the kubelet API's clients: `client-ca-file`, else those of the kubeconfig.
pub(super) fn client_ca(
    file: Option<&Path>,
    kubeconfig: &Path,
    disk: &dyn Disk,
) -> Result<Vec<u8>> {
    let source = match file {
        Some(path) => Some(Source::File(path.into())),
        None => remote::Config::kubeconfig(kubeconfig, None, disk)?.ca,
    };
    let absent = || {
        let path = kubeconfig.display();
        format!("{path} names no certificate authority: set client-ca-file")
    };
    match source.with_context(absent)? {
        Source::Bytes(pem) => Ok(pem),
        Source::File(path) => disk
            .read_text(&path)
            .map(String::into_bytes)
            .with_context(|| format!("cannot read the client CA {}", path.display())),
    }
}

fn is_quantity(text: &str) -> bool {
    Quantity::parse(text).is_ok_and(|quantity| quantity.signum() >= 0)
}

fn is_amount(text: &str) -> bool {
    match text.strip_suffix('%') {
        Some(percent) => percent.parse().is_ok_and(|p| (0.0..=100.0).contains(&p)),
        None => is_quantity(text),
    }
}

fn reservation(Label { key, value }: &Label) -> Result<(String, String), String> {
    if !RESERVABLE.contains(&key.as_str()) {
        return Err(format!("`{key}` is none of: {}", RESERVABLE.join(", ")));
    }
    match is_quantity(value) {
        true => Ok((key.clone(), value.clone())),
        false => Err(format!("`{value}` is not a quantity such as 500m or 1Gi")),
    }
}

fn provider_paths(settings: &NodeConfig) -> Result<Option<CredentialProviderPaths>, String> {
    let given = |path: &Option<PathBuf>| path.clone().filter(|path| !path.as_os_str().is_empty());
    let Some(config) = given(&settings.agent.image_credential_provider_config) else {
        return Ok(None);
    };
    let bin_dir = given(&settings.agent.image_credential_provider_bin_dir);
    let bin_dir = bin_dir.ok_or("set it together with image-credential-provider-config")?;
    Ok(Some(CredentialProviderPaths { config, bin_dir }))
}

fn cpu_options(pairs: &[Label]) -> Result<StaticCpuOptions, String> {
    let mut options = StaticCpuOptions::default();
    let known = options.by_name().map(|(name, _)| name).join(", ");
    for Label { key, value } in pairs {
        let named = options
            .by_name()
            .into_iter()
            .find(|(name, _)| *name == key.as_str());
        let (_, option) =
            named.ok_or_else(|| format!("`{key}` is not supported; the options are: {known}"))?;
        *option = parse_bool(&value.to_lowercase())
            .map_err(|_| format!("write {key}=true or {key}=false"))?;
    }
    Ok(options)
}

/// Parses `SIGNAL<QUANTITY` or `SIGNAL<PERCENT%`.
fn threshold(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('<').filter(|(_, amount)| is_amount(amount));
    let (signal, amount) = parts.ok_or_else(|| {
        format!(
            "`{text}` is not a threshold such as memory.available<100Mi or nodefs.available<10%"
        )
    })?;
    Ok((eviction_signal(signal)?, amount.into()))
}

fn eviction_signal(signal: &str) -> Result<String, String> {
    if !EVICTION_SIGNALS.contains(&signal) {
        let known = EVICTION_SIGNALS.join(", ");
        return Err(format!("`{signal}` is none of: {known}"));
    }
    Ok(signal.into())
}

fn minimum_reclaim(Label { key, value }: &Label) -> Result<(String, String), String> {
    match is_amount(value) {
        true => Ok((eviction_signal(key)?, value.clone())),
        false => Err(format!("`{value}` is not an amount such as 500Mi or 5%")),
    }
}

fn soft_grace_periods(
    pairs: &[Label],
    thresholds: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, Duration>, String> {
    let mut periods = BTreeMap::new();
    for Label { key, value } in pairs {
        let nanos = api::values::duration::parse(value)
            .ok()
            .and_then(|nanos| u64::try_from(nanos).ok());
        let nanos = nanos.ok_or_else(|| format!("`{value}` is not a duration such as 1m30s"))?;
        periods.insert(eviction_signal(key)?, Duration::from_nanos(nanos));
    }
    for (signal, amount) in thresholds {
        if !periods.contains_key(signal) && !matches!(amount.as_str(), "0%" | "100%") {
            return Err(format!(
                "each signal of eviction-soft needs one, such as {signal}=1m30s"
            ));
        }
    }
    Ok(periods)
}

fn shutdown_periods(settings: &NodeConfig) -> Result<BTreeMap<i32, Duration>, String> {
    let agent = &settings.agent;
    let (total, critical) = (
        agent.shutdown_grace_period.0,
        agent.shutdown_grace_period_critical_pods.0,
    );
    if !total.is_zero() {
        return Ok([
            (0, total.saturating_sub(critical)),
            (CRITICAL_PRIORITY, critical),
        ]
        .into());
    }
    let group = |label: &Label| {
        // A bare number would count as milliseconds.
        let has_unit = label.value.ends_with(char::is_alphabetic);
        match (label.key.parse(), label.value.parse::<values::Span>()) {
            (Ok(priority), Ok(period)) if has_unit => Ok((priority, period.0)),
            _ => Err(format!(
                "`{label}` is not a priority and a time, such as 1000=30s"
            )),
        }
    };
    agent
        .shutdown_grace_period_by_pod_priority
        .iter()
        .map(group)
        .collect()
}

fn node_port_addresses(texts: &[String]) -> Result<NodePortAddresses, String> {
    if texts == ["primary"] {
        return Ok(NodePortAddresses::Primary);
    }
    let mut ranges = Vec::new();
    for text in texts {
        let invalid = |_| format!("`{text}`: use ranges such as 10.0.0.0/8, or primary alone");
        ranges.push(text.parse().map_err(invalid)?);
    }
    Ok(NodePortAddresses::Within(ranges))
}

fn stub_domains(pairs: &[Label]) -> Result<BTreeMap<String, Vec<IpAddr>>, String> {
    let mut domains = BTreeMap::<_, Vec<_>>::new();
    for Label { key, value } in pairs {
        let invalid = |_| format!("`{value}` is not the IP address of a name server");
        let server = value.parse().map_err(invalid)?;
        domains.entry(key.clone()).or_default().push(server);
    }
    Ok(domains)
}

#[cfg(test)]
mod tests {
    use deploy::config::{Sources, load};

    use super::*;

    fn from_flags(flags: &[(&str, &str)]) -> Result<Config, ConfigError> {
        let required = [
            ("kubeconfig", "k"),
            ("hostname-override", "n"),
            (
                "container-runtime-endpoint",
                "unix:///run/containerd/containerd.sock",
            ),
        ];
        let flag = |&(key, value): &(&str, &str)| (key.into(), vec![value.into()]);
        let settings = load(&Sources {
            flags: required.iter().chain(flags).map(flag).collect(),
            ..Sources::default()
        })?;
        config(&settings).map(Option::unwrap)
    }

    #[test]
    fn defaults_match_the_agents() {
        assert_eq!(from_flags(&[]).unwrap(), Config::new("n"));
    }

    #[test]
    fn kubelet_syntax_is_accepted() {
        let config = from_flags(&[
            ("eviction-hard", "memory.available<1Gi,pid.available<2.5%"),
            ("container-log-max-size", "1Mi"),
            ("tls-min-version", "VersionTLS13"),
            ("tls-cipher-suites", "TLS_AES_128_GCM_SHA256"),
            ("nodeport-addresses", "primary"),
            ("register-with-taints", "a=b:NoSchedule"),
            ("dns-stub-domains", "corp=192.0.2.1,corp=192.0.2.2"),
        ])
        .unwrap();
        assert_eq!(config.eviction_hard.len(), 2);
        assert_eq!(config.eviction_hard["pid.available"], "2.5%");
        assert_eq!(config.log_max_bytes, 1 << 20);
        assert!(config.requires_tls13);
        assert_eq!(config.cipher_suites, ["TLS_AES_128_GCM_SHA256"]);
        assert_eq!(config.node_port_addresses, NodePortAddresses::Primary);
        assert_eq!(config.taints[0].effect, "NoSchedule");
        assert_eq!(config.dns_stub_domains["corp"].len(), 2);
    }

    #[test]
    fn only_a_positive_pod_max_pids_is_a_limit() {
        for (text, limit) in [("-1", None), ("0", None), ("100", Some(100))] {
            let config = from_flags(&[("pod-max-pids", text)]).unwrap();
            assert_eq!(config.pod_max_pids, limit);
        }
    }

    #[test]
    fn a_joined_node_gives_a_pod_half_of_its_pids_unless_told_otherwise() {
        let kernel = |name: &str| -> i64 {
            let text = std::fs::read_to_string(format!("/proc/sys/kernel/{name}"));
            text.unwrap().trim().parse().unwrap()
        };
        let half = kernel("pid_max").min(kernel("threads-max")) / 2;
        let mut settings = NodeConfig::default();
        settings.process.kubeconfig = Some("/etc/trireme/node.kubeconfig".into());
        assert_eq!(pod_max_pids(&settings), Ok(Some(half)));
        settings.agent.pod_max_pids = Some(-1);
        assert_eq!(pod_max_pids(&settings), Ok(None));
    }

    #[test]
    fn only_the_stable_cpu_options_are_accepted() {
        let with = |options| {
            from_flags(&[
                ("cpu-manager-policy", "static"),
                ("cpu-manager-policy-options", options),
            ])
        };
        let config = with("full-pcpus-only=True,strict-cpu-reservation=false").unwrap();
        assert_eq!(
            config.static_cpus,
            Some(StaticCpuOptions {
                full_cores_only: true,
                ..Default::default()
            })
        );
        for (options, hint) in [
            ("align-by-socket=true", "is not supported"),
            ("full-pcpus-only=on", "full-pcpus-only=true"),
        ] {
            let error = with(options).unwrap_err().to_string();
            assert!(error.contains(hint), "{error}");
        }
    }

    #[test]
    fn a_soft_threshold_needs_a_grace_period() {
        let soft = ("eviction-soft", "memory.available<1Gi");
        let error = from_flags(&[soft]).unwrap_err().to_string();
        assert!(error.contains("eviction-soft-grace-period: "), "{error}");
        let config = from_flags(&[
            soft,
            ("eviction-soft-grace-period", "memory.available=1m30s"),
        ])
        .unwrap();
        assert_eq!(
            config.eviction_soft_grace_periods["memory.available"].as_secs(),
            90
        );
    }

    #[test]
    fn invalid_values_name_their_setting() {
        for (key, value) in [
            ("container-runtime-endpoint", "tcp://localhost:1"),
            ("eviction-hard", "memory.available>1Gi"),
            ("eviction-hard", "memory.free<1Gi"),
            ("eviction-hard", "nodefs.available<101%"),
            ("eviction-soft", "memory.free<1Gi"),
            ("eviction-soft-grace-period", "memory.available=90"),
            ("eviction-soft-grace-period", "memory.available=-1s"),
            ("eviction-minimum-reclaim", "nodefs.available=much"),
            ("system-reserved", "cpu=-1"),
            ("system-reserved", "ram=1Gi"),
            ("reserved-cpus", "3-1"),
            ("cpu-manager-policy", "dynamic"),
            ("cpu-manager-policy-options", "full-pcpus-only=true"),
            ("dns-stub-domains", "corp=ns.example"),
            ("node-ip", "192.0.2.1,192.0.2.2"),
            ("root-dir", "relative"),
            ("pod-max-pids", "4194305"),
            ("shutdown-grace-period", "500ms"),
            ("shutdown-grace-period-critical-pods", "1s"),
            ("shutdown-grace-period-by-pod-priority", "0=30"),
            ("shutdown-grace-period-by-pod-priority", "high=30s"),
            ("kube-reserved", "ram=1Gi"),
            ("cloud-provider", "aws"),
            ("max-parallel-image-pulls", "0"),
            ("node-status-max-images", "-2"),
            ("nodeport-addresses", "primary,10.0.0.0/8"),
            ("hollow", "1"),
        ] {
            let error = from_flags(&[(key, value)]).unwrap_err().to_string();
            assert!(error.contains(&format!("{key}: ")), "{error}");
        }
    }

    #[test]
    fn critical_pods_get_the_last_part_of_the_shutdown_grace_period() {
        let split = [
            ("shutdown-grace-period", "30s"),
            ("shutdown-grace-period-critical-pods", "10s"),
        ];
        let groups = (
            "shutdown-grace-period-by-pod-priority",
            "2000000000=10s,0=20s",
        );
        assert_eq!(from_flags(&split).unwrap(), from_flags(&[groups]).unwrap());
        from_flags(&[split[0], groups]).unwrap_err();
    }

    #[test]
    fn pulls_are_either_serial_or_parallel() {
        let serial = ("serialize-image-pulls", "true");
        let parallel = ("max-parallel-image-pulls", "5");
        assert_eq!(from_flags(&[serial]).unwrap().max_parallel_pulls, 1);
        assert_eq!(from_flags(&[parallel]).unwrap().max_parallel_pulls, 5);
        from_flags(&[serial, parallel]).unwrap_err();
    }

    #[test]
    fn a_runtime_timeout_of_zero_is_the_default() {
        for (text, seconds) in [("0s", 120), ("15m0s", 900)] {
            let config = from_flags(&[("runtime-request-timeout", text)]).unwrap();
            assert_eq!(config.runtime_timeout.as_secs(), seconds);
        }
    }
}
