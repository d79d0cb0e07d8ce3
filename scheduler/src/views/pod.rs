//! Pods, with what they ask for summed up.

mod extended;

use std::collections::BTreeMap;

use api::quota::{Amount, peak};
use client::in_tree::{Plugin, Source, Sources};
use client::{CompactMeta, Interned, MetaFields};
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Deserialize;

use super::{Labels, Requests};
pub use extended::{Extended, OF_CLASS};

/// What scoring assumes of a container that does not say how much cpu it wants: 0.1 cores.
const DEFAULT_MILLI_CPU: i64 = 100;
/// And how much memory.
const DEFAULT_MEMORY: i64 = 200 << 20;

/// A pod as the scheduler sees it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(from = "Raw")]
pub struct Pod {
    /// Without annotations.
    pub metadata: CompactMeta,
    /// Its labels.
    pub labels: Labels,
    /// The node it is bound to, empty while it is pending.
    pub node_name: String,
    /// When its node began to run it.
    pub start_time: Option<Time>,
    /// Node, pod and anti-affinity. That of a DaemonSet's pod is unique.
    pub affinity: Option<Interned<core::Affinity>>,
    shared: Interned<Shared>,
}

client::deref_to_shared!(Pod, Shared);

/// The part of a pod that its replicas usually share.
#[derive(Debug, Clone, Default, PartialEq, Hash)]
pub struct Shared {
    /// status.nominatedNodeName, empty if there is none.
    pub nominated_node: String,
    /// Which profile schedules it.
    pub scheduler_name: String,
    /// spec.priority, 0 if it is not set.
    pub priority: i32,
    /// spec.preemptionPolicy is Never.
    pub never_preempts: bool,
    /// Succeeded or Failed: it uses nothing any more.
    pub is_terminal: bool,
    /// What it occupies: containers, sidecars, init containers, overhead, pod-level resources, and
    /// while it is resized whatever is larger.
    pub requests: Requests,
    /// cpu and memory as scoring counts them: with defaults for containers that name none.
    pub assumed: (i64, i64),
    /// What containers ask for of resources that devices may serve, while no node is chosen.
    pub extended: Box<[Extended]>,
    /// Ports of the node.
    pub ports: Box<[HostPort]>,
    /// Labels that its node must have.
    pub node_selector: BTreeMap<String, String>,
    /// Taints that it tolerates.
    pub tolerations: Interned<Vec<core::Toleration>>,
    /// Its own spread constraints.
    pub spread: Interned<Vec<core::TopologySpreadConstraint>>,
    /// Names of gates that keep it from being scheduled.
    pub gates: Box<[String]>,
    /// Volumes that matter for placement.
    pub volumes: Box<[Volume]>,
    /// Dynamic resources that it uses.
    pub claims: Box<[Claim]>,
    /// Images of containers, init containers and image volumes.
    pub images: Box<[String]>,
    /// How many containers and init containers it has.
    pub containers: usize,
    /// Features that its node must have declared.
    pub needed_features: Box<[&'static str]>,
    /// It projects a `clusterTrustBundle` or a `podCertificate`.
    pub has_certificate_volumes: bool,
    /// The condition PodScheduled, while it is not True.
    pub scheduled: Option<Box<Condition>>,
    /// Being deleted because the scheduler preempted it.
    pub is_preempted: bool,
}

/// A port on the node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct HostPort {
    /// An address of the node; empty or 0.0.0.0 for all.
    pub ip: String,
    /// TCP, UDP or SCTP.
    pub protocol: String,
    /// The port.
    pub port: i32,
}

impl HostPort {
    /// Whether both cannot be had at once.
    pub fn conflicts(&self, other: &HostPort) -> bool {
        let is_any = |ip: &str| ip.is_empty() || ip == "0.0.0.0";
        self.port == other.port
            && self.protocol == other.protocol
            && (is_any(&self.ip) || is_any(&other.ip) || self.ip == other.ip)
    }
}

/// A volume that matters for placement.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Volume {
    /// A claim of the pod's namespace.
    Claim(String),
    /// A claim that is made for the pod, by its name.
    Ephemeral(String),
    /// A driver's volume without a claim.
    Csi(String),
    /// A disk that not everybody can use at once.
    Disk(Disk),
    /// A volume of a plugin that a driver took over; it may be a disk as well.
    Migrated(Migrated),
}

