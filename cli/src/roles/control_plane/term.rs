//! Runs a leader's work on another runtime than its elector, so that a burst of work cannot delay a Lease renewal.

use std::time::Duration;

use seams::Tasks;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

/// A renewal no longer proves that the work can run. A runtime that starts no task for this long is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(30);

/// Runs `work` as a task of the `term`. Returns when it ends or its runtime is stuck, which ends the term.
pub(super) async fn run_on(
    runtime: Handle,
    term: Tasks,
    work: impl Future<Output = ()> + Send + 'static,
) {
    let working = {
        let _entered = runtime.enter();
        term.spawn("leader", term.token().run_until_cancelled_owned(work))
    };
    let probe = || {
        let _entered = runtime.enter();
        term.spawn("runtime probe", async {})
    };
    let stuck = async {
        while timeout(STUCK_AFTER, probe()).await.is_ok() {
            sleep(STUCK_AFTER).await;
        }
    };
    tokio::select! {
        // The term has recorded a panic.
        _ = working => {}
        () = stuck => tracing::error!("the controllers' threads are stuck; releasing the leader lease"),
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::runtime::Builder;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_term_ends_only_if_its_runtime_is_stuck() {
        let never_driven = Builder::new_current_thread().build().unwrap();
        let ends = async |runtime| {
            let term = run_on(runtime, seams::Seams::real().tasks(), pending());
            timeout(10 * STUCK_AFTER, term).await.is_ok()
        };
        let ended = (
            ends(Handle::current()).await,
            ends(never_driven.handle().clone()).await,
        );
        never_driven.shutdown_background();
        assert_eq!(ended, (false, true));
    }
}
