//! Defers a standby's informers when all masters of a large cluster start at once.
//!
//! The leader's informers and the returning nodes need the CPU first. Only timing depends on this, so wall clocks that
//! disagree cost at most the delay.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use apiserver::instance::Api;
use apiserver_storage::{Objects, keys};
use client::{Access, election};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use seams::Tasks;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Informers load fewer pods in a moment.
const PODS_MIN: u32 = 5000;
/// Leaves a leader enough time to load its informers on a busy machine.
const DELAY_PER_POD: Duration = Duration::from_micros(200);
/// Well below the time that an informer waits for a response.
const DELAY_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An access whose first requests wait while another process begins to lead under a Lease.
pub(super) fn deferred(
    access: &Access,
    api: &Arc<Api>,
    lease: &election::Config,
    tasks: &Tasks,
) -> Access {
    let wait = wait_for_turn(api.clone(), lease.clone(), longest_delay);
    gated(access, wait, tasks)
}

fn longest_delay(pods: u32) -> Option<Duration> {
    (pods >= PODS_MIN).then(|| (DELAY_PER_POD * pods).min(DELAY_MAX))
}

fn gated(
    access: &Access,
    wait: impl Future<Output = ()> + Send + 'static,
    tasks: &Tasks,
) -> Access {
    let gate = CancellationToken::new();
    let opener = gate.clone().drop_guard();
    let stopped = tasks.token();
    tasks.spawn("cold start", async move {
        stopped.run_until_cancelled(wait).await;
        drop(opener);
    });
    access.delayed_by(move || {
        let gate = gate.clone();
        async move {
            // Without a quorum the cache stays empty, and the server should say so.
            let _ = timeout(DELAY_MAX, gate.cancelled()).await;
        }
    })
}

async fn wait_for_turn(api: Arc<Api>, lease: election::Config, limit: fn(u32) -> Option<Duration>) {
    let started = api.seams.clock.wall();
    let storage = &api.storage;
    storage.cache.filled().await;
    let pods = storage.cache.find(&keys::prefix("", "pods", false));
    let pods = u32::try_from(pods.map_or(0, |pods| pods.tree().len())).unwrap_or(u32::MAX);
    let current = || {
        let object = storage.get(
            "coordination.k8s.io",
            "leases",
            &lease.namespace,
            &lease.name,
        )?;
        serde_json::from_slice::<Lease>(&object.json()).ok()?.spec
    };
    let poll = async {
        while current().is_some_and(|spec| must_wait(&spec, &lease.process, started)) {
            sleep(POLL_INTERVAL).await;
        }
    };
    if let Some(limit) = limit(pods) {
        let _ = timeout(limit, poll).await;
    }
}

/// The holder does not wait. Nor does anybody if a term has lasted across this start: its leader may be restarted next.
fn must_wait(lease: &LeaseSpec, process: &str, started: SystemTime) -> bool {
    let is_later = |time: &Option<MicroTime>| {
        time.as_ref()
            .is_some_and(|time| SystemTime::from(time.0) > started)
    };
    let has_lasted = !is_later(&lease.acquire_time) && is_later(&lease.renew_time);
    let holder = lease.holder_identity.as_deref().map(election::process_of);
    holder != Some(process) && !has_lasted
}

#[cfg(test)]
mod tests {
    use apiserver::testing::Server;
    use client::Identity;

    use super::*;
    use crate::roles::control_plane::{SCHEDULER, in_process};

    #[test]
    fn only_a_standby_without_a_running_leader_waits() {
        let at = |second| jiff::Timestamp::from_second(second).unwrap();
        for (holder, acquired, renewed, expected) in [
            ("other_1", 1, 9, true),
            ("other_2", 11, 13, true),
            ("", 9, 9, true),
            ("other_1", 1, 11, false),
            ("own_1", 1, 9, false),
            ("own_2", 11, 11, false),
        ] {
            let lease = LeaseSpec {
                holder_identity: Some(holder.to_string()),
                acquire_time: Some(MicroTime(at(acquired))),
                renew_time: Some(MicroTime(at(renewed))),
                ..LeaseSpec::default()
            };
            assert_eq!(
                must_wait(&lease, "own", at(10).into()),
                expected,
                "{lease:?}"
            );
        }
    }

    #[test]
    fn only_large_clusters_have_a_delay_and_it_is_bounded() {
        assert_eq!(
            [4999, 20_000, u32::MAX].map(longest_delay),
            [None, Some(Duration::from_secs(4)), Some(DELAY_MAX)]
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_request_waits_until_this_process_gets_the_lease() {
        const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
        let server = Server::start().await;
        let held = r#"{"metadata":{"name":"test"},"spec":{"holderIdentity":"other_1"}}"#;
        server.create(LEASES, held).await.ok();
        let deadline = tokio::time::Instant::now() + DELAY_MAX;
        server.api.storage.cache.catch_up(deadline).await.unwrap();
        let lease = election::Config::new("test", "own");
        let wait = wait_for_turn(server.api.clone(), lease, |_| Some(DELAY_MAX));
        let access = gated(&in_process(SCHEDULER, &server.api), wait, &server.tasks);
        let client = access.client(&Identity::Component, None);
        let mut request = std::pin::pin!(client.apiserver_version());
        assert!(timeout(3 * POLL_INTERVAL, &mut request).await.is_err());

        let acquired = r#"{"spec":{"holderIdentity":"own_2"}}"#;
        server
            .ask("PATCH", &format!("{LEASES}/test"), acquired)
            .await
            .ok();
        // At `DELAY_MAX` it would be released anyway.
        let response = timeout(DELAY_MAX / 2, request).await.unwrap();
        assert_eq!(response.unwrap().major, "1");
    }
}
