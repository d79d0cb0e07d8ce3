//! The cluster under test: whole masters and nodes, set up with `trireme init` and `trireme join`.
//!
//! - `plan`: its layout; `needs`: what it requires of this machine.
//! - `host`: one machine with its process; `command`: programs on it.
//! - `setup`: the operator's commands; `health`: readiness and leaders.
//! - `cgroups`: the cgroups of a run; `clock`: wrong wall clocks; `runtime`: the containerd of a real node.
//! - `volumes`: the CSI driver of the real nodes.
//!
//! In the sandbox each host has a network namespace. Outside, which needs no root, each has a loopback address.

pub(super) mod cgroups;
mod clock;
mod command;
mod health;
mod host;
mod needs;
mod plan;
mod runtime;
mod setup;
mod volumes;

pub use health::Leaders;
pub(super) use health::retry;
pub(super) use host::{Host, Role};
pub use needs::Need;
pub use plan::Plan;
pub use runtime::{IMAGE, RealNode};

use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use harness::cluster::{Disks, Network};
use seams::{Seams, Tasks, lock};

use super::servers::Servers;
use crate::evidence::Trouble;
use crate::liveness::Requirements;
use crate::sandbox;
use runtime::Runtime;
use volumes::Volumes;

/// The disk of a store member where faults need one. Its image is sparse.
const LOOP_DISK: Disks = Disks::Mortal(2 << 30);
const SUPERVISE_INTERVAL: Duration = Duration::from_millis(100);

/// A running cluster. Dropping it kills its processes and removes its data; the logs stay.
pub struct Cluster {
    plan: Plan,
    /// Masters, the witness, real nodes, hollow nodes.
    hosts: Vec<Host>,
    runtimes: Vec<Runtime>,
    volumes: Option<Volumes>,
    site: Arc<harness::cluster::Cluster>,
    api: OnceLock<Servers>,
    troubles: Mutex<Vec<Trouble>>,
    seams: Seams,
    tasks: Tasks,
}

impl Cluster {
    /// Sets up and starts all hosts, and waits until the cluster is healthy.
    ///
    /// # Errors
    ///
    /// If the plan is invalid, or a host cannot be set up or does not become ready.
    pub async fn start(mut plan: Plan) -> Result<Cluster> {
        plan.validate()?;
        ensure!(
            sandbox::is_inside() || !plan.wants_sandbox(),
            "this cluster runs only in the sandbox"
        );
        fs::create_dir_all(plan.dir.join("logs"))?;
        plan.resolve_paths()?;
        let network = match sandbox::is_inside() {
            true => Network::namespaces(plan.roles().len())?,
            false => Network::loopback(),
        };
        let disks = match plan.needs.contains(&Need::LoopDevices) {
            true => LOOP_DISK,
            false => Disks::Shared,
        };
        let site = harness::cluster::Cluster {
            machines: Vec::new(),
            disks,
            network,
        };
        let data = plan.dir.join("hosts");
        if let Err(error) = fs::create_dir(&data) {
            bail!("create {}: {error}; use a new directory", data.display());
        }
        let seams = Seams::real();
        let mut cluster = Cluster {
            plan,
            hosts: Vec::new(),
            runtimes: Vec::new(),
            volumes: None,
            site: Arc::new(site),
            api: OnceLock::new(),
            troubles: Mutex::default(),
            tasks: seams.tasks(),
            seams,
        };
        cluster.create_hosts().await?;
        cluster.supervise();
        cluster.install().await?;
        if cluster.plan.real_nodes > 0 {
            cluster.volumes = Some(Volumes::start(&cluster)?);
        }
        cluster.wait_healthy().await?;
        Ok(cluster)
    }

    async fn create_hosts(&mut self) -> Result<()> {
        if self.plan.needs.contains(&Need::Compiler) {
            clock::compile(&self.scratch(""))?;
        }
        let site = Arc::get_mut(&mut self.site).context("the hosts are in use")?;
        for (index, (name, role)) in self.plan.roles().into_iter().enumerate() {
            let address = site.network.ip(index).to_string();
            let mut namespaces = site.network.host(index).ok().cloned();
            if role == Role::RealNode {
                let network = site.network.host(index)?;
                let runtime = Runtime::start(&name, network, &self.plan.dir).await;
                let runtime = runtime.with_context(|| format!("start the runtime of {name}"))?;
                namespaces = Some(runtime.node().host);
                self.runtimes.push(runtime);
            }
            let host = Host::new(&self.plan, index, name, role, address, namespaces)?;
            site.machines.push(host.machine.clone());
            self.hosts.push(host);
        }
        // After the nodes' mount namespaces, whose copies of the mounts would keep the disks busy.
        for host in self.members() {
            self.site.disks.make(host.disk())?;
        }
        Ok(())
    }

