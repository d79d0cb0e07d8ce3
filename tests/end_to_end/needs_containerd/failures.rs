//! Agents, runtimes and masters are killed while pods serve traffic. No request fails, no container
//! restarts, and no readiness changes.

use std::fs;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::json;

use super::cluster::{
    Cluster, HELLO, NODE_PORT, greeting, isolated, node_address, pod, run_pod, socket,
};
use crate::support::{Kubectl, alive, until};

const NODES: [&str; 2] = ["node-1", "node-2"];
const MASTERS: [&str; 3] = ["master-1", "master-2", "master-3"];
const REQUEST_INTERVAL: Duration = Duration::from_millis(25);
/// The number of requests that each state of the cluster has to serve.
const REQUESTS_PER_STATE: usize = 40;

/// Requests the Service by name from inside the cluster. The resolver retries while an agent restarts.
const CLIENT: &str = "while :; do wget -qO- http://hello || echo FAILED; sleep 0.2; done";

#[test]
fn pods_survive_agents_runtimes_and_masters() {
    let test = "failures::pods_survive_agents_runtimes_and_masters";
    isolated(test, |dir| {
        let cluster = Cluster::start(dir, "--masters 3 --nodes 2");
        let kubectl = &cluster.kubectl;
        kubectl.apply(HELLO);
        kubectl.rolled_out("deployment/hello");
        let load = Load::start(kubectl);
        let mut client = pod("client", CLIENT);
        client["spec"]["dnsConfig"] = json!({ "options": [{ "name": "attempts", "value": "5" }] });
        run_pod(kubectl, &client);
        let initial = state(kubectl);
        assert_eq!(initial.matches("containerd://").count(), 3, "{initial}");
        let check = |step: &str| {
            load.check(step);
            wait_until_agents_work(kubectl);
            assert_eq!(state(kubectl), initial, "after {step}");
        };

        for node in NODES {
            cluster.kill(&format!("{node}/pid"));
            load.check("an agent was killed");
            cluster.control("start", node);
        }
        cluster.control("stop", NODES[0]);
        load.check("an agent was stopped");
        cluster.control("start", NODES[0]);
        check("the agents restarted");

        for node in NODES {
            let file = format!("{node}/containerd.pid");
            let old = cluster.kill(&file);
            until("containerd is restarted", || {
                cluster.pid(&file).is_some_and(|pid| pid != old)
            });
        }
        check("containerd restarted");

        for master in MASTERS {
            cluster.kill(&format!("{master}/pid"));
            load.check("a master was killed");
            cluster.control("start", master);
            wait_until_ready(kubectl, master);
        }
        check("the masters were killed in turn");

        survive_without_masters(&cluster, &load);
        check("all masters were killed");
        let log = kubectl.must(&["logs", "client"]);
        assert!(log.contains("Hello") && !log.contains("FAILED"), "{log}");
        drop(load);
        assert!(cluster.end(Signal::SIGTERM));
    });
}

/// Services and DNS work while all masters are down, also after an agent has restarted.
fn survive_without_masters(cluster: &Cluster, load: &Load) {
    let of_client = |path| cluster.kubectl.path(&["pod", "client"], path);
    let (node, uid) = (of_client("{.spec.nodeName}"), of_client("{.metadata.uid}"));
    let log = format!("{node}/var/log/pods/default_client_{uid}/main/0.log");
    let lines = || {
        fs::read_to_string(cluster.dir.join(&log))
            .unwrap()
            .lines()
            .count()
    };
    for pid in MASTERS.map(|master| cluster.kill(&format!("{master}/pid"))) {
        until("the master is gone", || !alive(pid));
    }
    load.check("all masters were killed");
    cluster.kill(&format!("{node}/pid"));
    cluster.control("start", &node);
    let before = lines();
    until("the client pod makes requests", || lines() > before + 5);
    load.check("an agent restarted without masters");
    for master in MASTERS {
        cluster.control("start", master);
    }
    for master in MASTERS {
        wait_until_ready(&cluster.kubectl, master);
    }
}

fn wait_until_ready(kubectl: &Kubectl, master: &str) {
    kubectl.prints(&["--context", master, "get", "--raw", "/readyz"], "ok");
}

/// Runs a pod to completion on each node, so that what the agents have to report is in the API.
fn wait_until_agents_work(kubectl: &Kubectl) {
    for node in NODES {
        let mut marker = pod(node, "true");
        marker["spec"]["nodeName"] = node.into();
        marker["spec"]["restartPolicy"] = "Never".into();
        kubectl.apply(&marker.to_string());
    }
    for node in NODES {
        kubectl.shows(&["pod", node], "{.status.phase}", "Succeeded");
    }
    kubectl.must(&[&["delete", "pod", "--timeout=60s"], &NODES[..]].concat());
}

/// Every pod's containers, and the readiness of pods and nodes with the time of its last change.
fn state(kubectl: &Kubectl) -> String {
    let path = r#"{range .items[*]}{.metadata.name} {.status.containerStatuses[*]['containerID','restartCount']} {.status.conditions[?(@.type=="Ready")]['status','lastTransitionTime']}{"\n"}{end}"#;
    kubectl.path(&["pods,nodes"], path)
}

/// Requests from the host to both node ports and the cluster IP of `hello`, until it is dropped.
struct Load(Arc<Counters>);

#[derive(Default)]
struct Counters {
    requests: AtomicUsize,
    failures: Mutex<Vec<String>>,
    is_stopped: AtomicBool,
}

impl Load {
    fn start(kubectl: &Kubectl) -> Load {
        let cluster_ip = kubectl.path(&["service", "hello"], "{.spec.clusterIP}");
        let node_ports = NODES.map(|node| socket(&node_address(kubectl, node), NODE_PORT));
        let targets: Vec<SocketAddr> = [&node_ports[..], &[socket(&cluster_ip, 80)]].concat();
        for target in &targets {
            until("the Service responds", || greeting(*target).is_ok());
        }
        let counters = Arc::new(Counters::default());
        let shared = counters.clone();
        thread::spawn(move || {
            let is_running = |_: &_| !shared.is_stopped.load(Ordering::Relaxed);
            for target in targets.into_iter().cycle().take_while(is_running) {
                if let Err(error) = greeting(target) {
                    let failure = format!("{target}: {error}");
                    shared.failures.lock().unwrap().push(failure);
                }
                shared.requests.fetch_add(1, Ordering::Relaxed);
                thread::sleep(REQUEST_INTERVAL);
            }
        });
        Load(counters)
    }

    /// Waits for more requests, and asserts that none has ever failed.
    #[track_caller]
    fn check(&self, step: &str) {
        let requests = || self.0.requests.load(Ordering::Relaxed);
        let failures = || self.0.failures.lock().unwrap().clone();
        let target = requests() + REQUESTS_PER_STATE;
        until("more requests are made", || {
            requests() >= target || !failures().is_empty()
        });
        assert_eq!(failures(), [""; 0], "after {step}");
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::Relaxed);
    }
}
