//! The loop of one volume: runs the plan's steps one at a time, each with its own backoff.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use k8s_openapi::api::storage::v1::CSIDriver;
use seams::Backoff;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::error::{Failure, StepError};
use super::plan::{Intent, State, Step};
use super::source::VolumeId;
use super::steps::Executor;
use super::{Csi, Volume, waiting};
use crate::heartbeat::own_node;

const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// The kubelet republishes and expands at each sync of a pod, which is about as often.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// A wait for an attachment ends by an event of the Node. Polling only finds attach errors.
const ATTACH_POLL: Duration = Duration::from_secs(2);
const PANIC_DELAY: Duration = Duration::from_secs(10);

pub(super) struct Worker {
    csi: Csi,
    id: VolumeId,
    volume: Volume,
    executor: Executor,
    timers: BTreeMap<Step, Timer>,
}

struct Timer {
    due: Instant,
    backoff: Backoff,
    awaits_attachment: bool,
}

impl Worker {
    /// The worker ends when the volume has no users and nothing to undo.
    pub(super) fn start(csi: &Csi, state: State) -> Volume {
        let (id, volume) = (state.volume.clone(), Volume::new(state));
        let mut worker = Self {
            csi: csi.clone(),
            id,
            volume: volume.clone(),
            executor: Executor::new(csi, &volume),
            timers: BTreeMap::new(),
        };
        let tasks = csi.ctx.tasks.clone();
        csi.ctx.spawn_transient("CSI volume", async move {
            // An interrupted step leaves its subject uncertain, as a crash does.
            while tasks
                .isolate("CSI volume", Box::pin(worker.run()))
                .await
                .is_err()
            {
                let volume = worker.id.unique_name();
                tracing::error!(volume, "the volume's worker panicked; restarting it");
                sleep(PANIC_DELAY).await;
            }
        });
        volume
    }

    async fn run(&mut self) {
        let (csi, driver) = (self.csi.clone(), self.id.driver.clone());
        let (ctx, api_changed) = (&csi.ctx, Arc::new(Notify::new()));
        let (of_node, of_driver) = (api_changed.clone(), api_changed.clone());
        let _node = own_node(ctx).on_change(move |_, _| of_node.notify_one());
        let settings = ctx.informers.of::<CSIDriver>();
        let _settings = settings.on_change(move |_, _| of_driver.notify_one());
        let (mut states, mut reports) = (self.volume.subscribe(), ctx.volumes_in_use.reports());
        loop {
            let steps = states.borrow_and_update().steps();
            if csi.remove_if_unused(&self.volume) {
                return;
            }
            let now = Instant::now();
            let wake_at = match self.schedule(steps, now) {
                Some((due, step)) if due <= now => {
                    self.execute(step).await;
                    continue;
                }
                next => next.map_or(now + REFRESH_INTERVAL, |(due, _)| due),
            };
            let is_connected = csi.drivers.connected(&driver).now_or_never().is_some();
            tokio::select! {
                _ = states.changed() => {}
                () = sleep_until(wake_at) => {}
                _ = reports.changed() => self.expedite(|timer| timer.awaits_attachment),
                () = api_changed.notified() => self.expedite(|timer| timer.awaits_attachment),
                _ = csi.drivers.connected(&driver), if !is_connected => self.expedite(|_| true),
            }
        }
    }

    /// The step that is due first, so that failing steps cannot starve the others.
    fn schedule(&mut self, steps: Vec<Step>, now: Instant) -> Option<(Instant, Step)> {
        self.timers.retain(|step, _| steps.contains(step));
        let with_time = |step: Step| {
            let timer = self.timers.entry(step.clone()).or_insert(Timer {
                due: match step {
                    Step::Refresh(_) => now + REFRESH_INTERVAL,
                    _ => now,
                },
                backoff: RETRY,
                awaits_attachment: false,
            });
            (timer.due, step)
        };
        steps.into_iter().map(with_time).min()
    }

    fn expedite(&mut self, selects: fn(&Timer) -> bool) {
        let now = Instant::now();
        for timer in self.timers.values_mut().filter(|timer| selects(timer)) {
            timer.due = timer.due.min(now);
        }
    }

    async fn execute(&mut self, step: Step) {
        // Boxed, so that an idle worker does not hold the memory of a step.
        let error = Box::pin(self.executor.run(&step)).await.err();
        self.report(&step, error.as_ref());
        let timer = self.timers.remove(&step);
        if let (Some(mut timer), Some(error)) = (timer, error)
            && !matches!(step, Step::Refresh(_))
        {
            timer.awaits_attachment = error.is_delay();
            let delay = match timer.awaits_attachment {
                true => ATTACH_POLL,
                false => timer.backoff.next(&*self.csi.ctx.seams.rng),
            };
            timer.due = Instant::now() + delay;
            self.timers.insert(step, timer);
        }
    }

    fn report(&self, step: &Step, error: Option<&StepError>) {
        if let Some(error) = error.filter(|error| !error.is_delay()) {
            let volume = self.id.unique_name();
            tracing::warn!(volume, ?step, %error, "a step of a CSI volume failed; retrying");
        }
        self.volume.send_modify(|state| {
            let Some(user) = step.user().and_then(|id| state.users.get_mut(id)) else {
                return;
            };
            let failure = error.map(|error| Failure::new(step, &user.source, error));
            match (step, failure) {
                // Nobody waits for it.
                (Step::Refresh(_), Some(failure)) => {
                    waiting::report(&self.csi.ctx, &user.subject, &failure);
                }
                (Step::Stage(_) | Step::Publish(_), _) if matches!(user.intent, Intent::Leave) => {}
                (_, failure) => user.failure = failure,
            }
        });
    }
}
