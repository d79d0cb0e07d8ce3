//! The document of `/stats/summary`, in the kubelet's `stats/v1alpha1` format.

use api::minor::Minor;
use client::View;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

use super::network::{Interface, interfaces};
use super::sample::{ContainerSample, Group, PodSample, Sample};
use super::storage::{ExternalVolume, Filesystem, PodStorage, Storage, Usage};
use super::{readable, signals};
use crate::machine::{Machine, usable_memory};

/// The interface whose counters also appear at the top of `network`.
const DEFAULT_INTERFACE: &str = "eth0";

struct Renderer<'a> {
    machine: &'a Machine,
    time: Time,
    /// Network counters are not part of the sample, but read now.
    now: Time,
    /// `None` if only CPU and memory are wanted.
    storage: Option<&'a Storage>,
    external: &'a [ExternalVolume],
}

/// Blocks. Pods are serialized one by one, so that only one is held as a tree.
pub(super) fn render(
    node_name: &str,
    machine: &Machine,
    minor: Minor,
    sample: &Sample,
    storage: Option<&Storage>,
    external: &[ExternalVolume],
    now: Timestamp,
) -> Vec<u8> {
    let renderer = Renderer {
        machine,
        now: Time(now),
        time: Time(sample.time),
        storage,
        external,
    };
    let node = text(renderer.node(node_name, sample, minor));
    let pods = sample.pods.iter().map(|pod| text(renderer.pod(pod)));
    let pods = pods.collect::<Vec<_>>().join(",");
    format!(r#"{{"node":{node},"pods":[{pods}]}}"#).into_bytes()
}

/// Serializes a value without its nulls, which stand for what could not be read.
fn text(mut value: Value) -> String {
    fn prune(value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(prune),
            Value::Object(fields) => fields.retain(|_, field| {
                prune(field);
                !field.is_null()
            }),
            _ => {}
        }
    }
    prune(&mut value);
    value.to_string()
}

