//! The Node that the agent wants, and the patches that lead there. Labels, annotations, conditions
//! and extended resources of other writers are kept.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use api::minor::Minor;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerImage, Node, NodeCondition, NodeSpec, NodeStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use node_base::config::Config;
use node_base::context::Amounts;
use node_base::network_health::NetworkState;
use node_base::volumes_in_use::Usage;
use serde_json::{Map, Value, json};

use super::shared_fields::{
    initial_taints, provided_ips, wanted_addresses, wanted_network_condition,
};
use super::{Health, duties};
use crate::devices::DeviceCounts;
use crate::machine::Machine;
use crate::node_objects::{
    Condition, FEATURES, MANAGED_ATTACH, Pressure, architecture, conditions,
};
use crate::resources::amounts::{HUGEPAGES, amount, is_extended, quantity};
use crate::runtime::Capabilities;

type Quantities = BTreeMap<String, Quantity>;

/// Everything that the node reports. What is `None` is not known yet and stays as the Node has it.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Facts {
    pub(super) config: Arc<Config>,
    pub(super) machine: Arc<Machine>,
    /// What the cluster serves. No kubelet may be newer.
    pub(super) minor: Option<Minor>,
    pub(super) devices: Option<DeviceCounts>,
    pub(super) node_ips: Vec<IpAddr>,
    pub(super) network: NetworkState,
    pub(super) health: Health,
    pub(super) volumes_in_use: Option<Usage>,
    pub(super) is_shutting_down: bool,
    pub(super) pressure: Pressure,
    pub(super) capabilities: Option<Arc<Capabilities>>,
    pub(super) images: Option<Arc<Vec<ContainerImage>>>,
    pub(super) annotations: BTreeMap<String, String>,
    /// Of the agent's duties, as one message.
    pub(super) findings: String,
}

impl Facts {
    /// The Node to register, complete with its status.
    pub(super) fn new_node(&self, now: Timestamp) -> Result<Node, serde_json::Error> {
        let mut annotations = self.annotations(true);
        annotations.retain(|_, value| !value.is_empty());
        let status = self.status_changes(&Node::default(), true, now);
        Ok(Node {
            metadata: ObjectMeta {
                name: Some(self.config.name.clone()),
                labels: Some(self.labels(true)),
                annotations: Some(annotations),
                ..Default::default()
            },
            spec: Some(NodeSpec {
                taints: Some(initial_taints(&self.config)),
                provider_id: self.config.provider_id.clone(),
                ..Default::default()
            }),
            status: Some(client::from_value(status.into())?),
        })
    }

    /// A merge patch of labels and annotations, if any differ. Those that administrators may
    /// override are applied only when `is_first` since the agent started.
    pub(super) fn metadata_patch(&self, node: &Node, is_first: bool) -> Option<Value> {
        let current = |map: &Option<BTreeMap<String, String>>, key: &String| {
            map.as_ref().and_then(|map| map.get(key)).cloned()
        };
        let mut labels = self.labels(is_first);
        labels.retain(|key, value| current(&node.metadata.labels, key).as_ref() != Some(value));
        let annotations: BTreeMap<String, Option<String>> = self
            .annotations(is_first)
            .into_iter()
            .map(|(key, value)| (key, (!value.is_empty()).then_some(value)))
            .filter(|(key, value)| current(&node.metadata.annotations, key) != *value)
            .collect();
        let has_changes = !labels.is_empty() || !annotations.is_empty();
        has_changes.then(|| json!({ "metadata": { "labels": labels, "annotations": annotations } }))
    }

    /// A merge patch of the status, if it differs or a report `is_due`. It replaces whole lists, so
    /// it applies only to this version of the Node.
    pub(super) fn status_patch(&self, node: &Node, is_due: bool, now: Timestamp) -> Option<Value> {
        let changes = self.status_changes(node, is_due, now);
        let metadata = json!({ "resourceVersion": node.metadata.resource_version });
        (!changes.is_empty()).then(|| json!({ "metadata": metadata, "status": changes }))
    }

    fn labels(&self, is_first: bool) -> BTreeMap<String, String> {
        let mut labels = BTreeMap::new();
        if is_first {
            labels.insert("kubernetes.io/hostname".into(), self.config.name.clone());
            labels.extend(self.config.labels.clone());
        }
        for prefix in ["kubernetes.io", "beta.kubernetes.io"] {
            labels.insert(format!("{prefix}/os"), "linux".into());
            labels.insert(format!("{prefix}/arch"), architecture().into());
        }
        labels
    }

