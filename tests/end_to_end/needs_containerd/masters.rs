//! Neither a Service nor a host port comes between a node and its master.

use serde_json::json;

use super::cluster::{Cluster, IDLE, isolated, pod, run_pod};

#[test]
fn a_node_keeps_its_path_to_the_master() {
    isolated("masters::a_node_keeps_its_path_to_the_master", |dir| {
        let cluster = Cluster::start(dir, "--masters 1 --nodes 1");
        let kubectl = &cluster.kubectl;
        let of_master = |path| kubectl.path(&["endpointslice", "kubernetes"], path);
        let address = of_master("{.endpoints[0].addresses[0]}");
        let port: u16 = of_master("{.ports[0].port}").parse().unwrap();
        let service = json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": { "name": "typo" },
            "spec": { "externalIPs": [address], "ports": [{ "port": port }] },
        });
        kubectl.apply(&service.to_string());
        let warning = format!("Not proxying {address}:{port}");
        kubectl.prints(&["describe", "service", "typo"], &warning);

        // Only new connections would be captured.
        cluster.control("stop", "node-1");
        cluster.control("start", "node-1");
        run_pod(kubectl, &pod("plain", IDLE));

        let mut greedy = pod("greedy", IDLE);
        greedy["spec"]["containers"][0]["ports"] =
            json!([{ "containerPort": 80, "hostPort": 10250 }]);
        kubectl.apply(&greedy.to_string());
        kubectl.shows(&["pod", "greedy"], "{.status.reason}", "ProtectedHostPort");
    });
}
