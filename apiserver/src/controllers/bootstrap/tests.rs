//! What every cluster has, on whole servers.

use apiserver_strategies::validation::At;

use crate::testing::{Server, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_cluster_has_what_it_needs() {
    let server = Server::start().await;
    let get = async |path: &str| server.ask("GET", path, "").await.ok();
    let class = get("/apis/scheduling.k8s.io/v1/priorityclasses/system-node-critical").await;
    assert_eq!(At::root(&class).get("value").int(), 2_000_001_000);
    let flow = "/apis/flowcontrol.apiserver.k8s.io/v1";
    let level = get(&format!("{flow}/prioritylevelconfigurations/workload-low")).await;
    assert_eq!(
        At::root(&level).get("spec").node().unwrap().to_string(),
        r#"{"type":"Limited","limited":{"nominalConcurrencyShares":100,"limitResponse":{"type":"Queue","queuing":{"queues":128,"handSize":6,"queueLengthLimit":50}},"lendablePercent":90}}"#
    );
    let schemas = get(&format!("{flow}/flowschemas")).await;
    assert_eq!(At::root(&schemas).get("items").len(), 11);
    let levels = get(&format!("{flow}/prioritylevelconfigurations")).await;
    assert_eq!(At::root(&levels).get("items").len(), 8);
    let block = get("/apis/networking.k8s.io/v1/servicecidrs/kubernetes").await;
    assert!(
        At::root(&block)
            .path(&["spec", "cidrs"])
            .contains("10.96.0.0/12")
    );
    let ready = At::root(&block)
        .path(&["status", "conditions"])
        .find("type", "Ready");
    assert_eq!(ready.unwrap().get("status").str(), "True");
    let service = get("/api/v1/namespaces/default/services/kubernetes").await;
    let spec = At::root(&service).get("spec");
    assert_eq!(spec.get("clusterIP").str(), "10.96.0.1");
    assert_eq!(
        spec.get("ports")
            .items()
            .next()
            .unwrap()
            .get("targetPort")
            .int(),
        6443
    );
    get("/apis/networking.k8s.io/v1/ipaddresses/10.96.0.1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_version_that_is_served_has_an_api_service() {
    const ALL: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
    let server = Server::start().await;
    let core = server.ask("GET", &format!("{ALL}/v1."), "").await.ok();
    let core = At::root(&core);
    let spec = core.get("spec").node().unwrap().to_string();
    assert_eq!(
        spec,
        r#"{"version":"v1","groupPriorityMinimum":18000,"versionPriority":1}"#
    );
    let available = core
        .path(&["status", "conditions"])
        .find("type", "Available");
    assert_eq!(available.unwrap().get("status").str(), "True");
    let names = || async {
        let all = server.ask("GET", ALL, "").await.ok();
        let name = |at: At<'_>| at.path(&["metadata", "name"]).str().to_string();
        At::root(&all)
            .get("items")
            .items()
            .map(name)
            .collect::<Vec<_>>()
    };
    let served = names().await;
    for name in ["v1.apps", "v1.autoscaling", "v2.autoscaling"] {
        assert!(served.iter().any(|known| known == name), "{name}");
    }
    // What somebody else put there stays; what a server kept for a version that is gone goes at a start.
    let old = |version: &str, label: &str| {
        format!(
            r#"{{"metadata":{{"name":"{version}.old.io","labels":{{{label}}}}},"spec":{{"group":"old.io",
            "version":"{version}","groupPriorityMinimum":1000,"versionPriority":100}}}}"#
        )
    };
    let kept = r#""kube-aggregator.kubernetes.io/automanaged":"onstart""#;
    for doc in [old("v1", kept), old("v2", "")] {
        server.ask("POST", ALL, &doc).await.ok();
    }
    server
        .ask("DELETE", &format!("{ALL}/v1.apps"), "")
        .await
        .ok();
    // A read waits until the server has seen what was written.
    names().await;
    super::api_services::keep(&server.api, false).await.unwrap();
    assert_eq!(names().await.len(), served.len() + 2);
    super::api_services::keep(&server.api, true).await.unwrap();
    let left = names().await;
    assert_eq!(left.len(), served.len() + 1);
    assert!(left.iter().any(|name| name == "v2.old.io"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_addresses_are_those_of_servers_that_live() {
    let one = Server::start().await;
    let two = one.another_at("two", "192.0.2.2:6443").await;
    let addresses = || async {
        let path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";
        let slice = one.ask("GET", path, "").await.doc;
        let endpoints = At::root(&slice).get("endpoints");
        let of = |at: At<'_>| {
            at.get("addresses")
                .items()
                .map(|at| at.str().to_string())
                .collect::<Vec<_>>()
        };
        endpoints.items().flat_map(of).collect::<Vec<_>>()
    };
    until("both answer", || async {
        addresses().await == ["192.0.2.1", "192.0.2.2"]
    })
    .await;
    let path = "/api/v1/namespaces/default/endpoints/kubernetes";
    let endpoints = one.ask("GET", path, "").await.ok();
    let subset = At::root(&endpoints).get("subsets").items().next().unwrap();
    assert_eq!(
        subset
            .get("ports")
            .items()
            .next()
            .unwrap()
            .get("port")
            .int(),
        6443
    );
    // One that shares the address of another leaves it to that.
    let three = one.another_at("three", "192.0.2.1:6443").await;
    let lease = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/apiserver-three";
    until("the third is there", || async {
        one.ask("GET", lease, "").await.code == 200
    })
    .await;
    three.tasks.shutdown().await;
    assert_eq!(one.ask("GET", lease, "").await.code, 404);
    assert_eq!(addresses().await, ["192.0.2.1", "192.0.2.2"]);
    two.tasks.cancel();
    until("the second is gone", || async {
        addresses().await == ["192.0.2.1"]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_use_of_old_tokens_is_noted_in_their_secrets() {
    let server = Server::start().await;
    let secrets = "/api/v1/namespaces/default/secrets";
    let secret = r#"{"metadata":{"name":"old"}}"#;
    server.ask("POST", secrets, secret).await.ok();
    let path = format!("{secrets}/old");
    server.ask("GET", &path, "").await.ok();
    server.api.authenticator.uses.add("default", "old");
    super::old_tokens::note(&server.api).await.unwrap();
    let secret = server.ask("GET", &path, "").await.ok();
    let labels = At::root(&secret).path(&["metadata", "labels"]);
    let day = labels.entry("kubernetes.io/legacy-token-last-used");
    assert_eq!(day.unwrap().str().len(), "2026-03-01".len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_default_service_cidr_gains_only_a_second_family() {
    let first = Server::start().await;
    let path = "/apis/networking.k8s.io/v1/servicecidrs/kubernetes";
    for (ranges, count) in [
        ("10.0.0.0/16,fd00::/108", 1),
        ("10.96.0.0/12,fd00::/108", 2),
    ] {
        let settings = crate::allocation::Settings::of_blocks(ranges).unwrap();
        let name = format!("server-{count}");
        let server = first
            .another_with(&name, |parts| parts.services = settings)
            .await;
        let block = server.ask("GET", path, "").await.ok();
        assert_eq!(At::root(&block).path(&["spec", "cidrs"]).len(), count);
    }
}
