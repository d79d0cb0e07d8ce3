//! A pod's waits for a volume's worker. Failures become events without ending the wait, so the pod
//! proceeds as soon as a retry succeeds.

use std::time::Duration;

use client::EventType;
use k8s_openapi::api::core::v1::ObjectReference;
use node_base::context::Context;
use tokio::time::{Instant, timeout, timeout_at};

use super::Volume;
use super::error::{Failure, StepError};
use super::plan::{State, Step, User, UserId};

/// Attaching or formatting a disk often takes this long.
const NORMAL_DELAY: Duration = Duration::from_secs(15);
/// Then the pod reports and retries its other volumes, and waits again.
const WAIT_TIMEOUT: Duration = Duration::from_secs(45);
/// A shutdown must not spend its grace period on an absent API server.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The user must not leave meanwhile.
pub(super) async fn published(ctx: &Context, volume: &Volume, id: &UserId) -> Result<(), Failure> {
    wait(ctx, volume, id, User::is_ready).await
}

pub(super) async fn unpublished(
    ctx: &Context,
    volume: &Volume,
    id: &UserId,
) -> Result<(), Failure> {
    wait(ctx, volume, id, |user| !user.needs_undo()).await
}

/// Waits until a volume without users is unstaged and the Node says so. The wait ends with the
/// machine or with the cancellation of its shutdown.
pub(super) async fn detachable(ctx: &Context, volume: &Volume) {
    let (mut states, mut shutdown) = (volume.subscribe(), ctx.is_shutting_down.subscribe());
    tokio::select! {
        _ = states.wait_for(|state| state.is_removed || !state.users.is_empty()) => {}
        _ = shutdown.wait_for(|is_shutting_down| !is_shutting_down) => {}
    }
    _ = timeout(STATUS_TIMEOUT, ctx.volumes_in_use.written()).await;
}

pub(super) fn report(ctx: &Context, pod: &ObjectReference, failure: &Failure) {
    // A pod that is known only from its directory has no name.
    if pod.name.is_some() {
        let message = failure.message.clone();
        ctx.recorder
            .event(pod, EventType::Warning, failure.reason, message);
    }
}

async fn wait(
    ctx: &Context,
    volume: &Volume,
    id: &UserId,
    is_done: fn(&User) -> bool,
) -> Result<(), Failure> {
    let (mut states, started) = (volume.subscribe(), Instant::now());
    let mut reported = None;
    loop {
        let (pod, failure) = {
            let state = states.borrow_and_update();
            match state.users.get(id).filter(|user| !is_done(user)) {
                Some(user) => (user.subject.clone(), obstacle(&state, id, user)),
                None => return Ok(()),
            }
        };
        if failure.is_fatal() || started.elapsed() >= WAIT_TIMEOUT {
            return Err(failure);
        }
        let is_late = started.elapsed() >= NORMAL_DELAY;
        // After a first event, the short waits on the way to success are no news.
        let is_news = !failure.is_delay || (is_late && reported.is_none());
        if is_news && reported.as_ref() != Some(&failure) {
            report(ctx, &pod, &failure);
            reported = Some(failure);
        }
        let limit = if is_late { WAIT_TIMEOUT } else { NORMAL_DELAY };
        _ = timeout_at(started + limit, states.changed()).await;
    }
}

fn obstacle(state: &State, id: &UserId, user: &User) -> Failure {
    let error = match (state.conflict(id), &user.failure, state.activity) {
        (Some(conflict), ..) => StepError::Conflict(conflict),
        (_, _, Some(activity)) => StepError::Unfinished(activity),
        (_, Some(failure), _) => return failure.clone(),
        _ => StepError::Unfinished("the API server"),
    };
    let step = state.step_of(id).unwrap_or(Step::Publish(id.clone()));
    Failure::new(&step, &user.source, &error)
}
