//! Property test: whatever the API accepts, with extreme values, every view reads and every sync survives.

use apiserver::testing::extremes;
use serde_json::json;

use super::*;
use crate::testing::Cluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_view_reads_and_every_sync_survives_extreme_values() {
    for seed in extremes::seeds() {
        let cluster = Cluster::start().await;
        let accepted = extremes::populate(&cluster.server, seed).await;
        assert!(
            accepted > 100,
            "seed {seed}: only {accepted} changes were accepted"
        );
        // Keeps owners of two billion pods from creating hundreds in each sync.
        let quotas = format!("/api/v1/namespaces/seed-{seed}/resourcequotas");
        let hard = json!({"count/pods": "30", "requests.memory": "1e200"});
        let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": hard}});
        cluster
            .server
            .create(&quotas, &quota.to_string())
            .await
            .ok();
        let access = cluster.access.clone();
        let manager = Manager::new(
            CONTROLLERS,
            access,
            Settings::default(),
            &cluster.seams,
            &cluster.tasks,
        );
        manager.warm();
        // The second round sees what the first has written.
        for row in CONTROLLERS.iter().chain(CONTROLLERS) {
            let list = cluster.server.ask("GET", &quotas, "").await.ok();
            let revision = api::at::At::root(&list).path(&["metadata", "resourceVersion"]);
            let context = Context {
                since: revision.str().parse().unwrap(),
                ..manager.silent_context(row)
            };
            (row.sync_once)(context).await;
        }
        let unreadable = manager.informers().unreadable();
        let errors: Vec<_> = unreadable
            .iter()
            .map(|one| (&one.object["kind"], &one.error))
            .collect();
        assert_eq!(errors, [], "seed {seed}");
        assert_eq!(cluster.tasks.panics().report(), [], "seed {seed}");
    }
}
