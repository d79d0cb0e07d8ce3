//! Forgets the resources of plugins that have gone, so that an administrator can remove or reuse
//! their names, and frees devices whose release was not saved.

use std::collections::BTreeSet;
use std::time::Duration;

use client::{Informer, View};
use k8s_openapi::api::core::v1::{Node, Pod};
use node_base::pod_table::PodTable;
use seams::{Evidence, lock};
use tokio::time::{Instant, sleep};

use super::DevicePlugins;
use super::demand::demands;
use super::takeover::advertised;

/// Short against the grace period of a lost plugin.
const INTERVAL: Duration = Duration::from_secs(10);

/// The objects that can still refer to a resource.
#[derive(Clone)]
pub(crate) struct Users {
    pub(crate) node: Informer<Node>,
    pub(crate) api_pods: Informer<Pod>,
    pub(crate) table: PodTable,
}

impl Users {
    /// A pod would run without its device if a resource were forgotten while the pod waits for it,
    /// or while the Node still attracts such pods.
    fn are_done_with(&self, resource: &str) -> bool {
        let nodes = self.node.list();
        let is_advertised = nodes
            .iter()
            .any(|node| advertised(node).contains_key(resource));
        let stopped = self.stopped();
        let admitted = self.table.list().into_iter().map(|entry| entry.pod);
        let is_requested = admitted
            .chain(self.api_pods.list())
            .any(|pod| !stopped.contains(pod.uid()) && demands(&pod).contains_key(resource));
        !is_advertised && !is_requested
    }

    fn stopped(&self) -> BTreeSet<String> {
        let stopped = self.table.list().into_iter().filter(|one| !one.is_active);
        stopped.map(|entry| entry.pod.uid().into()).collect()
    }
}

impl DevicePlugins {
    pub(super) async fn run_expiry(self, users: Users, evidence: Evidence) {
        evidence.succeeded();
        let mut counts = self.counts();
        // Most nodes never have a plugin. `self` holds the sender, so the wait cannot fail.
        _ = counts
            .wait_for(|it| it.as_ref().is_some_and(|it| !it.capacity.is_empty()))
            .await;
        loop {
            sleep(INTERVAL).await;
            self.expire(&users, Instant::now());
            _ = evidence.attempt(self.save()).await;
        }
    }

    pub(super) fn expire(&self, users: &Users, now: Instant) {
        let is_holder = |uid: &String| lock(&self.state).ledger.pods.contains_key(uid);
        if users.stopped().iter().any(is_holder) {
            self.change(|state| {
                // Read again under the lock, since a suspended static pod can resume.
                let stopped = users.stopped();
                state.ledger.pods.retain(|uid, _| !stopped.contains(uid));
            });
        }
        if lock(&self.state).inventory.has_expired(now) {
            let is_synced = users.node.is_synced() && users.api_pods.is_synced();
            self.change(|state| {
                let pods = &state.ledger.pods;
                let is_held = |name: &str| pods.values().any(|all| all.contains_key(name));
                let may_forget =
                    |name: &str| is_synced && !is_held(name) && users.are_done_with(name);
                state.inventory.expire(now, may_forget);
            });
        }
    }
}
