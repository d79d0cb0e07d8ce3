//! Property test: whatever the API accepts, with extreme values, every view reads and every cycle survives.

use apiserver::testing::extremes;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_view_reads_and_every_cycle_survives_extreme_values() {
    let cluster = Cluster::start().await;
    for seed in extremes::seeds() {
        extremes::populate(&cluster.server, seed).await;
    }
    let is_decided = |pod: &Value| {
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        pod["spec"]["nodeName"].is_string() || conditions.any(|one| one["type"] == "PodScheduled")
    };
    let all_are_decided = |pods: &Value| pods["items"].as_array().unwrap().iter().all(is_decided);
    cluster
        .eventually("every pod was tried", "/api/v1/pods", all_are_decided)
        .await;
    assert_eq!(cluster.tasks.panics().report(), []);
    let informers = Informers::new(cluster.admin(), &Seams::real(), &cluster.tasks);
    Watched::new(&informers);
    informers.synced().await;
    let unreadable = informers.unreadable();
    assert!(unreadable.is_empty(), "{unreadable:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn huge_requests_do_not_wrap_around_and_free_a_node() {
    let cluster = Cluster::start().await;
    cluster.node("a", "4").await;
    for name in ["one", "two"] {
        cluster.pod(name, "1e30", json!({"nodeName": "a"})).await;
    }
    cluster.pod("small", "1", json!({})).await;
    let path = "/api/v1/namespaces/default/pods/small";
    let was_tried = |pod: &Value| pod["status"]["conditions"].is_array();
    let pod = cluster.eventually("it was tried", path, was_tried).await;
    assert_eq!(pod["status"]["conditions"][0]["reason"], "Unschedulable");
    assert_eq!(cluster.tasks.panics().report(), []);
}

impl Cluster {
    fn admin(&self) -> kube::Client {
        let admin = User::new("admin", &[apiserver_protocol::user::MASTERS]);
        kube::Client::new(transport(self.server.service(admin)), "default")
    }
}
