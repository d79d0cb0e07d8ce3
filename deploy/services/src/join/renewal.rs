//! Keeps the binding that lets nodes renew their client certificates. A master's own node needs it although no token was
//! ever created, and so does a node that joined after the backup from which the cluster was restored.

use std::sync::Arc;
use std::time::Duration;

use apiserver::instance::Api;
use deploy::join::objects;
use seams::{Duty, Evidence};
use tokio::time::{sleep, timeout};

use super::publish::create_if_missing;

/// Between checks of the watch cache, and the deadline of a write.
const INTERVAL: Duration = Duration::from_secs(20);
pub(super) const DUTY: Duty =
    Duty::new("node-renewals", "let nodes renew their certificates").every(INTERVAL);

/// Creates the binding whenever it is missing. One that an administrator has edited stays as it is.
pub(super) async fn run(api: Arc<Api>, evidence: Evidence) {
    let binding = objects::of_renewals();
    let client = crate::own_client(&api, "trireme-join");
    loop {
        let (group, resource) = ("rbac.authorization.k8s.io", "clusterrolebindings");
        let found = api.lookup.get(group, resource, "", binding.name()).await;
        // A cache that is not filled has nothing.
        if found.is_none() && api.storage.cache.applied() > 0 {
            let applied = timeout(INTERVAL, create_if_missing(&client, &binding)).await;
            evidence.record(&applied.map_err(anyhow::Error::from).flatten());
        } else {
            evidence.succeeded();
        }
        sleep(api.seams.clock.until_tick(INTERVAL)).await;
    }
}
