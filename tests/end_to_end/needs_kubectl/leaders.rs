//! The leaders of the store, the controllers and the scheduler move to the preferred region.

use std::time::Duration;

use seams::wait::blocking::within;
use serde_json::Value;

use crate::support::{Dev, must, port_base, trireme};

/// The store waits 30 s, and the others follow after 10 s more.
const BOUND: Duration = Duration::from_secs(180);

/// The leaders of the store, the controllers and the scheduler; empty where that is unknown.
fn leaders(dev: &Dev) -> [String; 3] {
    let list = ["member", "list", "-o", "json", "--data", dev.data()];
    let list = trireme(&list).output();
    let list: Value = serde_json::from_slice(&list.unwrap().stdout).unwrap_or_default();
    let mut members = list["members"].as_array().into_iter().flatten();
    let store = members.find(|member| member["isLeader"] == true);
    let store = store.and_then(|member| member["name"].as_str());
    let kubectl = dev.kubectl().with(&["--context=master-1"]);
    let holder = |lease| {
        let path = "-ojsonpath={.spec.holderIdentity}";
        let get = ["get", "lease", "--namespace=kube-system", lease, path];
        let identity = kubectl.command(&get).output().unwrap().stdout;
        let identity = String::from_utf8_lossy(&identity);
        identity.split('_').next().unwrap().to_string()
    };
    [
        store.unwrap_or_default().to_string(),
        holder("kube-controller-manager"),
        holder("kube-scheduler"),
    ]
}

#[track_caller]
fn wait_until_all_are_at(dev: &Dev, master: &str) {
    within(BOUND, || match leaders(dev) {
        found if found == [master; 3] => Ok(()),
        found => Err(format!("all leaders are at {master}: {found:?}")),
    });
}

#[test]
#[ignore = "waits for the leaders to move"]
fn soak_all_leaders_reach_the_preferred_region_after_a_heal() {
    let dir = tempfile::tempdir().unwrap();
    let base = format!("--port-base={}", port_base());
    let regions = ["--regions=a,b,c", "--rtt=30ms,70ms,100ms"];
    let options = [&base, "--set=leader-regions=c,b"];
    let dev = Dev::run(dir.path(), &[regions, options].concat());
    let run = |command: &[&str]| must(&[command, &["--data", dev.data()]].concat());
    run(&["member", "move-leader", "master-3"]);
    wait_until_all_are_at(&dev, "master-3");
    run(&["dev", "partition", "c"]);
    wait_until_all_are_at(&dev, "master-2");
    run(&["dev", "heal"]);
    wait_until_all_are_at(&dev, "master-3");
    dev.stop();
}
