//! The page `/metrics/cadvisor`: those of cAdvisor's series that dashboards and alerts use.

use std::fs;

use client::View;

use super::exposition::{Labels, Page, seconds};
use super::network::{Interface, interfaces};
use super::readable;
use super::sample::{Group, PodSample, Sample};
use super::storage::Storage;
use crate::machine::Machine;
use crate::resources::amounts::{CPU, MEMORY, amount_of};
use crate::resources::cgroups::Hierarchy;
use crate::resources::values::CPU_PERIOD;

struct Renderer<'a> {
    page: Page,
    files: &'a Hierarchy,
}

/// The labels that every cgroup has.
fn labels(group: &Group, namespace: &str, pod: &str) -> Labels {
    let labels = Labels::default().with("id", &group.path);
    labels.with("namespace", namespace).with("pod", pod)
}

/// Blocks.
pub(super) fn render(machine: &Machine, sample: &Sample, storage: &Storage) -> String {
    let mut out = Renderer {
        page: Page::new(sample.time),
        files: &machine.hierarchy,
    };
    let (none, capacity) = (Labels::default(), |name| {
        amount_of(&machine.capacity, name) as f64
    });
    out.page
        .add("machine_cpu_cores", &none, capacity(CPU) / 1000.0);
    out.page
        .add("machine_memory_bytes", &none, capacity(MEMORY));
    for group in [&sample.node, &sample.all_pods]
        .into_iter()
        .chain(&sample.agent)
    {
        out.group(group, &labels(group, "", ""));
    }
    out.network(readable(interfaces("self")), &labels(&sample.node, "", ""));
    for pod in &sample.pods {
        out.pod(pod, storage);
    }
    out.page.finish()
}

impl Renderer<'_> {
    fn add(&mut self, name: &str, labels: &Labels, value: f64) {
        self.page.add(&format!("container_{name}"), labels, value);
    }

    fn pod(&mut self, sample: &PodSample, storage: &Storage) {
        let pod = &sample.entry.pod;
        let of_pod = labels(&sample.group, pod.namespace(), pod.name());
        self.group(&sample.group, &of_pod);
        // cAdvisor reports traffic for the sandbox, and queries select it by `image!=""`.
        let sandbox = sample.entry.sandbox_id.as_deref().unwrap_or_default();
        let of_sandbox = of_pod.with("image", "sandbox").with("name", sandbox);
        self.network(sample.interfaces(self.files), &of_sandbox);
        for container in &sample.containers {
            let labels = labels(&container.group, pod.namespace(), pod.name())
                .with("container", &container.name)
                .with("image", &container.image)
                .with("name", &container.id);
            self.group(&container.group, &labels);
            let used = storage.pods.get(pod.uid());
            let layer = used.and_then(|used| used.containers.get(&container.name)?.layer);
            if let Some((layer, filesystem)) = layer.zip(storage.container_fs) {
                self.add("fs_usage_bytes", &labels, layer.bytes as f64);
                self.add("fs_limit_bytes", &labels, filesystem.capacity as f64);
                self.add("fs_inodes_free", &labels, filesystem.inodes_free as f64);
            }
        }
    }

    fn group(&mut self, group: &Group, labels: &Labels) {
        let started = group.started_at.as_second();
        self.add("start_time_seconds", labels, started as f64);
        self.add("last_seen", labels, self.page.seconds());
        self.cpu(group, labels);
        self.memory(group, labels);
        self.io(group, labels);
        if let Some(tasks) = readable(self.files.tasks(&group.path)) {
            self.add("threads", labels, tasks as f64);
        }
        for resource in ["cpu", "memory", "io"] {
            let Some(psi) = self.files.psi(&group.path, resource) else {
                continue;
            };
            for (kind, stall) in [("waiting", psi.some), ("stalled", psi.full)] {
                let name = format!("pressure_{resource}_{kind}_seconds_total");
                self.add(&name, labels, stall.total as f64 / 1e6);
            }
        }
    }

    fn cpu(&mut self, group: &Group, labels: &Labels) {
        let Some(cpu) = group.cpu else { return };
        let total = labels.with("cpu", "total");
        self.add("cpu_usage_seconds_total", &total, seconds(cpu.total));
        self.add("cpu_user_seconds_total", labels, seconds(cpu.user));
        self.add("cpu_system_seconds_total", labels, seconds(cpu.system));
        let Some(limits) = readable(self.files.limits(&group.path)) else {
            return;
        };
        self.add("spec_cpu_shares", labels, limits.cpu_shares as f64);
        self.add("spec_cpu_period", labels, CPU_PERIOD as f64);
        let Some(quota) = limits.cpu_quota else {
            return;
        };
        for (name, value) in [
            ("spec_cpu_quota", quota as f64),
            ("cpu_cfs_periods_total", cpu.periods as f64),
            (
                "cpu_cfs_throttled_periods_total",
                cpu.throttled_periods as f64,
            ),
            ("cpu_cfs_throttled_seconds_total", seconds(cpu.throttled)),
        ] {
            self.add(name, labels, value);
        }
    }

    fn memory(&mut self, group: &Group, labels: &Labels) {
        let Some(memory) = group.memory else { return };
        for (name, value) in [
            ("memory_usage_bytes", memory.usage),
            ("memory_working_set_bytes", memory.working_set),
            ("memory_rss", memory.rss),
            ("memory_cache", memory.cache),
            ("memory_mapped_file", memory.mapped_file),
            ("memory_swap", memory.swap),
            ("spec_memory_limit_bytes", memory.limit.unwrap_or(0)),
        ] {
            self.add(name, labels, value as f64);
        }
        for (kind, count) in [
            ("pgfault", memory.page_faults),
            ("pgmajfault", memory.major_page_faults),
        ] {
            let labels = labels.with("failure_type", kind).with("scope", "hierarchy");
            self.add("memory_failures_total", &labels, count as f64);
        }
        if let Some(kills) = readable(self.files.oom_kills(&group.path)) {
            self.add("oom_events_total", labels, kills as f64);
        }
    }

    fn io(&mut self, group: &Group, labels: &Labels) {
        for (number, io) in readable(self.files.io(&group.path)).into_iter().flatten() {
            let labels = labels.with("device", &device_name(&number).unwrap_or(number));
            for (name, value) in [
                ("fs_reads_total", io.reads),
                ("fs_writes_total", io.writes),
                ("fs_reads_bytes_total", io.read_bytes),
                ("fs_writes_bytes_total", io.written_bytes),
            ] {
                self.add(name, &labels, value as f64);
            }
        }
    }

    fn network(&mut self, interfaces: Option<Vec<Interface>>, labels: &Labels) {
        for one in interfaces.into_iter().flatten() {
            let labels = labels.with("interface", &one.name);
            for (direction, traffic) in [("receive", one.received), ("transmit", one.transmitted)] {
                for (name, value) in [
                    ("bytes", traffic.bytes),
                    ("packets", traffic.packets),
                    ("errors", traffic.errors),
                    ("packets_dropped", traffic.dropped),
                ] {
                    let name = format!("network_{direction}_{name}_total");
                    self.add(&name, &labels, value as f64);
                }
            }
        }
    }
}

/// The path of the block device `MAJOR:MINOR`.
fn device_name(number: &str) -> Option<String> {
    let target = fs::read_link(format!("/sys/dev/block/{number}")).ok()?;
    Some(format!("/dev/{}", target.file_name()?.display()))
}
