//! A real node: builds the parts of the agent and connects them.

mod health;
mod machine_host;
pub mod reset;
mod runtime_wait;
mod slack;
mod trial;

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use network_policy::report::{ANNOTATION as POLICY_ANNOTATION, NodeStatus, Report};
use node_base::config::{Config, PodNetwork};
use node_base::context::Context;
use node_base::masters::Masters;
use node_base::pod_table::PodTable;
use node_base::progress::Progress;
use node_base::spec::terminated_ids;
use node_network::policy::Policies;
use node_network::protection::Protection;
use node_network::{dns, network, proxy};
use seams::{Duty, Seams, Tasks};
use tokio::sync::watch;
use tunnel::NODE_ANNOTATION as TUNNEL_ANNOTATION;

use crate::devices::{DevicePlugins, Devices, Dra, Provider, Users, cpus, pod_resources};
use crate::environment::Environment;
use crate::eviction::{self, Reclaimer};
use crate::images::{CredentialProviders, CredentialProvidersError, Images};
use crate::machine::Machine;
use crate::objects::Objects;
use crate::plugins::{self, CsiDrivers};
use crate::pod::runtime_class::RuntimeClasses;
use crate::pod::user_namespaces::UserNamespaces;
use crate::pod::{self, Admission, Manager, Services, Workers};
use crate::probes::Prober;
use crate::resources::cgroups::Cgroups;
use crate::resources::cpus::CpuSettingsError;
use crate::runtime::{Capabilities, CriRuntime, Runtime};
use crate::server::{self, Pages};
use crate::stats::Stats;
pub use crate::system::KernelFlagError;
use crate::volumes::{self, Volumes};
use crate::{heartbeat, local_path, logs, system};
use machine_host::MachineHost;

/// Marks a node that runs the built-in pod network.
const POD_NETWORK_ANNOTATION: &str = "trireme.io/pod-network";
const APPARMOR_SWITCH: &str = "/sys/module/apparmor/parameters/enabled";

type Annotations = BTreeMap<String, String>;

