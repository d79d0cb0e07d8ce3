//! Clusters share a machine without colliding, and leave nothing on it.

use std::fs;
use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;

use super::cluster::{Cluster, DEMO, READY, greeting, isolated, socket};
use crate::support::sandbox::system;
use crate::support::{eventually, refused, text, trireme, until};

/// The host's links, routes, rules and mounts.
fn host_state() -> String {
    let read = |path| fs::read_to_string(path).unwrap();
    [
        system("ip", &["-brief", "link"]),
        system("ip", &["route"]),
        system("nft", &["list", "ruleset"]),
        read("/proc/sys/net/ipv4/ip_forward"),
        read("/proc/self/mounts"),
    ]
    .concat()
}

/// The processes in the test's PID namespace, apart from the test and zombies.
fn other_processes() -> Vec<String> {
    let listed = system("ps", &["-e", "--no-headers", "-o", "pid,stat,comm"]);
    let is_other = |line: &&str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [pid, state, name, ..] => pid != "1" && name != "ps" && !state.starts_with('Z'),
        _ => true,
    };
    listed.lines().filter(is_other).map(String::from).collect()
}

/// The cluster's cgroup in each hierarchy that has it.
fn cgroups(cluster: &Path) -> Vec<PathBuf> {
    let settings = fs::read_to_string(cluster.join("node-1/node.yaml")).unwrap();
    let (_, root) = settings.split_once("cgroup-root: /").unwrap();
    let name = root.split('/').next().unwrap();
    let v1 = fs::read_dir("/sys/fs/cgroup").unwrap();
    let hierarchies = v1.map(|entry| entry.unwrap().path());
    let dirs = hierarchies.chain(["/sys/fs/cgroup".into()]);
    let dirs = dirs.map(|hierarchy| hierarchy.join(name));
    dirs.filter(|dir| dir.exists()).collect()
}

/// Runs a web server behind a Service, and requests its page from the host.
fn serve(cluster: &Cluster, name: &str) {
    let kubectl = &cluster.kubectl;
    kubectl.must(&["run", name, "--image", DEMO, "--port=8080", "--expose"]);
    kubectl.shows(&["pod", name], READY, "True");
    let address = socket(&kubectl.path(&["service", name], "{.spec.clusterIP}"), 8080);
    let served_by = eventually("the Service responds", || greeting(address).ok());
    assert_eq!(served_by, name);
}

#[test]
fn nothing_is_left_after_a_stop_or_a_kill() {
    isolated("clean_up::nothing_is_left_after_a_stop_or_a_kill", |dir| {
        fs::write("/proc/sys/net/ipv4/ip_forward", "0").unwrap();
        let initial = host_state();
        let (first_dir, second_dir) = (dir.join("first"), dir.join("second"));
        let first = Cluster::start(&first_dir, "--masters 1 --nodes 1");
        let second = Cluster::start(&second_dir, "--masters 1 --nodes 1 --port-base 3000");
        serve(&first, "first");
        serve(&second, "second");

        assert!(!cgroups(&second_dir).is_empty());
        assert!(second.end(Signal::SIGTERM));
        assert_eq!(cgroups(&second_dir), [""; 0].map(PathBuf::from));
        first.end(Signal::SIGKILL);
        until("every process has exited", || other_processes().is_empty());
        assert_ne!(host_state(), initial);
        assert!(!cgroups(&first_dir).is_empty());

        // The pod runs again on the rebooted node; a hollow node can join the real one.
        let resumed = Cluster::start(&first_dir, "--hollow 1");
        let kubectl = &resumed.kubectl;
        kubectl.shows(&["node", "node-2"], READY, "True");
        let address = kubectl.path(&["service", "first"], "{.spec.clusterIP}");
        until("the pod serves again", || {
            greeting(socket(&address, 8080)).is_ok()
        });
        assert!(resumed.end(Signal::SIGTERM));
        assert_eq!(host_state(), initial);
        assert_eq!(cgroups(&first_dir), [""; 0].map(PathBuf::from));
        assert_eq!(other_processes(), [""; 0]);
    });
}

#[test]
fn a_failed_start_says_why_and_leaves_nothing() {
    isolated(
        "clean_up::a_failed_start_says_why_and_leaves_nothing",
        |dir| {
            let initial = host_state();
            let (data, archive) = (dir.join("cluster"), dir.join("broken.tar"));
            fs::write(&archive, "not an archive").unwrap();
            let start = ["dev", "--masters=1", "--nodes=1", "--data"];
            let start = [&start[..], &[data.to_str().unwrap()]].concat();

            let error = refused(&[&start[..], &["--images", archive.to_str().unwrap()]].concat());
            assert!(error.contains("cannot import the images of"), "{error}");
            assert!(error.contains("broken.tar"), "{error}");
            assert_eq!(cgroups(&data), [""; 0].map(PathBuf::from));

            let output = trireme(&start).env("PATH", dir).output().unwrap();
            let error = text(&output.stderr);
            assert!(error.contains("apt-get install containerd"), "{error}");
            assert!(!output.status.success());
            assert_eq!(host_state(), initial);
            assert_eq!(other_processes(), [""; 0]);
        },
    );
}