impl Renderer<'_> {
    fn node(&self, name: &str, sample: &Sample, minor: Minor) -> Value {
        let capacity = usable_memory(&self.machine.capacity, minor);
        let named = |name: &str, group| {
            let mut container = self.group(group);
            container["name"] = name.into();
            container
        };
        let mut system = vec![named("pods", &sample.all_pods)];
        system.extend(sample.agent.iter().map(|agent| named("kubelet", agent)));
        let mut node = self.group(&sample.node);
        node["nodeName"] = name.into();
        node["systemContainers"] = system.into();
        if let Some(memory) = sample.node.memory {
            node["memory"]["availableBytes"] = capacity.saturating_sub(memory.working_set).into();
            let swap = self.machine.swap_bytes.saturating_sub(memory.swap);
            node["swap"]["swapAvailableBytes"] = swap.into();
        }
        let Some(storage) = self.storage else {
            return node;
        };
        node["network"] = self.network(readable(interfaces("self")));
        node["fs"] = filesystem(storage.node_fs, storage.time);
        node["runtime"] = json!({
            "imageFs": filesystem(storage.image_fs, storage.time),
            "containerFs": filesystem(storage.container_fs, storage.time),
        });
        node["rlimit"] = json!(readable(signals::pids()).map(|pids| json!({
            "time": self.time,
            "maxpid": pids.capacity,
            "curproc": pids.capacity - pids.available,
        })));
        node
    }

    fn pod(&self, sample: &PodSample) -> Value {
        let pod = &sample.entry.pod;
        let used = self.storage.and_then(|storage| storage.pods.get(pod.uid()));
        let containers = sample.containers.iter();
        let mut stats = self.group(&sample.group);
        stats["podRef"] = json!({
            "name": pod.name(),
            "namespace": pod.namespace(),
            "uid": sample.entry.mirror_uid.as_deref().unwrap_or(pod.uid()),
        });
        stats["containers"] = containers.map(|one| self.container(one, used)).collect();
        let Some(storage) = self.storage else {
            return stats;
        };
        stats["network"] = self.network(sample.interfaces(&self.machine.hierarchy));
        stats["process_stats"] = json!({ "process_count": sample.tasks });
        let Some(used) = used else {
            return stats;
        };
        let volumes = used.volumes.iter().map(|(name, volume)| {
            let mut stats = filesystem(Some(volume.filesystem), storage.time);
            stats["name"] = name.as_str().into();
            stats
        });
        let external = self
            .external
            .iter()
            .filter(|one| one.pod.uid() == pod.uid());
        stats["volume"] = volumes.chain(external.map(external_volume)).collect();
        stats["ephemeral-storage"] = part(storage.node_fs, Some(used.ephemeral()), storage.time);
        stats
    }

    fn container(&self, sample: &ContainerSample, pod: Option<&PodStorage>) -> Value {
        let mut stats = self.group(&sample.group);
        stats["name"] = sample.name.as_str().into();
        let used = pod.and_then(|pod| pod.containers.get(&sample.name));
        if let Some((storage, used)) = self.storage.zip(used) {
            stats["rootfs"] = part(storage.container_fs, used.layer, storage.time);
            stats["logs"] = part(storage.node_fs, used.logs, storage.time);
        }
        stats
    }

    /// The fields that the node, pods and containers have in common.
    fn group(&self, group: &Group) -> Value {
        let psi = |resource| self.machine.hierarchy.psi(&group.path, resource);
        let io = self.storage.and_then(|_| psi("io"));
        let time = &self.time;
        json!({
            "startTime": Time(group.started_at),
            "cpu": group.cpu.map(|cpu| json!({
                "time": time,
                "usageNanoCores": group.nano_cores,
                "usageCoreNanoSeconds": cpu.total,
                "psi": psi("cpu"),
            })),
            "memory": group.memory.map(|memory| json!({
                "time": time,
                "availableBytes": memory.limit.map(|all| all.saturating_sub(memory.working_set)),
                "usageBytes": memory.usage,
                "workingSetBytes": memory.working_set,
                "rssBytes": memory.rss,
                "pageFaults": memory.page_faults,
                "majorPageFaults": memory.major_page_faults,
                "psi": psi("memory"),
            })),
            "swap": group.memory.map(|memory| json!({
                "time": time,
                "swapUsageBytes": memory.swap,
            })),
            "io": io.map(|psi| json!({ "time": time, "psi": psi })),
        })
    }

    fn network(&self, interfaces: Option<Vec<Interface>>) -> Value {
        let Some(interfaces) = interfaces else {
            return Value::Null;
        };
        let counters = |one: &Interface| {
            json!({
                "name": one.name,
                "rxBytes": one.received.bytes,
                "rxErrors": one.received.errors,
                "txBytes": one.transmitted.bytes,
                "txErrors": one.transmitted.errors,
            })
        };
        let default = interfaces.iter().find(|one| one.name == DEFAULT_INTERFACE);
        let mut network = default.map_or_else(|| json!({ "name": "" }), counters);
        network["time"] = json!(self.now);
        network["interfaces"] = interfaces.iter().map(counters).collect();
        network
    }
}

fn external_volume(volume: &ExternalVolume) -> Value {
    let claim = |name| json!({ "name": name, "namespace": volume.pod.namespace() });
    let mut stats = filesystem(Some(volume.filesystem), volume.time);
    stats["name"] = volume.name.as_str().into();
    stats["pvcRef"] = volume.claim.as_ref().map(claim).into();
    stats
}

fn part(whole: Option<Filesystem>, used: Option<Usage>, time: Timestamp) -> Value {
    filesystem(whole.zip(used).map(|(whole, used)| whole.with(used)), time)
}

fn filesystem(filesystem: Option<Filesystem>, time: Timestamp) -> Value {
    json!(filesystem.map(|one| json!({
        "time": Time(time),
        "availableBytes": one.available,
        "capacityBytes": one.capacity,
        "usedBytes": one.used.bytes,
        "inodesFree": one.inodes_free,
        "inodes": one.inodes,
        "inodesUsed": one.used.inodes,
    })))
}