    fn annotations(&self, is_first: bool) -> BTreeMap<String, String> {
        let mut annotations = self.annotations.clone();
        annotations.extend(provided_ips(&self.config));
        annotations.extend(is_first.then(|| (MANAGED_ATTACH.into(), "true".into())));
        annotations
    }

    /// The fields that differ. Any change also renews the heartbeat of the conditions.
    fn status_changes(&self, node: &Node, is_due: bool, now: Timestamp) -> Map<String, Value> {
        let none = NodeStatus::default();
        let old = node.status.as_ref().unwrap_or(&none);
        let mut changes = self.descriptive_fields(old);
        let current = json!(old);
        changes.retain(|field, wanted| !contains(&current[field], wanted));
        let listed = old.volumes_in_use.as_deref().unwrap_or_default();
        let in_use = self
            .volumes_in_use
            .as_ref()
            .and_then(|usage| usage.change(listed));
        changes.extend(in_use.map(|all| ("volumesInUse".into(), json!(all))));
        let addresses = wanted_addresses(&self.config, &self.node_ips, node);
        changes.extend(addresses.map(|all| ("addresses".into(), json!(all))));
        let mut own = self.devices.clone().unwrap_or_default();
        own.capacity.extend(self.machine.capacity.clone());
        own.allocatable.extend(self.machine.allocatable.clone());
        for (field, current, own) in [
            ("capacity", &old.capacity, &own.capacity),
            ("allocatable", &old.allocatable, &own.allocatable),
        ] {
            let mut patch = resource_changes(current.as_ref(), own, old.capacity.as_ref());
            // A copy of the capacity could declare a plugin's unhealthy devices allocatable.
            patch.retain(|name, _| self.devices.is_some() || !is_extended(name));
            changes.extend((!patch.is_empty()).then(|| (field.into(), json!(patch))));
        }
        let error = self.error();
        let mut wanted = conditions(self.pressure, error.as_deref()).to_vec();
        // Pressure is not measured before the runtime has responded.
        wanted.retain(|one| self.capabilities.is_some() || one.kind == "Ready");
        wanted.extend(wanted_network_condition(&self.network, node));
        wanted.extend(duties::wanted_condition(&self.findings, node));
        let current = old.conditions.as_deref().unwrap_or_default();
        let is_reported = |wanted: &Condition<'_>| current.iter().any(|one| says(one, wanted));
        if is_due || !changes.is_empty() || !wanted.iter().all(is_reported) {
            changes.insert("conditions".into(), json!(merged(current, &wanted, now)));
        }
        changes
    }

    fn error(&self) -> Option<String> {
        if self.is_shutting_down {
            return Some("node is shutting down".into());
        }
        match (&self.health.runtime_error, &self.health.network_error) {
            (Some(runtime), Some(network)) => Some(format!("[{runtime}, {network}]")),
            (runtime, network) => runtime.clone().or_else(|| network.clone()),
        }
    }

    /// The fields of the status that only the node writes.
    fn descriptive_fields(&self, old: &NodeStatus) -> Map<String, Value> {
        let reported = || old.node_info.as_ref()?.kubelet_version.parse().ok();
        let minor = self.minor.or_else(reported).unwrap_or(Minor::OLDEST);
        let (config, machine) = (&self.config, &self.machine);
        let mut info = json!({
            "architecture": architecture(),
            "bootID": machine.boot_id,
            "kernelVersion": machine.kernel_version,
            "kubeProxyVersion": "",
            "kubeletVersion": client::release::kubelet_version(&minor.release(), self.config.release),
            "machineID": machine.machine_id,
            "operatingSystem": "linux",
            "osImage": machine.os_image,
            "swap": (machine.swap_bytes > 0).then(|| json!({ "capacity": machine.swap_bytes })),
            "systemUUID": machine.system_uuid,
        });
        let mut fields = Map::new();
        let mut set = |name: &str, value| fields.insert(name.into(), value);
        set(
            "daemonEndpoints",
            json!({ "kubeletEndpoint": { "Port": config.port } }),
        );
        set("declaredFeatures", json!(FEATURES));
        if let Some(images) = &self.images {
            set("images", json!(**images));
        }
        if let Some(runtime) = &self.capabilities {
            let version = format!("{}://{}", runtime.name, runtime.version);
            info["containerRuntimeVersion"] = version.into();
            let policy = runtime.features.supplemental_groups_policy;
            set("features", json!({ "supplementalGroupsPolicy": policy }));
            set("runtimeHandlers", runtime_handlers(runtime));
        }
        set("nodeInfo", info);
        fields
    }
}

