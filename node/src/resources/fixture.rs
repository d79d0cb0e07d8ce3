//! For tests: a node whose cgroup v2 hierarchy and root directory are a temporary directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use client::{View, from_value};
use k8s_openapi::api::core::v1::Pod;
use node_base::config::Config;
use node_base::context::Context;
use node_base::pod_table::{PodEntry, PodTable};
use seams::Seams;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::amounts::{CPU, MEMORY};
use super::cgroups::{Cgroups, Hierarchy};
use crate::machine::Machine;
use crate::runtime::CgroupDriver;
use crate::runtime::scripted::ScriptedRuntime;
use crate::stats::Stats;

/// The context of a node that has this client.
pub(crate) fn context(config: Config, client: kube::Client) -> Context {
    let seams = Seams::real();
    Context::new(config, client, &seams, &seams.tasks())
}

/// The context of a node whose masters are away.
pub(crate) fn offline_context(config: Config) -> Context {
    let refuse = |_| async {
        Err::<http::Response<kube::client::Body>, _>(std::io::Error::other("no master"))
    };
    context(config, kube::Client::new(tower::service_fn(refuse), "web"))
}

/// A node with 2 CPUs and 1000 MiB, of which none is in use.
pub(crate) struct FakeNode {
    directory: TempDir,
    pub(crate) ctx: Context,
    pub(crate) machine: Machine,
    pub(crate) cgroups: Cgroups,
    pub(crate) pods: PodTable,
}

impl FakeNode {
    pub(crate) async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("cgroup");
        fs::create_dir(&root).unwrap();
        fs::write(
            root.join("cgroup.controllers"),
            "cpu memory hugetlb pids rdma",
        )
        .unwrap();
        let ctx = offline_context(Config {
            root_dir: directory.path().into(),
            log_dir: directory.path().join("log"),
            cgroup_root: "/node".into(),
            ..Config::new("n")
        });
        let capacity = BTreeMap::from([(CPU.into(), 2000), (MEMORY.into(), 1000 << 20)]);
        let machine = Machine {
            allocatable: capacity.clone(),
            capacity,
            hierarchy: Hierarchy::v2(&root).unwrap(),
            cgroup_v2: true,
            hugetlb_sizes: vec![2 << 20],
            ..Machine::default()
        };
        let cgroups = Cgroups::new(&ctx, &machine, CgroupDriver::Cgroupfs);
        let node = Self {
            cgroups: cgroups.await.unwrap(),
            pods: PodTable::default(),
            directory,
            ctx,
            machine,
        };
        node.set_usage("/", 0);
        node.set_usage(&node.cgroups.all_pods(), 0);
        node
    }

    pub(crate) fn cgroup_file(&self, cgroup: &str, file: &str) -> PathBuf {
        let directory = self.machine.hierarchy.directory("memory", cgroup);
        directory.unwrap().join(file)
    }

    pub(crate) fn read(&self, cgroup: &str, file: &str) -> String {
        fs::read_to_string(self.cgroup_file(cgroup, file)).unwrap()
    }

    /// Replaces a file at once, as the kernel does.
    pub(crate) fn write(&self, cgroup: &str, file: &str, text: &str) {
        let temporary = self.directory.path().join("temporary");
        fs::create_dir_all(self.cgroup_file(cgroup, "")).unwrap();
        fs::write(&temporary, text).unwrap();
        fs::rename(temporary, self.cgroup_file(cgroup, file)).unwrap();
    }

    /// Gives a cgroup a working set, 1 MiB of inactive file pages and 1.5 s of CPU time.
    pub(crate) fn set_usage(&self, cgroup: &str, mebibytes: u64) {
        let (anon, file) = (mebibytes << 20, 1 << 20);
        let stat = format!("anon {anon}\nfile {file}\ninactive_file {file}\npgfault 7\n");
        self.write(cgroup, "memory.stat", &stat);
        self.write(cgroup, "cpu.stat", "usage_usec 1500000\nuser_usec 1\n");
        if cgroup != "/" {
            self.write(cgroup, "memory.current", &(anon + file).to_string());
        }
    }

    /// Runs a pod whose container `app` has the ID `0a` and this working set.
    pub(crate) async fn run(&self, name: &str, spec: Value, mebibytes: u64) -> Arc<Pod> {
        let mut pod = super::amounts::tests::pod(name, spec);
        let status = json!({ "containerStatuses": [{
            "name": "app", "image": "app:1", "containerID": "containerd://0a",
            "state": { "running": { "startedAt": "2020-01-01T00:00:00Z" } },
        }] });
        pod.status = from_value(status).unwrap();
        self.cgroups.ensure(&pod).await.unwrap();
        let cgroup = self.cgroups.parent(&pod);
        self.set_usage(&cgroup, mebibytes);
        self.set_usage(&format!("{cgroup}/cri-containerd-0a.scope"), mebibytes);
        let pod = Arc::new(pod);
        self.pods.publish(PodEntry {
            pod: pod.clone(),
            is_active: true,
            ..PodEntry::default()
        });
        pod
    }

    /// Writes a file into a pod's volume `data`.
    pub(crate) fn fill_volume(&self, pod: &Pod, bytes: usize) {
        let volume = self.ctx.config.pod_dir(pod.uid()).join("data");
        fs::create_dir_all(&volume).unwrap();
        fs::write(volume.join("file"), vec![1; bytes]).unwrap();
    }

    pub(crate) fn stats(&self) -> Stats {
        let config = self.ctx.config.clone();
        let volumes = move |uid: &str| [("data".into(), config.pod_dir(uid).join("data"))].into();
        Stats::new(
            &self.ctx,
            self.machine.clone(),
            self.cgroups.clone(),
            Arc::new(ScriptedRuntime::default()),
            self.pods.clone(),
            Arc::new(volumes),
        )
    }
}