/// The reason why the agent cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The node has no address.
    #[error("cannot find the node's address; set node-ip")]
    Address(#[source] io::Error),
    /// CPUs, memory or disks cannot be read.
    #[error("cannot determine the machine's capacity")]
    Machine(#[source] io::Error),
    /// The CPU settings do not fit the machine.
    #[error(transparent)]
    Cpus(CpuSettingsError),
    /// The image credential providers are misconfigured.
    #[error(transparent)]
    CredentialProviders(#[from] CredentialProvidersError),
    /// The kernel's settings differ, and must not be changed.
    #[error(transparent)]
    Kernel(#[from] KernelFlagError),
    /// The agent's directories cannot be set up.
    #[error("cannot prepare root-dir, run-dir and log-dir; a real node must run as root")]
    Directories(#[source] io::Error),
}

/// Starts a node that runs on `tasks`. It needs neither the API nor the runtime to be up.
/// An error later on fails the tasks. Returns the progress of its main loop.
///
/// # Errors
/// If the machine cannot be a node.
pub fn start<'a>(
    config: Config,
    client: kube::Client,
    informers: client::Informers,
    masters: Masters,
    protection: &'a Protection,
    seams: &'a Seams,
    tasks: &'a Tasks,
) -> BoxFuture<'a, Result<Progress, StartError>> {
    Box::pin(async move {
        let credential_providers = CredentialProviders::load(&config)?;
        let node_ips = match config.node_ips.as_slice() {
            [] => network::default_node_ips().map_err(StartError::Address)?,
            configured => configured.to_vec(),
        };
        volumes::prepare_root(&config).map_err(StartError::Directories)?;
        plugins::create_directories(&config).map_err(StartError::Directories)?;
        logs::create_directories(&config.log_dir).map_err(StartError::Directories)?;
        let machine = Machine::detect(&config).map_err(|error| {
            error
                .downcast()
                .map_or_else(StartError::Machine, StartError::Cpus)
        })?;
        let mut ctx = Context::with_informers(config, client, informers, seams, tasks);
        ctx.addresses.send_replace(node_ips);
        system::start(&ctx, &machine)?;
        server::healthz::start(&ctx);
        protection.start_for_agent(&mut ctx).await;
        masters.remote.set_node_name(&ctx.config.name);
        slack::restore(&ctx, masters.remote.clone()).await;
        network::start(&ctx);
        proxy::start(&ctx);
        dns::start(&ctx);
        let local_path = local_path::start(&ctx, &machine, heartbeat::own_node(&ctx));

        let parts = start_pods(
            ctx.clone(),
            machine,
            masters,
            credential_providers,
            local_path,
        );
        let tasks = tasks.clone();
        ctx.spawn_transient("node start", async move {
            if let Err(error) = parts.await {
                tasks.fail(error.to_string());
            }
        });
        Ok(ctx.sync_loop)
    })
}

/// Starts the parts that serve pods. Most depend on the runtime's features, and wait for its response.
async fn start_pods(
    ctx: Context,
    machine: Machine,
    masters: Masters,
    credential_providers: CredentialProviders,
    local_path: Arc<local_path::LocalPath>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let runtime = CriRuntime::new(&ctx.config.runtime_socket, ctx.config.runtime_timeout);
    let runtime: Arc<dyn Runtime> = Arc::new(runtime);
    let table = PodTable::default();
    let monitor = health::start(&ctx, runtime.clone(), table.clone());
    network::follow_pods(&ctx, table.clone());
    // Pods keep running while the runtime is down, so their rules do not wait for it.
    let policies = Policies::new(&ctx);
    pod::track_recorded(&ctx, &machine.boot_id, &policies).await;
    policies.start(masters.clone(), table.clone());
    let capabilities = runtime_wait::capabilities(&ctx, &machine, &runtime, &monitor).await?;
    let Capabilities {
        name,
        version,
        cgroup_driver,
        ..
    } = &*capabilities;
    tracing::info!(
        name,
        version,
        ?cgroup_driver,
        "connected to the container runtime"
    );

    let allocatable = &machine.allocatable;
    let cgroups = Cgroups::new(&ctx, &machine, *cgroup_driver).await?;
    ctx.keep(trial::DUTY, |evidence| {
        let health = ctx.sandbox_health.clone();
        trial::run(runtime.clone(), health, cgroups.all_pods(), evidence)
    });
    let objects = Objects::new(&ctx);
    let csi_drivers = CsiDrivers::new(&ctx);
    let volumes = Volumes::new(
        &ctx,
        objects.clone(),
        capabilities.clone(),
        allocatable.clone(),
        csi_drivers.clone(),
    );
    volumes.recover().await?;
    let images = Images::new(
        &ctx,
        runtime.clone(),
        capabilities.clone(),
        table.clone(),
        credential_providers,
    );
    let prober = Prober::new(&ctx, runtime.clone());
    let mounted = volumes.clone();
    let volume_paths = Arc::new(move |uid: &str| mounted.local_paths(uid));
    let stats = Stats::new(
        &ctx,
        machine.clone(),
        cgroups.clone(),
        runtime.clone(),
        table.clone(),
        volume_paths,
    );
    let dra = Dra::start(&ctx, &machine.boot_id).await;
    let workers = Workers::default();
    let reclaimer = Arc::new(Reclaim {
        local_path,
        workers: workers.clone(),
        images: images.clone(),
        runtime: runtime.clone(),
        table: table.clone(),
    });
    let pressure = eviction::start(&ctx, &machine, stats.clone(), table.clone(), reclaimer);

    logs::start_rotation(&ctx, runtime.clone(), table.clone());
    let pages = Arc::new(Metrics {
        policies: policies.clone(),
        stats,
        prober: prober.clone(),
        dra: dra.clone(),
        volumes: volumes.clone(),
    });
    let annotations = server::start(&ctx, runtime.clone(), table.clone(), pages).await?;
    let tunnels = crate::tunnel::start(&ctx, masters, table.clone());
    let (api_pods, node) = (pod::api_pods(&ctx), heartbeat::own_node(&ctx));
    let users = Users {
        node: node.clone(),
        api_pods: api_pods.clone(),
        table: table.clone(),
    };
    // After the kubelet API has its port, so that a second agent fails before it removes sockets.
    let device_plugins = DevicePlugins::start(&ctx, &machine.boot_id, users).await;
    let mut providers: Vec<Arc<dyn Provider>> =
        vec![Arc::new(device_plugins.clone()), Arc::new(dra.clone())];
    providers.extend(cpus::start(&ctx, machine.cpu_policy.clone(), runtime.clone(), &table).await?);
    let devices = Devices::new(providers);
    pod_resources::start(&ctx, devices.clone(), table.clone());
    let inputs = heartbeat::Inputs {
        devices: device_plugins.counts(),
        machine: machine.clone(),
        runtime: runtime.clone(),
        capabilities: monitor.capabilities,
        health: monitor.health.clone(),
        pressure: pressure.clone(),
        annotations: with_network(&ctx, annotations, tunnels, policies.status()),
    };
    heartbeat::start(&ctx, inputs);
    csi_drivers.start();
    plugins::start(
        &ctx,
        vec![
            ("CSIPlugin", Arc::new(csi_drivers)),
            ("DRAPlugin", dra.handler()),
            ("DevicePlugin", Arc::new(device_plugins)),
        ],
    );

    let static_pods = pod::static_pods::start(&ctx, api_pods.clone(), node.clone());
    let host = MachineHost {
        ctx: ctx.clone(),
        machine: machine.clone(),
        environment: Environment::new(&ctx, objects.clone(), volumes.clone(), allocatable.clone()),
        runtime_classes: RuntimeClasses::new(&ctx),
        user_namespaces: UserNamespaces::new(&ctx),
        capabilities: capabilities.clone(),
        health: monitor.health,
        cluster_dns: dns::cluster_dns(&ctx),
        devices: devices.clone(),
        dra,
        cgroups,
        objects,
        volumes,
        images,
        policies,
    };
    let admission = Admission {
        ctx: ctx.clone(),
        table: table.clone(),
        allocatable: allocatable.clone(),
        capabilities: capabilities.clone(),
        has_apparmor: std::fs::read(APPARMOR_SWITCH).is_ok_and(|text| text.starts_with(b"Y")),
        turn: Mutex::default(),
        resizes: Mutex::default(),
        api_pods,
        devices,
        node,
        pressure,
    };
    let services = Services {
        ctx: ctx.clone(),
        runtime_name: name.clone(),
        host: Arc::new(host),
        boot_id: machine.boot_id,
        runtime,
        prober,
        admission,
        table,
    };
    crate::shutdown::start(&ctx, services.table.clone(), workers.clone());
    let manager = Manager::new(services, workers);
    ctx.keep(Manager::DUTY, |evidence| manager.run(static_pods, evidence));
    Ok(())
}

/// Adds the pod network and the tunnel to the Node's other annotations.
fn with_network(
    ctx: &Context,
    mut others: watch::Receiver<Annotations>,
    mut tunnels: watch::Receiver<Vec<String>>,
    mut policy: watch::Receiver<Option<NodeStatus>>,
) -> watch::Receiver<Annotations> {
    let network = match ctx.config.pod_network {
        PodNetwork::Vxlan => "vxlan",
        PodNetwork::Direct => "direct",
        PodNetwork::None => "",
    };
    let mut own = Annotations::from([(POD_NETWORK_ANNOTATION.into(), network.into())]);
    if network.is_empty() {
        own.insert(POLICY_ANNOTATION.into(), String::new());
    }
    policy.mark_changed();
    if !ctx.config.tunnel {
        own.insert(TUNNEL_ANNOTATION.into(), String::new());
    }
    let merged = |own: &Annotations, others: &mut watch::Receiver<Annotations>| {
        let mut all = others.borrow_and_update().clone();
        all.extend(own.clone());
        all
    };
    let (sender, receiver) = watch::channel(merged(&own, &mut others));
    let merge = async move {
        loop {
            // Masters wait for an announced tunnel, so it is announced only once one has worked.
            let opened = async { tunnels.wait_for(|open| !open.is_empty()).await.is_ok() };
            tokio::select! {
                Ok(()) = others.changed() => {}
                Ok(()) = policy.changed() => {
                    let status = *policy.borrow();
                    own.extend(status.map(|it| (POLICY_ANNOTATION.into(), it.as_str().into())));
                }
                true = opened, if !own.contains_key(TUNNEL_ANNOTATION) => {
                    own.insert(TUNNEL_ANNOTATION.into(), "true".into());
                }
                else => return,
            }
            sender.send_replace(merged(&own, &mut others));
        }
    };
    let duty = Duty::new("node-annotations", "collect the Node's annotations");
    ctx.keep(duty, |evidence| evidence.each_poll(merge));
    receiver
}

struct Reclaim {
    local_path: Arc<local_path::LocalPath>,
    workers: Workers,
    images: Images,
    runtime: Arc<dyn Runtime>,
    table: PodTable,
}

#[async_trait]
impl Reclaimer for Reclaim {
    async fn evict(&self, uid: &str, message: String, grace: Duration) {
        self.workers.evict(uid, message, grace, true).await;
    }

    async fn evict_over_limit(&self, uid: &str, message: String, grace: Duration) {
        self.workers.evict(uid, message, grace, false).await;
    }

    async fn make_room(&self) {
        self.local_path.make_room().await;
    }

    async fn reclaim_disk(&self) -> bool {
        let pods = self.table.list();
        let mut dead = self
            .runtime
            .list_containers(None)
            .await
            .unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot list dead containers");
                Vec::new()
            });
        // Their exits are on record, and their logs stay.
        dead.retain(|one| {
            pods.iter()
                .any(|entry| terminated_ids(&entry.pod).any(|id| id == one.id))
        });
        let mut has_removed = false;
        for container in dead {
            match self.runtime.remove_container(&container.id).await {
                Ok(()) => has_removed = true,
                Err(error) => {
                    tracing::warn!(id = container.id, %error, "cannot remove a dead container")
                }
            }
        }
        self.images.remove_unused().await;
        has_removed
    }
}

struct Metrics {
    policies: Policies,
    stats: Stats,
    prober: Prober,
    dra: Dra,
    volumes: Volumes,
}

#[async_trait]
impl Pages for Metrics {
    async fn summary(&self, only_cpu_and_memory: bool) -> Vec<u8> {
        let external = match only_cpu_and_memory {
            true => Vec::new(),
            false => self.volumes.usage().await,
        };
        self.stats.summary(only_cpu_and_memory, external).await
    }

    async fn resource_metrics(&self) -> String {
        self.stats.resource_metrics().await
    }

    async fn cadvisor_metrics(&self) -> String {
        self.stats.cadvisor_metrics().await
    }

    async fn component_metrics(&self) -> String {
        let mut page = self.volumes.metrics().await;
        self.dra.write_metrics(&mut page);
        self.policies.write_metrics(&mut page);
        page
    }

    async fn network_policy(&self) -> io::Result<Option<Report>> {
        self.policies.report().await
    }

    fn probe_metrics(&self) -> String {
        self.prober.metrics()
    }
}
