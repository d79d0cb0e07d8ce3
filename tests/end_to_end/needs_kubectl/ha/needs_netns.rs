//! A master that is cut off from the others, while clients still reach it.
//!
//! Each master runs under a group of its own, by which a packet filter knows what it sends. Everything is in
//! a network of its own, which ends with the test.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use futures::future::join_all;
use kube::core::WatchEvent;
use seams::Seams;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::time::{sleep, timeout};

use super::server::{Failure, Server};
use crate::support::sandbox::{sandboxed, system};
use crate::support::{Dev, Talk, binary, must, until};

/// The group of the first master.
const GROUP: u16 = 61_001;

fn nft(rule: &str) {
    system("nft", &[rule]);
}

/// Masters that can be cut off.
struct Apart {
    base: u16,
    _processes: Vec<Talk>,
}

impl Apart {
    /// Starts the masters of a cluster again, each under its group.
    fn start(dev: &Dev) -> Apart {
        nft("add table inet cut");
        nft("add chain inet cut input { type filter hook input priority 0; }");
        nft("add chain inet cut output { type filter hook output priority 0; }");
        let definition = fs::read_to_string(dev.dir.join("cluster.yaml")).unwrap();
        let base = definition
            .lines()
            .find_map(|line| line.strip_prefix("port-base: ")?.parse().ok())
            .unwrap();
        let processes = (1..=3).map(|master| {
            let name = format!("master-{master}");
            must(&["dev", "stop", &name, "--data", dev.data()]);
            let group = (GROUP + master).to_string();
            let mut command = Command::new("setpriv");
            command.args(["--regid", &group, "--clear-groups", "--"]);
            command.args([binary(), "server", "--config"]);
            command.arg(dev.dir.join(&name).join("server.yaml"));
            let path = dev.dir.join(&name).join("log");
            let log = fs::File::options().append(true).open(path).unwrap();
            command.stdin(Stdio::null()).stderr(log);
            let process = Talk::start(command);
            let there = dev.kubectl().with(&["--context", &name]);
            until("the master serves again", || {
                there.succeeds(&["get", "--raw", "/readyz"])
            });
            process
        });
        Apart {
            base,
            _processes: processes.collect(),
        }
    }

    /// From now on a master neither hears nor reaches the others, but clients reach it.
    fn part(&self, master: u16) {
        let group = GROUP + master;
        let store = |master: u16| {
            let first = self.base + 10 * master;
            format!("{first}-{}", first + 1)
        };
        let own = store(master);
        nft(&format!("add rule inet cut input tcp dport {own} drop"));
        for other in (1..=3).filter(|other| *other != master) {
            let there = store(other);
            nft(&format!(
                "add rule inet cut output meta skgid {group} tcp dport {there} drop"
            ));
        }
    }

    fn heal(&self) {
        nft("flush chain inet cut input");
        nft("flush chain inet cut output");
    }
}

/// Some clients of all masters, at least one of which most likely is at the master that is cut off. It answers
/// pings, and could go on with its watches in silence.
fn clients_leave_a_master_without_a_majority() {
    const CLIENTS: usize = 12;
    const MAPS: &str = "/api/v1/namespaces/default/configmaps";
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::of_masters(dir.path());
    let apart = &Apart::start(&dev);
    let (runtime, tasks) = (Runtime::new().unwrap(), Seams::real().tasks());
    let entered = runtime.enter();
    let clients = [(); CLIENTS].map(|()| Server::any(dir.path(), &tasks));
    let version = runtime.block_on(clients[0].list(MAPS)).unwrap().1;
    let took = runtime.block_on(async {
        let each = clients.iter().enumerate().map(|(at, client)| async move {
            let mut seen = BTreeSet::new();
            let sees = async {
                while seen.len() < CLIENTS {
                    let watched = client.watch(MAPS, version, 60, |event| {
                        if let WatchEvent::Added(map) = event {
                            seen.insert(map["metadata"]["name"].to_string());
                        }
                        seen.len() < CLIENTS
                    });
                    let _ = watched.await;
                }
            };
            let writes = async {
                // Every watch has begun by then.
                sleep(Duration::from_secs(2)).await;
                if at == 0 {
                    apart.part(1);
                }
                let map = json!({"metadata": {"name": format!("c-{at}")}});
                let began = Instant::now();
                while !matches!(
                    client.create(MAPS, &map).await,
                    Ok(_) | Err(Failure::Refused(409, _))
                ) {}
                began.elapsed()
            };
            tokio::join!(sees, writes).1
        });
        timeout(Duration::from_secs(60), join_all(each))
            .await
            .unwrap()
    });
    eprintln!("writes took {took:?}");
    assert!(
        took.iter().all(|took| *took < Duration::from_secs(15)),
        "{took:?}"
    );
    tasks.cancel();
    drop(entered);
    apart.heal();
    dev.stop();
}

fn name(test: &str) -> String {
    format!("needs_kubectl::ha::needs_netns::{test}")
}

#[test]
fn clients_leave_a_master_that_is_cut_off() {
    sandboxed(
        &name("clients_leave_a_master_that_is_cut_off"),
        clients_leave_a_master_without_a_majority,
    );
}