/// A volume that a driver has taken over, on nodes that have drivers.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Migrated {
    /// The pod's name for it.
    pub name: String,
    /// The plugin.
    pub plugin: Plugin,
    /// What the driver calls it, or why it has no name for it.
    pub handle: Result<String, String>,
}

impl Volume {
    /// The name of the claim behind it and whether it is the pod's own.
    pub fn claim(&self) -> Option<(&str, bool)> {
        match self {
            Volume::Claim(claim) => Some((claim, false)),
            Volume::Ephemeral(claim) => Some((claim, true)),
            Volume::Csi(_) | Volume::Disk(_) | Volume::Migrated(_) => None,
        }
    }
}

/// A disk of the kinds that exclude each other on one node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Disk {
    /// gcePersistentDisk.
    Gce {
        /// The disk.
        name: String,
        /// Mounted without writing.
        read_only: bool,
    },
    /// awsElasticBlockStore.
    Aws {
        /// The volume.
        id: String,
    },
    /// iscsi.
    Iscsi {
        /// The target.
        iqn: String,
        /// Mounted without writing.
        read_only: bool,
    },
    /// rbd.
    Rbd {
        /// The Ceph cluster.
        monitors: Vec<String>,
        /// Its pool.
        pool: String,
        /// The image in it.
        image: String,
        /// Mounted without writing.
        read_only: bool,
    },
}

/// A reference to a ResourceClaim.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Claim {
    /// Its name within the pod.
    pub name: String,
    /// The object; None until the controller made it from a template.
    pub claim: Option<String>,
    /// Made for this pod.
    pub is_own: bool,
    /// The status says that none is needed.
    pub is_unneeded: bool,
}

/// A condition as last written.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Condition {
    /// True, False or Unknown.
    pub status: String,
    /// One word.
    pub reason: String,
    /// For people.
    pub message: String,
}

client::view!(Pod, core::Pod, CompactMeta);

impl Pod {
    /// Its unique id.
    pub fn uid(&self) -> &str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }

    /// Its name.
    pub fn name(&self) -> &str {
        self.metadata.name().unwrap_or_default()
    }

    /// Its namespace.
    pub fn namespace(&self) -> &str {
        self.metadata.namespace().unwrap_or_default()
    }

    /// Whether a node has been chosen and told.
    pub fn is_assigned(&self) -> bool {
        !self.node_name.is_empty()
    }

    /// Whether it takes room on a node, if only by being nominated for it.
    pub fn occupies_node(&self) -> bool {
        self.is_assigned() || !self.nominated_node.is_empty()
    }

    /// Whether it is on its way out.
    pub fn is_terminating(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Terms that pods near it must fulfil.
    pub fn required_affinity(&self) -> &[core::PodAffinityTerm] {
        let affinity = self.affinity.as_ref();
        let of_pods = affinity.and_then(|one| one.pod_affinity.as_ref());
        let terms = of_pods.and_then(|one| {
            one.required_during_scheduling_ignored_during_execution
                .as_deref()
        });
        terms.unwrap_or_default()
    }

    /// Terms that no pod near it may fulfil.
    pub fn required_anti_affinity(&self) -> &[core::PodAffinityTerm] {
        let affinity = self.affinity.as_ref();
        let of_pods = affinity.and_then(|one| one.pod_anti_affinity.as_ref());
        let terms = of_pods.and_then(|one| {
            one.required_during_scheduling_ignored_during_execution
                .as_deref()
        });
        terms.unwrap_or_default()
    }
}

