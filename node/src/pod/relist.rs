//! Lists all sandboxes and containers periodically and wakes the pods whose state has changed, as
//! the kubelet's PLEG does. A slow runtime delays the next list and nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use node_base::metrics::{RELIST_INTERVALS, RELISTS, Timer};
use node_base::progress::Progress;
use seams::{Duty, Evidence};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::runtime::{self, Runtime, labels};

/// Exits are seen at once through pidfds; the list finds dead sandboxes and outside changes.
const RELIST_INTERVAL: Duration = Duration::from_secs(2);
pub(super) const DUTY: Duty = Duty::new("container-list", "list the containers")
    .every(RELIST_INTERVAL)
    .quiet()
    .remedy("see the log of the container runtime");

/// The IDs and states of sandboxes and containers by pod UID.
type States = BTreeMap<String, BTreeSet<(String, i32)>>;

/// Keeps `uids` equal to the pods in the runtime, and calls `wake` for each one that has changed.
pub(super) async fn run(
    runtime: Arc<dyn Runtime>,
    progress: Progress,
    uids: watch::Sender<BTreeSet<String>>,
    wake: impl Fn(&str),
    evidence: Evidence,
) {
    let mut known = States::new();
    progress.record();
    loop {
        let _interval = Timer::start(&RELIST_INTERVALS, &[]);
        let listed = evidence.attempt(list(&*runtime)).await;
        if let Ok(states) = listed.inspect(|_| progress.record())
            && states != known
        {
            uids.send_replace(states.keys().cloned().collect());
            let all: BTreeSet<&String> = states.keys().chain(known.keys()).collect();
            for uid in all
                .into_iter()
                .filter(|uid| states.get(*uid) != known.get(*uid))
            {
                wake(uid);
            }
            known = states;
        }
        sleep(RELIST_INTERVAL).await;
    }
}

async fn list(runtime: &dyn Runtime) -> runtime::Result<States> {
    let _timer = Timer::start(&RELISTS, &[]);
    let (sandboxes, containers) =
        tokio::try_join!(runtime.list_sandboxes(None), runtime.list_containers(None))?;
    let sandboxes = sandboxes
        .into_iter()
        .map(|one| (one.labels, one.id, one.state));
    let containers = containers
        .into_iter()
        .map(|one| (one.labels, one.id, one.state));
    let mut states = States::new();
    for (mut labels, id, state) in sandboxes.chain(containers) {
        if let Some(uid) = labels.remove(labels::POD_UID) {
            states.entry(uid).or_default().insert((id, state));
        }
    }
    Ok(states)
}
