//! Graceful node shutdown: delays the machine's power-off or reboot until its pods have stopped.
//!
//! `logind` holds the inhibitor lock, `stages` stops the pods, and `times` keeps the metrics.
//! Stopping the agent alone stops no pod.

mod logind;
pub(crate) mod stages;
mod times;

use std::convert::Infallible;
use std::time::Duration;

use client::EventType;
use node_base::context::Context;
use node_base::pod_table::PodTable;
use seams::{Backoff, Duty, Evidence};
use tokio::time::sleep;

use crate::pod::Workers;
use logind::{Logind, LogindError};
use stages::Stages;
use times::Times;

const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
const FAILED: &str = "NodeShutdownSetupFailed";
/// A machine need not have logind.
const DUTY: Duty = Duty::new("graceful-shutdown", "delay a shutdown").optional();

struct Monitor {
    ctx: Context,
    table: PodTable,
    workers: Workers,
    backoff: Backoff,
    evidence: Evidence,
}

/// Does nothing unless a grace period is set.
pub(crate) fn start(ctx: &Context, table: PodTable, workers: Workers) {
    if !ctx.config.shutdown_grace_periods.is_empty() {
        ctx.keep(DUTY, |evidence| {
            let monitor = Monitor {
                ctx: ctx.clone(),
                table,
                workers,
                backoff: RETRY,
                evidence,
            };
            monitor.run()
        });
    }
}

impl Monitor {
    async fn run(mut self) {
        let times = Times::load(&self.ctx).await;
        loop {
            let Err(error) = self.follow(&times).await;
            self.evidence.failed(&error);
            // The bus stops with the machine.
            if !*self.ctx.is_shutting_down.borrow() {
                self.warn(format!(
                    "Pods will not be stopped before a shutdown: {error}"
                ));
            }
            sleep(self.backoff.next(&*self.ctx.seams.rng)).await;
        }
    }

    async fn follow(&mut self, times: &Times) -> Result<Infallible, LogindError> {
        let mut logind = Logind::connect().await?;
        let stages = self.negotiate(&logind).await?;
        loop {
            // logind grants no lock once a shutdown has begun.
            let mut lock = None;
            if !logind.is_shutting_down().await? {
                self.announce(false);
                lock = Some(logind.inhibit().await?);
                self.backoff.reset();
                self.evidence.succeeded();
                logind.shutdown_begun().await?;
            }
            self.announce(true);
            let stop_pods = async {
                let all_stages = stages.run(&self.ctx, &self.table, &self.workers);
                times.measure(&self.ctx, all_stages).await;
                tracing::info!("letting the machine shut down");
                drop(lock);
            };
            tokio::select! {
                () = stop_pods => logind.shutdown_cancelled().await?,
                Ok(()) = logind.shutdown_cancelled() => {}
            }
        }
    }

    /// The configured stages, shortened if logind does not wait that long.
    async fn negotiate(&self, logind: &Logind) -> Result<Stages, LogindError> {
        let stages = Stages(self.ctx.config.shutdown_grace_periods.clone());
        let wanted = stages.total();
        let granted = logind.raise_delay(&self.ctx.tasks, wanted).await?;
        if granted < wanted {
            self.warn(format!("systemd-logind delays a shutdown by {granted:?}, not {wanted:?}; raise InhibitDelayMaxSec"));
        }
        Ok(stages.within(granted))
    }

    fn announce(&self, is_shutting_down: bool) {
        if self.ctx.is_shutting_down.send_replace(is_shutting_down) == is_shutting_down {
            return;
        }
        let message = match is_shutting_down {
            true => "The machine is shutting down; stopping its pods",
            false => "The shutdown was cancelled",
        };
        tracing::info!("{message}");
        self.ctx
            .node_event(EventType::Normal, "Shutdown", String::from(message));
        self.workers.observe_again();
    }

    fn warn(&self, message: String) {
        tracing::warn!("{message}");
        self.ctx.node_event(EventType::Warning, FAILED, message);
    }
}
