//! The running actions of one pod: started and cancelled to match the plan, retried with back-off.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use node_base::context::Context;
use seams::Backoff;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::actions::{Job, Outcome};
use super::plan::Action;
use super::trace;

const MIN_RETRY: Duration = Duration::from_millis(200);
const MAX_RETRY: Duration = Duration::from_secs(10);

struct Retry {
    backoff: Backoff,
    failures: u32,
    at: Instant,
}

/// Dropping it cancels all actions.
#[derive(Default)]
pub(super) struct Jobs {
    /// `None` once an action is cancelled.
    running: BTreeMap<Action, Option<DropGuard>>,
    results: FuturesUnordered<BoxFuture<'static, (Action, Outcome)>>,
    retries: BTreeMap<Action, Retry>,
}

impl Jobs {
    pub(super) fn running(&self) -> BTreeSet<Action> {
        self.running.keys().cloned().collect()
    }

    /// Cancels the actions that are not wanted, and starts the missing ones that `may_start`.
    /// `job` gets the number of preceding failures. Returns the time of the next retry.
    pub(super) fn reconcile(
        &mut self,
        ctx: &Context,
        wanted: &BTreeSet<Action>,
        may_start: impl Fn(&Action) -> bool,
        job: impl Fn(u32, CancellationToken) -> Job,
    ) -> Option<Instant> {
        for (action, guard) in &mut self.running {
            if !wanted.contains(action) {
                *guard = None;
            }
        }
        self.retries.retain(|action, _| wanted.contains(action));
        let now = Instant::now();
        for action in wanted {
            let retry = self.retries.get(action);
            if self.running.contains_key(action)
                || !may_start(action)
                || retry.is_some_and(|retry| retry.at > now)
            {
                continue;
            }
            let cancel = ctx.tasks.token().child_token();
            let job = job(retry.map_or(0, |retry| retry.failures), cancel.clone());
            self.running
                .insert(action.clone(), Some(cancel.drop_guard()));
            let mut span = trace::action(action);
            let work = span
                .around(job.run(action.clone()))
                .inspect(move |outcome| {
                    if matches!(
                        outcome,
                        Outcome::Failed | Outcome::StartFailed(_) | Outcome::HookFailed
                    ) {
                        span.fail();
                    }
                });
            let task = ctx.tasks.spawn("pod action", work.boxed());
            let action = action.clone();
            self.results.push(
                task.map(|outcome| (action, outcome.unwrap_or(Outcome::Failed)))
                    .boxed(),
            );
        }
        self.retries
            .values()
            .map(|retry| retry.at)
            .filter(|at| *at > now)
            .min()
    }

    /// The next action to end.
    pub(super) async fn next(&mut self, ctx: &Context) -> (Action, Outcome) {
        let Some((action, outcome)) = self.results.next().await else {
            return std::future::pending().await;
        };
        self.running.remove(&action);
        // A runtime that cannot record an exit confirms each stop, and still lists the container as running.
        let is_stop = matches!((&action, &outcome), (Action::Stop { .. }, Outcome::Done));
        if is_stop || matches!(outcome, Outcome::Failed | Outcome::Resized(_, Some(_))) {
            let retry = self.retries.entry(action.clone()).or_insert_with(|| Retry {
                backoff: Backoff::new(MIN_RETRY, MAX_RETRY),
                failures: 0,
                at: Instant::now(),
            });
            retry.failures = retry.failures.saturating_add(1);
            retry.at = Instant::now() + retry.backoff.next(&*ctx.seams.rng);
        }
        (action, outcome)
    }
}
