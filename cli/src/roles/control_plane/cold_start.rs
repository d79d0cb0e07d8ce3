//! Defers a standby's informers when all masters of a large cluster start at once.
//!
//! The leader's informers and the returning nodes need the CPU first. Only timing depends on this, so wall clocks that
//! disagree cost at most the delay.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use apiserver::instance::Api;
use apiserver::storage::{Objects, keys};
use client::{Access, election};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use seams::Tasks;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Informers load fewer pods in a moment.
const PODS_MIN: u32 = 5000;
/// Leaves a leader enough time to load its informers on a busy machine.
const DELAY_PER_POD: Duration = Duration::from_micros(150);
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
    let gate = CancellationToken::new();
    let opener = gate.clone().drop_guard();
    let wait = wait_for_turn(api.clone(), lease.clone());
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

async fn wait_for_turn(api: Arc<Api>, lease: election::Config) {
    let started = api.seams.clock.wall();
    let storage = &api.storage;
    // The cache owns the sender.
    let _ = storage
        .cache
        .progress()
        .wait_for(|applied| *applied > 0)
        .await;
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
        while pods >= PODS_MIN
            && current().is_some_and(|spec| must_wait(&spec, &lease.process, started))
        {
            sleep(POLL_INTERVAL).await;
        }
    };
    let _ = timeout((DELAY_PER_POD * pods).min(DELAY_MAX), poll).await;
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

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_deferred_request_is_served() {
        let server = Server::start().await;
        let lease = election::Config::new(SCHEDULER, "own");
        let access = deferred(
            &in_process(SCHEDULER, &server.api),
            &server.api,
            &lease,
            &server.tasks,
        );
        let client = access.client(&Identity::Component, None);
        assert_eq!(client.apiserver_version().await.unwrap().major, "1");
    }
}