fn runtime_handlers(runtime: &Capabilities) -> Value {
    let mut names: Vec<&str> = runtime.handlers.iter().map(|one| &*one.name).collect();
    names.sort_unstable();
    let handler = |name| {
        let features = runtime.handler(name);
        let features = json!({
            "recursiveReadOnlyMounts": features.recursive_read_only_mounts,
            "userNamespaces": features.user_namespaces,
        });
        json!({ "name": name, "features": features })
    };
    names.into_iter().map(handler).collect()
}

/// Whether `wanted`, as a merge patch, would change nothing. Servers omit empty lists and strings.
fn contains(current: &Value, wanted: &Value) -> bool {
    match wanted {
        Value::Object(fields) => fields.iter().all(|(key, one)| contains(&current[key], one)),
        Value::Array(items) => {
            let current = current.as_array().map_or(&[][..], Vec::as_slice);
            current.len() == items.len() && current.iter().zip(items).all(|(a, b)| contains(a, b))
        }
        Value::String(text) => current.as_str().unwrap_or_default() == text,
        _ => current == wanted,
    }
}

/// The merge patch that turns a resource list into the node's `own` amounts plus what others have
/// added to its `capacity`.
fn resource_changes(
    current: Option<&Quantities>,
    own: &Amounts,
    capacity: Option<&Quantities>,
) -> BTreeMap<String, Option<Quantity>> {
    let mut wanted = capacity.cloned().unwrap_or_default();
    wanted.retain(|name, _| !name.starts_with(HUGEPAGES));
    wanted.extend(
        own.iter()
            .map(|(name, one)| (name.clone(), quantity(name, *one))),
    );
    let mut changes = BTreeMap::new();
    for (name, current) in current.into_iter().flatten() {
        match wanted.remove(name) {
            Some(one) if amount(name, &one.0) == amount(name, &current.0) => {}
            other => drop(changes.insert(name.clone(), other)),
        }
    }
    changes.extend(wanted.into_iter().map(|(name, one)| (name, Some(one))));
    changes
}

fn says(reported: &NodeCondition, wanted: &Condition<'_>) -> bool {
    reported.type_ == wanted.kind
        && reported.status == wanted.status
        && reported.reason.as_deref() == Some(wanted.reason)
        && reported.message.as_deref().unwrap_or_default() == wanted.message
}

fn merged(current: &[NodeCondition], own: &[Condition<'_>], now: Timestamp) -> Vec<NodeCondition> {
    let mut all = current.to_vec();
    for wanted in own {
        let mut condition = NodeCondition {
            type_: wanted.kind.into(),
            status: wanted.status.into(),
            reason: Some(wanted.reason.into()),
            message: Some(wanted.message.into()),
            last_heartbeat_time: Some(Time(now)),
            last_transition_time: Some(Time(now)),
        };
        match all.iter_mut().find(|one| one.type_ == wanted.kind) {
            Some(old) => {
                if old.status == condition.status {
                    condition.last_transition_time = old.last_transition_time.take();
                }
                *old = condition;
            }
            None => {
                // Scripts take the last condition for `Ready`.
                let ready = all.iter().position(|one| one.type_ == "Ready");
                all.insert(ready.unwrap_or(all.len()), condition);
            }
        }
    }
    all
}

/// The reasons of the events for the node's own conditions that changed their status.
pub(super) fn transitions(old: Option<&Node>, new: &Node) -> Vec<String> {
    fn all(node: Option<&Node>) -> impl Iterator<Item = &NodeCondition> {
        let conditions = node.and_then(|node| node.status.as_ref()?.conditions.as_ref());
        conditions.into_iter().flatten()
    }
    let is_new = |new: &&NodeCondition| {
        !all(old).any(|old| old.type_ == new.type_ && old.status == new.status)
    };
    let reason = |condition: &NodeCondition| {
        let suffix = condition.reason.as_ref()?.strip_prefix("Kubelet")?;
        Some(format!("Node{suffix}"))
    };
    all(Some(new)).filter(is_new).filter_map(reason).collect()
}