    /// Restarts processes that exit, as a service manager would.
    fn supervise(&self) {
        let machines = self.site.machines.clone();
        let supervise = async move {
            loop {
                machines.iter().for_each(|one| one.service.supervise());
                tokio::time::sleep(SUPERVISE_INTERVAL).await;
            }
        };
        let supervise = self.tasks.token().run_until_cancelled_owned(supervise);
        self.tasks.spawn("supervisor", supervise);
    }

    /// The URLs of the API servers, by server number. They stay the same for the whole run.
    pub fn servers(&self) -> Vec<String> {
        self.masters().into_iter().map(Host::api_url).collect()
    }

    /// The administrator's connections to the API servers. Clones follow a rotation of the certificates.
    ///
    /// # Errors
    ///
    /// While the cluster is being set up.
    pub fn api(&self) -> Result<&Servers> {
        self.api.get().context("the cluster has no credentials yet")
    }

    /// The administrator's kubeconfig, with one context per master. A rotation rewrites it.
    pub fn kubeconfig(&self) -> PathBuf {
        self.scratch("kubeconfig")
    }

    /// The names of all nodes.
    pub fn nodes(&self) -> Vec<String> {
        let nodes = self.node_hosts().into_iter();
        nodes.map(|host| host.name.clone()).collect()
    }

    /// The hosts in the terms of the liveness checker, with no service required of them.
    pub(super) fn liveness_hosts(&self) -> Requirements {
        let mut servers = Vec::from_iter(self.members().iter().map(|host| host.name.clone()));
        Requirements {
            witnesses: servers.split_off(self.plan.masters),
            servers,
            nodes: self.nodes(),
            ..Requirements::default()
        }
    }

    /// The nodes that run containers.
    pub fn real_nodes(&self) -> Vec<RealNode> {
        self.runtimes.iter().map(Runtime::node).collect()
    }

    /// Unexpected exits, panics in the logs, and a failure to recover.
    pub fn troubles(&self) -> Vec<Trouble> {
        let mut troubles = lock(&self.troubles).clone();
        troubles.extend(self.hosts.iter().flat_map(|host| host.troubles()));
        troubles
    }

    /// Records a failure of the product.
    pub(super) fn report(&self, message: String) {
        lock(&self.troubles).push(Trouble::of_store(message));
    }

    pub(super) fn plan(&self) -> &Plan {
        &self.plan
    }

    /// The hosts' processes, disks and links, by the hosts' indexes.
    pub(super) fn site(&self) -> &Arc<harness::cluster::Cluster> {
        &self.site
    }

    /// A path that is removed with the cluster's data.
    pub(super) fn scratch(&self, name: &str) -> PathBuf {
        self.plan.dir.join("hosts").join(name)
    }

    pub(super) fn hosts(&self) -> Vec<&Host> {
        self.hosts_with(|_| true)
    }

    pub(super) fn masters(&self) -> Vec<&Host> {
        self.hosts_with(|role| role == Role::Master)
    }

    /// The voters of the store: masters and the witness.
    pub(super) fn members(&self) -> Vec<&Host> {
        self.hosts_with(Role::is_member)
    }

    pub(super) fn node_hosts(&self) -> Vec<&Host> {
        self.hosts_with(|role| !role.is_member())
    }

    fn hosts_with(&self, wanted: impl Fn(Role) -> bool) -> Vec<&Host> {
        let hosts = self.hosts.iter();
        hosts.filter(|host| wanted(host.role)).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.tasks.cancel();
        for host in &self.hosts {
            host.service().configure(None);
            host.service().kill();
        }
        self.volumes = None;
        self.runtimes.clear();
        // Best effort: mounts end with the sandbox, and files are in the run's directory.
        for host in self.members() {
            let _ = self.site.disks.unmake(host.disk());
        }
        let _ = fs::remove_dir_all(self.plan.dir.join("hosts"));
    }
}