#[derive(Deserialize)]
struct Raw {
    metadata: CompactMeta,
    #[serde(default)]
    spec: RawSpec,
    #[serde(default)]
    status: RawStatus,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct RawSpec {
    node_name: String,
    scheduler_name: String,
    priority: Option<i32>,
    preemption_policy: Option<String>,
    containers: Vec<RawContainer>,
    init_containers: Vec<RawContainer>,
    resources: Option<RawResources>,
    overhead: BTreeMap<String, Quantity>,
    affinity: Option<Interned<core::Affinity>>,
    node_selector: BTreeMap<String, String>,
    tolerations: Interned<Vec<core::Toleration>>,
    topology_spread_constraints: Interned<Vec<core::TopologySpreadConstraint>>,
    scheduling_gates: Vec<core::PodSchedulingGate>,
    volumes: Vec<RawVolume>,
    resource_claims: Vec<core::PodResourceClaim>,
    host_network: bool,
    host_users: Option<bool>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct RawContainer {
    name: String,
    image: String,
    restart_policy: Option<String>,
    restart_policy_rules: Vec<core::ContainerRestartRule>,
    resources: RawResources,
    ports: Vec<RawPort>,
}

impl RawContainer {
    fn is_sidecar(&self) -> bool {
        self.restart_policy.as_deref() == Some("Always")
    }
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawResources {
    requests: BTreeMap<String, Quantity>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct RawPort {
    host_port: i32,
    #[serde(rename = "hostIP")]
    host_ip: String,
    protocol: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct RawVolume {
    name: String,
    persistent_volume_claim: Option<RawClaimVolume>,
    ephemeral: Option<serde::de::IgnoredAny>,
    image: Option<RawImage>,
    csi: Option<RawCsi>,
    gce_persistent_disk: Option<Box<Source>>,
    aws_elastic_block_store: Option<Box<Source>>,
    azure_disk: Option<Box<Source>>,
    cinder: Option<Box<Source>>,
    portworx_volume: Option<Box<Source>>,
    iscsi: Option<RawIscsi>,
    rbd: Option<RawRbd>,
    projected: Option<RawProjected>,
}

#[derive(Deserialize)]
struct RawProjected {
    sources: Option<Vec<RawProjection>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawProjection {
    cluster_trust_bundle: Option<serde::de::IgnoredAny>,
    pod_certificate: Option<serde::de::IgnoredAny>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct RawClaimVolume {
    claim_name: String,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawImage {
    reference: String,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawCsi {
    driver: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct RawIscsi {
    iqn: String,
    read_only: bool,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct RawRbd {
    monitors: Vec<String>,
    pool: String,
    image: String,
    read_only: bool,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct RawStatus {
    phase: String,
    nominated_node_name: String,
    start_time: Option<Time>,
    conditions: Vec<RawCondition>,
    container_statuses: Vec<RawContainerStatus>,
    init_container_statuses: Vec<RawContainerStatus>,
    resources: Option<RawResources>,
    allocated_resources: BTreeMap<String, Quantity>,
    resource_claim_statuses: Vec<core::PodResourceClaimStatus>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawCondition {
    r#type: String,
    status: String,
    reason: String,
    message: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct RawContainerStatus {
    name: String,
    resources: Option<RawResources>,
    allocated_resources: BTreeMap<String, Quantity>,
}

impl From<Raw> for Pod {
    fn from(mut raw: Raw) -> Self {
        raw.metadata.annotations = Interned::default();
        let requests = requests(&raw, false);
        let with_defaults = self::requests(&raw, true);
        let condition = |of: &str| raw.status.conditions.iter().find(|one| one.r#type == of);
        let scheduled = condition("PodScheduled").filter(|one| one.status != "True");
        let is_preempted = raw.metadata.deletion_timestamp.is_some()
            && condition("DisruptionTarget")
                .is_some_and(|one| one.status == "True" && one.reason == "PreemptionByScheduler");
        let (spec, is_pending) = (&raw.spec, raw.spec.node_name.is_empty());
        let images = || {
            let containers = spec.init_containers.iter().chain(&spec.containers);
            let volumes = spec.volumes.iter().filter_map(|one| one.image.as_ref());
            containers
                .map(|one| one.image.clone())
                .chain(volumes.map(|one| one.reference.clone()))
                .collect()
        };
        let shared = Shared {
            extended: if is_pending {
                extended::extended(spec)
            } else {
                Box::default()
            },
            ports: ports(spec),
            volumes: volumes(&raw.metadata, spec),
            claims: claims(&raw),
            needed_features: needed_features(spec),
            has_certificate_volumes: has_certificate_volumes(spec),
            // Only choosing a node needs them.
            images: if is_pending { images() } else { Box::default() },
            containers: spec.init_containers.len() + spec.containers.len(),
            scheduled: scheduled.map(|one| {
                Box::new(Condition {
                    status: one.status.clone(),
                    reason: one.reason.clone(),
                    message: one.message.clone(),
                })
            }),
            is_preempted,
            requests,
            assumed: (with_defaults.cpu, with_defaults.memory),
            priority: spec.priority.unwrap_or(0),
            never_preempts: spec.preemption_policy.as_deref() == Some("Never"),
            is_terminal: matches!(&*raw.status.phase, "Succeeded" | "Failed"),
            gates: spec
                .scheduling_gates
                .iter()
                .map(|gate| gate.name.clone())
                .collect(),
            nominated_node: raw.status.nominated_node_name,
            scheduler_name: raw.spec.scheduler_name,
            node_selector: raw.spec.node_selector,
            tolerations: raw.spec.tolerations,
            spread: raw.spec.topology_spread_constraints,
        };
        Pod {
            labels: Labels(raw.metadata.labels.clone()),
            metadata: raw.metadata,
            node_name: raw.spec.node_name,
            start_time: raw.status.start_time,
            affinity: raw.spec.affinity,
            shared: Interned::new(shared),
        }
    }
}

/// Upstream's rules, as far as they concern the choice of a node.
fn needed_features(spec: &RawSpec) -> Box<[&'static str]> {
    let mut containers = spec.init_containers.iter().chain(&spec.containers);
    let restarts_all = containers.any(|container| {
        let mut rules = container.restart_policy_rules.iter();
        rules.any(|rule| rule.action == "RestartAllContainers")
    });
    let has_own_users = spec.host_network && spec.host_users == Some(false);
    let rules = [
        (restarts_all, "RestartAllContainersOnContainerExits"),
        (has_own_users, "UserNamespacesHostNetworkSupport"),
    ];
    let needed = rules.into_iter().filter(|(is_needed, _)| *is_needed);
    needed.map(|(_, feature)| feature).collect()
}

fn has_certificate_volumes(spec: &RawSpec) -> bool {
    let projected = spec.volumes.iter().flat_map(|volume| &volume.projected);
    let mut sources = projected.flat_map(|volume| &volume.sources).flatten();
    sources.any(|one| one.cluster_trust_bundle.is_some() || one.pod_certificate.is_some())
}

fn ports(spec: &RawSpec) -> Box<[HostPort]> {
    let sidecars = spec.init_containers.iter().filter(|one| one.is_sidecar());
    sidecars
        .chain(&spec.containers)
        .flat_map(|container| &container.ports)
        .filter(|port| port.host_port > 0)
        .map(|port| HostPort {
            ip: port.host_ip.clone(),
            protocol: match &*port.protocol {
                "" => "TCP".to_string(),
                protocol => protocol.to_string(),
            },
            port: port.host_port,
        })
        .collect()
}

fn volumes(pod: &CompactMeta, spec: &RawSpec) -> Box<[Volume]> {
    let known = spec.volumes.iter().filter_map(|volume| {
        if let Some(claim) = &volume.persistent_volume_claim {
            return Some(Volume::Claim(claim.claim_name.clone()));
        }
        if volume.ephemeral.is_some() {
            return Some(Volume::Ephemeral(format!(
                "{}-{}",
                pod.name().unwrap_or_default(),
                volume.name
            )));
        }
        if let Some(csi) = &volume.csi {
            return Some(Volume::Csi(csi.driver.clone()));
        }
        disk(volume).map(Volume::Disk)
    });
    let migrated = spec
        .volumes
        .iter()
        .filter_map(|volume| migrated(pod, volume));
    known.chain(migrated.map(Volume::Migrated)).collect()
}

fn migrated(pod: &CompactMeta, volume: &RawVolume) -> Option<Migrated> {
    let sources = Sources {
        aws_elastic_block_store: volume.aws_elastic_block_store.clone(),
        azure_disk: volume.azure_disk.clone(),
        cinder: volume.cinder.clone(),
        gce_persistent_disk: volume.gce_persistent_disk.clone(),
        portworx_volume: volume.portworx_volume.clone(),
        ..Sources::default()
    };
    let found = sources.found()?;
    Some(Migrated {
        name: volume.name.clone(),
        plugin: found.plugin,
        handle: found.inline_handle(pod.namespace().unwrap_or_default(), &volume.name),
    })
}

fn disk(volume: &RawVolume) -> Option<Disk> {
    if let Some(gce) = &volume.gce_persistent_disk {
        let (name, read_only) = (gce.pd_name.clone(), gce.read_only);
        return Some(Disk::Gce { name, read_only });
    }
    if let Some(aws) = &volume.aws_elastic_block_store {
        let id = aws.volume_id.clone();
        return Some(Disk::Aws { id });
    }
    if let Some(iscsi) = &volume.iscsi {
        let (iqn, read_only) = (iscsi.iqn.clone(), iscsi.read_only);
        return Some(Disk::Iscsi { iqn, read_only });
    }
    volume.rbd.as_ref().map(|rbd| Disk::Rbd {
        monitors: rbd.monitors.clone(),
        pool: rbd.pool.clone(),
        image: rbd.image.clone(),
        read_only: rbd.read_only,
    })
}

fn claims(raw: &Raw) -> Box<[Claim]> {
    let of = |claim: &core::PodResourceClaim| {
        let statuses = &raw.status.resource_claim_statuses;
        let status = statuses.iter().find(|one| one.name == claim.name);
        let made = status.and_then(|status| status.resource_claim_name.clone());
        Claim {
            name: claim.name.clone(),
            is_own: claim.resource_claim_template_name.is_some(),
            is_unneeded: claim.resource_claim_name.is_none() && status.is_some() && made.is_none(),
            claim: claim.resource_claim_name.clone().or(made),
        }
    };
    raw.spec.resource_claims.iter().map(of).collect()
}

/// The sum over containers and init containers, replaced by pod-level resources where they are
/// set, plus overhead. `with_defaults` counts what containers leave unsaid as scoring does.
fn requests(raw: &Raw, with_defaults: bool) -> Requests {
    let of = |container: &RawContainer, may_be_resized: bool| {
        let mut requests = Requests::of(&container.resources.requests);
        if may_be_resized {
            resized(raw, container, &mut requests);
        }
        if with_defaults {
            let known = &container.resources.requests;
            if !known.contains_key("cpu") {
                requests.cpu = requests.cpu.max(DEFAULT_MILLI_CPU);
            }
            if !known.contains_key("memory") {
                requests.memory = requests.memory.max(DEFAULT_MEMORY);
            }
        }
        requests
    };
    let regular = raw.spec.containers.iter().map(|one| of(one, true));
    let init = raw.spec.init_containers.iter();
    let init = init.map(|one| (of(one, one.is_sidecar()), one.is_sidecar()));
    let mut total = peak(regular, init);
    pod_level(raw, &mut total);
    total.add(&Requests::of(&raw.spec.overhead));
    total
}

fn is_infeasible(raw: &Raw) -> bool {
    let pending = raw
        .status
        .conditions
        .iter()
        .find(|one| one.r#type == "PodResizePending");
    pending.is_some_and(|one| one.reason == "Infeasible")
}

/// While a container is resized it counts with the most of what is wanted, promised and in force.
fn resized(raw: &Raw, container: &RawContainer, requests: &mut Requests) {
    let status = &raw.status;
    let statuses = status
        .container_statuses
        .iter()
        .chain(&status.init_container_statuses);
    let found = statuses.into_iter().find(|one| one.name == container.name);
    let Some((status, resources)) = found.and_then(|one| one.resources.as_ref().map(|r| (one, r)))
    else {
        return;
    };
    if is_infeasible(raw) {
        *requests = Requests::default();
    }
    requests.raise(&Requests::of(&resources.requests));
    requests.raise(&Requests::of(&status.allocated_resources));
}

/// Pod-level requests stand for the sum of the containers', resource by resource.
fn pod_level(raw: &Raw, total: &mut Requests) {
    let Some(resources) = &raw.spec.resources else {
        return;
    };
    let wanted = Requests::of(&resources.requests);
    let mut effective = wanted.clone();
    if let Some(actual) = &raw.status.resources {
        if is_infeasible(raw) {
            effective = Requests::default();
        }
        effective.raise(&Requests::of(&actual.requests));
        effective.raise(&Requests::of(&raw.status.allocated_resources));
    }
    for name in resources.requests.keys() {
        if name == "cpu" || name == "memory" || name.starts_with("hugepages-") {
            total.set(name, effective.get(name));
        }
    }
}

#[cfg(test)]
mod tests;
