//! Pod cgroups in a fake v2 tree, and in the machine's own hierarchy below a root of the test's.

use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use node_base::config::Config;
use serde_json::{Value, json};

use super::*;
use crate::resources::amounts::tests::{container, pod};
use crate::resources::fixture::{FakeNode, offline_context};

const BURSTABLE: &str = "/node/kubepods/burstable";

fn burstable(cpu: &str, memory: &str) -> Value {
    let limits = json!({ "cpu": cpu, "memory": memory });
    json!({ "containers": [container("app", json!({ "cpu": cpu }), limits)] })
}

#[tokio::test]
async fn the_root_and_the_classes_are_created_with_controllers() {
    let node = FakeNode::new().await;
    for parent in ["/", "/node", "/node/kubepods"] {
        let enabled = node.read(parent, "cgroup.subtree_control");
        assert_eq!(enabled, "+cpu +hugetlb +memory +pids");
    }
    assert_eq!(node.read("/node/kubepods", "memory.max"), "1048576000");
    assert_eq!(node.read("/node/kubepods", "cpu.weight"), "79");
    assert_eq!(node.read("/node/kubepods/besteffort", "cpu.weight"), "1");
}

#[tokio::test]
async fn the_pid_limit_is_set_on_pods_only_and_outlasts_a_resize() {
    let node = FakeNode::new().await;
    let pod = node.run("a", burstable("1", "2Mi"), 0).await;
    let path = node.cgroups.parent(&pod);
    assert_eq!(node.read(&path, "pids.max"), "max");
    let ctx = offline_context(Config {
        cgroup_root: "/node".into(),
        pod_max_pids: Some(64),
        ..Config::new("n")
    });
    let limited = Cgroups::new(&ctx, &node.machine, CgroupDriver::Cgroupfs);
    let limited = limited.await.unwrap();
    limited.ensure(&pod).await.unwrap();
    assert_eq!(node.read(&path, "pids.max"), "64");
    limited.grow(&pod).await.unwrap();
    assert_eq!(node.read(&path, "pids.max"), "64");
    assert_eq!(node.read(BURSTABLE, "pids.max"), "max");
}

#[tokio::test]
async fn a_resize_grows_first_and_shrinks_last() {
    let node = FakeNode::new().await;
    let path = node
        .cgroups
        .parent(&*node.run("a", burstable("1", "2Mi"), 0).await);
    assert_eq!(path, format!("{BURSTABLE}/poda"));
    let values = || ["cpu.weight", "cpu.max", "memory.max"].map(|file| node.read(&path, file));
    assert_eq!(values(), ["39", "100000 100000", "2097152"]);
    assert_eq!(node.read(&path, "hugetlb.2MB.max"), "0");
    let resized = pod("a", burstable("500m", "4Mi"));
    node.cgroups.grow(&resized).await.unwrap();
    assert_eq!(values(), ["39", "100000 100000", "4194304"]);
    node.cgroups.ensure(&resized).await.unwrap();
    assert_eq!(values(), ["20", "50000 100000", "4194304"]);
}

#[tokio::test]
async fn a_restart_of_the_agent_lowers_no_limit_during_a_resize() {
    let node = FakeNode::new().await;
    node.run("a", burstable("1", "4Mi"), 0).await;
    let mut old = pod("a", burstable("1", "2Mi"));
    for (condition, limit) in [("PodResizeInProgress", "4194304"), ("Ready", "2097152")] {
        let status = json!({ "conditions": [{ "type": condition, "status": "True" }] });
        old.status = Some(client::from_value(status).unwrap());
        node.cgroups.prepare(&old).await.unwrap();
        assert_eq!(node.read(&node.cgroups.parent(&old), "memory.max"), limit);
    }
}

#[tokio::test]
async fn the_burstable_class_has_the_shares_of_its_pods_also_after_a_restart() {
    let node = FakeNode::new().await;
    node.run("a", burstable("4", "1Mi"), 0).await;
    let restarted = Cgroups::new(&node.ctx, &node.machine, CgroupDriver::Cgroupfs);
    let restarted = restarted.await.unwrap();
    assert_eq!(node.read(BURSTABLE, "cpu.weight"), "157");
    let other = pod("b", burstable("4", "1Mi"));
    restarted.ensure(&other).await.unwrap();
    assert_eq!(node.read(BURSTABLE, "cpu.weight"), "313");
    assert_eq!(restarted.pod_uids().await, ["a", "b"]);
}

#[tokio::test]
async fn a_memory_limit_is_not_lowered_below_the_usage() {
    let node = FakeNode::new().await;
    node.run("a", burstable("1", "100Mi"), 9).await;
    let running = [("app".to_string(), "0a".to_string())];
    let check = async |memory| {
        let resized = pod("a", burstable("1", memory));
        node.cgroups.check_shrink(&resized, &running).await
    };
    check("11Mi").await.unwrap();
    assert_eq!(
        check("1Mi").await.unwrap_err().to_string(),
        "cannot decrease memory limits: [attempting to set pod memory limit (1048576) below \
         current usage (10485760), attempting to set container \"app\" memory limit (1048576) \
         below current usage (10485760)]"
    );
}

/// Removes the test's cgroups, also after a failure.
struct Root(Hierarchy, String);

impl Drop for Root {
    fn drop(&mut self) {
        if let Err(error) = self.0.remove(&self.1) {
            eprintln!("cannot remove the test's cgroup: {error}");
        }
    }
}

#[tokio::test]
async fn needs_root_the_kernel_accepts_the_values_and_removal_kills_leftovers() {
    let config = Config {
        cgroup_root: format!("/trireme-test-{}", std::process::id()),
        ..Config::new("n")
    };
    let machine = Machine::detect(&config).unwrap();
    let files = &machine.hierarchy;
    let _root = Root(files.clone(), config.cgroup_root.clone());
    let ctx = offline_context(config);
    let cgroups = Cgroups::new(&ctx, &machine, CgroupDriver::Cgroupfs);
    let cgroups = cgroups.await.unwrap();
    let huge = pod("huge", burstable("9e30", "9e30"));
    cgroups.ensure(&huge).await.unwrap();
    let pod = pod("a", burstable("250m", "64Mi"));
    cgroups.ensure(&pod).await.unwrap();
    let path = cgroups.parent(&pod);
    let limits = files.limits(&path).unwrap();
    assert_eq!(
        (limits.cpu_quota, limits.memory),
        (Some(25_000), Some(64 << 20))
    );

    let container = format!("{path}/0a");
    files.create(&container).unwrap();
    let mut leftover = Command::new("sleep").arg("60").spawn().unwrap();
    for controller in ["cpuset", "memory", "pids"] {
        let directory = files.directory(controller, &container).unwrap();
        std::fs::write(directory.join("cgroup.procs"), leftover.id().to_string()).unwrap();
    }
    assert_eq!(files.container(&path, "0a").unwrap(), Some(container));
    assert_eq!(files.tasks(&path).unwrap(), 1);
    assert_eq!(files.memory(&path).unwrap().limit, Some(64 << 20));
    assert!(files.cpu("/").unwrap().total > 0 && files.memory("/").unwrap().working_set > 0);

    cgroups.remove("a").await.unwrap();
    assert_eq!(leftover.wait().unwrap().signal(), Some(9));
    cgroups.remove("a").await.unwrap();
    assert_eq!(cgroups.pod_uids().await, ["huge"]);
}
