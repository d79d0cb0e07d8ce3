//! A stock kubelet and kube-proxy on a node of the local cluster. They use the node's credentials,
//! containerd, cgroup root and CNI configuration, and otherwise their defaults.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use harness::Process;
use hosts::programs::output;
use serde_json::{Value, json};

use crate::masters::Cluster;
use crate::node::machine::Machine;
use crate::node::testbed::CLUSTER_DNS;

const KUBELET_LOG: &str = "kubelet.log";
const PROXY_LOG: &str = "kube-proxy.log";

/// A client rate limit that is never reached.
const API_QPS: u32 = 100_000;

/// The values that the kubelet requires of sysctls that no namespace isolates.
const KERNEL_TUNABLES: [(&str, &str); 6] = [
    ("vm/overcommit_memory", "1"),
    ("vm/panic_on_oom", "0"),
    ("kernel/panic", "10"),
    ("kernel/panic_on_oops", "1"),
    ("kernel/keys/root_maxkeys", "1000000"),
    ("kernel/keys/root_maxbytes", "25000000"),
];

/// The stock pair and its node.
pub(crate) struct Stock {
    pub(crate) machine: Machine,
    kubelet: Process,
    proxy: Option<Process>,
    proxy_program: PathBuf,
}

impl Stock {
    /// Starts both on a node without an agent.
    pub(crate) fn start(
        cluster: &Cluster,
        machine: Machine,
        kubelet: &Path,
        kube_proxy: &Path,
    ) -> Result<Self> {
        mask_kernel_tunables(&machine)?;
        let config = machine.dir.join("kubelet.json");
        fs::write(&config, kubelet_config(cluster, &machine).to_string())?;
        let mut command = node_command(&machine, &kubelet.canonicalize()?);
        command.arg("--config").arg(config);
        let node_ip = machine.config.node_ip.first().context("no node-ip")?;
        command.arg(format!("--node-ip={node_ip}"));
        let mut stock = Self {
            kubelet: machine.spawn(command, KUBELET_LOG)?,
            proxy: None,
            proxy_program: kube_proxy.canonicalize()?,
            machine,
        };
        stock.start_proxy()?;
        Ok(stock)
    }

    pub(crate) fn start_proxy(&mut self) -> Result<()> {
        let mut command = node_command(&self.machine, &self.proxy_program);
        command.args(["--proxy-mode=nftables", "--detect-local-mode=NodeCIDR"]);
        // The size of the conntrack table is the host's.
        command.args(["--conntrack-max-per-core=0", "--oom-score-adj=0"]);
        let proxy = self.machine.spawn(command, PROXY_LOG)?;
        self.machine.move_to_agent_cgroup(proxy.pid())?;
        self.proxy = Some(proxy);
        Ok(())
    }

    pub(crate) fn stop_proxy(&mut self) {
        self.proxy = None;
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        let daemons = [&self.kubelet].into_iter().chain(&self.proxy);
        daemons.map(Process::pid).collect()
    }

    pub(crate) fn logs(&self) -> [PathBuf; 2] {
        [KUBELET_LOG, PROXY_LOG].map(|name| self.machine.dir.join(name))
    }
}

/// Starts a stock controller manager beside the masters, which must not run these controllers.
pub(crate) fn controller_manager(
    cluster: &Cluster,
    program: &Path,
    controllers: &str,
) -> Result<Process> {
    let log = cluster.dir().join("kube-controller-manager.log");
    let mut command = Command::new(program.canonicalize()?);
    command
        .arg("--kubeconfig")
        .arg(cluster.dir().join("kubeconfig"));
    command.args([
        "--leader-elect=false",
        "--secure-port=0",
        "--controllers",
        controllers,
    ]);
    Ok(Process::spawn_logged(&mut command, &log)?)
}

/// A command with the flags that both programs share.
fn node_command(machine: &Machine, program: &Path) -> Command {
    let mut command = machine.command(program);
    command.arg("--kubeconfig");
    command.arg(machine.dir.join("kubeconfig"));
    command.arg(format!("--hostname-override={}", machine.name));
    command
}

fn kubelet_config(cluster: &Cluster, machine: &Machine) -> Value {
    let agent = &machine.config;
    let thresholds = agent.eviction_hard.iter();
    let eviction_hard: Value = thresholds.filter_map(|t| t.split_once('<')).collect();
    json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": { "x509": { "clientCAFile": cluster.pki().join("api-ca.crt") } },
        "containerRuntimeEndpoint": agent.container_runtime_endpoint,
        "cgroupRoot": agent.cgroup_root,
        // cAdvisor monitors all below the kubelet's cgroup, which must not include the other node.
        "kubeletCgroups": machine.agent_cgroup(),
        "clusterDNS": [CLUSTER_DNS],
        "clusterDomain": agent.cluster_domain,
        "evictionHard": eviction_hard,
        "imageGCHighThresholdPercent": agent.image_gc_high_threshold,
        "kubeAPIQPS": API_QPS,
        "kubeAPIBurst": API_QPS,
        "eventRecordQPS": API_QPS,
        "eventBurst": API_QPS,
        "failCgroupV1": false,
        "failSwapOn": false,
        "oomScoreAdj": 0,
        "protectKernelDefaults": true,
    })
}

/// Covers the sysctls with plain files in the node's mount namespace, so that the host's stay as
/// they are.
fn mask_kernel_tunables(machine: &Machine) -> Result<()> {
    for (name, value) in KERNEL_TUNABLES {
        let file = machine.dir.join(name.replace('/', "."));
        fs::write(&file, value)?;
        let mut mount = machine.command("mount");
        output(
            mount
                .arg("--bind")
                .arg(file)
                .arg(format!("/proc/sys/{name}")),
        )?;
    }
    Ok(())
}
