//! A virtual machine that has joined a master outside it, and the cgroups of its pods.

use std::fs;
use std::path::Path;

use hosts::images::{PAUSE, write_demo, write_pause};

use super::super::cluster::READY;
use super::vm::{HOST, TIMEOUT, Vm};
use crate::support::machine::Machine;
use crate::support::{Kubectl, Talk, binary};

/// A cgroup driver.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Driver {
    Cgroupfs,
    Systemd,
}

/// The node `vm` and its master.
pub(super) struct Node {
    pub(super) driver: Driver,
    pub(super) kubectl: Kubectl,
    pub(super) vm: Vm,
    _master: Talk,
}

impl Node {
    /// Starts containerd, runs `trireme join` and the command that it prints, and waits for Ready.
    pub(super) fn join(dir: &Path, driver: Driver) -> Node {
        Node::join_after(&["init".into()], dir, driver)
    }

    /// The same, with the command that sets up the master.
    pub(super) fn join_after(init: &[String], dir: &Path, driver: Driver) -> Node {
        let shared = dir.join("vm");
        fs::create_dir(&shared).unwrap();
        fs::copy(binary(), shared.join("trireme")).unwrap();
        fs::write(shared.join("containerd.toml"), containerd_config(driver)).unwrap();
        fs::write(shared.join("sctp.pl"), include_str!("sctp.pl")).unwrap();
        write_pause(&shared).unwrap();
        write_demo(&shared).unwrap().expect("a static busybox");

        let master = Machine::new(dir, "master", HOST);
        let node = Node {
            _master: master.start(&master.must(init)),
            vm: Vm::boot(&shared),
            kubectl: master.is_served(),
            driver,
        };
        node.kubectl.allow_privileged_pods();
        let vm = &node.vm;
        assert_eq!(vm.run("stat -fc %T /sys/fs/cgroup"), "cgroup2fs");
        vm.run(
            "install -D /mnt/containerd.toml /etc/containerd/config.toml
            systemctl start containerd
            for archive in /mnt/*.tar; do ctr --namespace k8s.io images import $archive; done",
        );
        let output = vm.run(&format!("/mnt/trireme {}", master.invite(&[]).join(" ")));
        assert!(output.contains("vm has joined as a node"), "{output}");
        let has_warning = output.contains("cgroupfs driver beside systemd");
        assert_eq!(has_warning, driver == Driver::Cgroupfs, "{output}");
        let enable = output
            .lines()
            .find(|line| line.contains("systemctl enable"));
        vm.run(enable.unwrap());
        node.shows(&["node", "vm"], READY, "True");
        node
    }

    /// Waits until a JSONPath yields a text.
    #[track_caller]
    pub(super) fn shows(&self, what: &[&str], path: &str, expected: &str) {
        self.kubectl.shows_within(TIMEOUT, what, path, expected);
    }

    /// The directory that a pod's cgroup must have.
    pub(super) fn pod_cgroup(&self, pod: &str) -> String {
        let status = self
            .kubectl
            .path(&["pod", pod], "{.status.qosClass} {.metadata.uid}");
        let status = status.to_lowercase();
        let (class, uid) = status.split_once(' ').unwrap();
        let slice = format!("pod{}.slice", uid.replace('-', "_"));
        let path = match (self.driver, class) {
            (Driver::Cgroupfs, "guaranteed") => format!("kubepods/pod{uid}"),
            (Driver::Cgroupfs, _) => format!("kubepods/{class}/pod{uid}"),
            (Driver::Systemd, "guaranteed") => format!("kubepods.slice/kubepods-{slice}"),
            (Driver::Systemd, _) => {
                format!("kubepods.slice/kubepods-{class}.slice/kubepods-{class}-{slice}")
            }
        };
        format!("/sys/fs/cgroup/{path}")
    }

    /// The directory that the cgroup of a pod's only container must have.
    pub(super) fn container_cgroup(&self, pod: &str) -> String {
        let id = self
            .kubectl
            .path(&["pod", pod], "{.status.containerStatuses[0].containerID}");
        let (parent, id) = (self.pod_cgroup(pod), id.trim_start_matches("containerd://"));
        match self.driver {
            Driver::Cgroupfs => format!("{parent}/{id}"),
            Driver::Systemd => format!("{parent}/cri-containerd-{id}.scope"),
        }
    }
}

fn containerd_config(driver: Driver) -> String {
    let is_systemd = driver == Driver::Systemd;
    format!(
        r#"version = 2

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
cni.bin_dir = "/usr/lib/cni"

[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options.SystemdCgroup = {is_systemd}
"#
    )
}
