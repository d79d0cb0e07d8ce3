//! A cluster whose two nodes run the scripted CSI driver.

use std::time::Duration;
use std::{fs, thread};

use hosts::Host;
use scripted::csi::{self, Attacher, Call, Driver, Event, SUB_PATH, Storage, objects};
use seams::wait::blocking::within;
use serde_json::{Value, json};

use crate::needs_containerd::cluster::{Cluster, IDLE, isolated, pod};
use crate::support::{Kubectl, until};

pub(super) const NODES: [&str; 2] = ["node-1", "node-2"];
/// One wait may cover eight moves on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(150);

pub(super) struct Csi {
    /// In the order of [`NODES`].
    pub(super) drivers: [Driver; 2],
    pub(super) storage: Storage,
    pub(super) masters: u8,
    attacher: Attacher,
    pub(super) cluster: Cluster,
}

/// Runs the test with this name below `needs_containerd`, then releases all volumes and checks the journal.
pub(super) fn with_driver(test: &str, masters: u8, run: impl FnOnce(&Csi)) {
    isolated(test, |dir| {
        let cluster = Cluster::start(dir, &format!("--masters {masters} --nodes 2"));
        let storage = Storage::new(dir.join("volumes"));
        cluster.kubectl.apply(&objects::driver().to_string());
        let driver = |node: &str| {
            let holder = cluster.pid(&format!("{node}/holder.pid")).unwrap();
            Driver::start(&storage, node, &Host::of_holder(holder).unwrap()).unwrap()
        };
        let csi = Csi {
            drivers: NODES.map(driver),
            attacher: Attacher::start(&storage, cluster.kubectl.kubeconfig(), Vec::new()).unwrap(),
            storage,
            masters,
            cluster,
        };
        for driver in &csi.drivers {
            until("the driver is registered", || {
                driver.registration() == Some(Ok(()))
            });
        }
        run(&csi);
        csi.release_all();
    });
}

/// A pod that mounts a volume at `/data`, and creates a file of its own name through a `subPath`.
pub(super) fn writer(name: &str, volume: &str, node: &str) -> Value {
    let mut pod = pod(
        name,
        &format!("test -f /data/canary && touch /sub/{name}; {IDLE}"),
    );
    pod["spec"]["nodeName"] = node.into();
    objects::mount(&mut pod["spec"], volume);
    let mounts = pod["spec"]["containers"][0]["volumeMounts"].as_array_mut();
    mounts
        .unwrap()
        .push(json!({"name": "data", "mountPath": "/sub", "subPath": SUB_PATH}));
    pod
}

impl Csi {
    pub(super) fn kubectl(&self) -> &Kubectl {
        &self.cluster.kubectl
    }

    pub(super) fn create(&self, objects: impl IntoIterator<Item = Value>) {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter(objects)});
        self.kubectl().feed(
            &["create", "--validate=false", "-f", "-"],
            &list.to_string(),
        );
    }

    /// Creates volumes with their claims.
    pub(super) fn provision(&self, volumes: &[&str]) {
        self.create(volumes.iter().flat_map(|volume| {
            self.storage.create(volume).unwrap();
            [objects::volume(volume), objects::claim(volume)]
        }));
    }

    /// Whether the file of a [`writer`] is on the storage.
    pub(super) fn has_written(&self, pod: &str, volume: &str) -> bool {
        self.storage.path(volume).join(SUB_PATH).join(pod).exists()
    }

    #[track_caller]
    pub(super) fn wait_written(&self, pod: &str, volume: &str) {
        self.until(&format!("{pod} writes to {volume}"), || {
            self.has_written(pod, volume)
        });
    }

    #[track_caller]
    pub(super) fn wait_released(&self, volume: &str) {
        self.until(&format!("{volume} is released"), || {
            !self.findings().in_use.contains(volume)
        });
    }

    /// Waits for a condition, and fails at once if the journal breaks a rule.
    #[track_caller]
    pub(super) fn until(&self, what: &str, condition: impl Fn() -> bool) {
        within(TIMEOUT, || {
            let holds = condition();
            assert_eq!(
                self.findings().violations,
                Vec::new(),
                "waiting until {what}"
            );
            holds.then_some(()).ok_or(what)
        });
    }

    /// The calls that changed a volume.
    pub(super) fn applied(&self, volume: &str) -> Vec<Call> {
        let calls = self
            .storage
            .journal()
            .into_iter()
            .filter_map(|entry| match entry.event {
                Event::Applied(call, _) if entry.volume == volume => Some(call),
                _ => None,
            });
        calls.collect()
    }

    /// Deletes all pods, and waits until nothing is left of their volumes in the API or on the nodes.
    pub(super) fn release_all(&self) {
        let kubectl = self.kubectl();
        kubectl.must(&["delete", "--raw", "/api/v1/namespaces/default/pods"]);
        self.until("all volumes are released", || {
            self.findings().in_use.is_empty()
        });
        assert!(self.findings().publishes > 0);
        kubectl.is_gone("pods,volumeattachments");
        for list in ["volumesInUse", "volumesAttached"] {
            kubectl.shows(&["nodes"], &format!("{{.items[*].status.{list}[*]}}"), "");
        }
        for node in NODES {
            let pods = self.cluster.dir.join(node).join("var/lib/kubelet/pods");
            self.until("the pods' directories are removed", || {
                fs::read_dir(&pods).unwrap().count() == 0
            });
        }
    }

    fn findings(&self) -> csi::Findings {
        csi::check(&self.storage.journal())
    }
}

impl Drop for Csi {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!(
                "the attacher's last error: {:?}",
                self.attacher.last_error()
            );
            for (index, entry) in self.storage.journal().iter().enumerate() {
                eprintln!("{index} {} {} {:?}", entry.volume, entry.node, entry.event);
            }
        }
    }
}
