//! Stops the node's pods in groups of rising priority, so that drivers and log collectors outlive
//! the pods that use them.

use std::collections::BTreeMap;
use std::time::Duration;

use client::View;
use futures::future::join_all;
use node_base::context::Context;
use node_base::pod_table::PodTable;
use node_base::spec::PodExt;
use tokio::time::{sleep, timeout};

use crate::heartbeat::{is_ready, own_node};
use crate::pod::Workers;

/// The time after the last stage for killing what is left and for writing statuses.
const FINAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Without pods to wait for, the machine could be off before its Node is NotReady.
const NOT_READY_TIMEOUT: Duration = Duration::from_secs(1);
const NOT_READY_POLL: Duration = Duration::from_millis(50);

/// The period of each group, by its lowest priority.
pub(crate) struct Stages(pub(crate) BTreeMap<i32, Duration>);

impl Stages {
    /// The longest time that [`Self::run`] takes.
    pub(super) fn total(&self) -> Duration {
        self.0
            .values()
            .copied()
            .fold(FINAL_TIMEOUT, Duration::saturating_add)
    }

    /// Shortens all periods alike, so that the last group still gets its turn.
    pub(super) fn within(mut self, limit: Duration) -> Self {
        let share = limit.div_duration_f64(self.total()).min(1.0);
        for period in self.0.values_mut() {
            *period = period.mul_f64(share);
        }
        self
    }

    /// A stage ends when its pods have stopped and their volumes are unmounted, or with its period.
    pub(crate) async fn run(&self, ctx: &Context, table: &PodTable, workers: &Workers) {
        let stop_pods = async {
            for (&group, &period) in &self.0 {
                let mut pods = table.list();
                pods.retain(|one| {
                    self.group_of(one.pod.pod_spec().priority.unwrap_or(0)) == Some(group)
                });
                let stops = pods
                    .iter()
                    .map(|one| workers.shut_down(one.pod.uid(), period));
                if timeout(period, join_all(stops)).await.is_err() {
                    tracing::info!(
                        priority = group,
                        "pods have used up their shutdown grace period"
                    );
                }
            }
            let finished = table.list().into_iter().map(|one| async move {
                // For latecomers. Zero would repeat a stop that is about to end, and delay its SIGKILL.
                workers.shut_down(one.pod.uid(), FINAL_TIMEOUT / 2).await;
                workers.reported(one.pod.uid()).await;
            });
            if timeout(FINAL_TIMEOUT, join_all(finished)).await.is_err() {
                tracing::warn!("not all pods were stopped and reported before the shutdown");
            }
        };
        let _ = tokio::join!(stop_pods, timeout(NOT_READY_TIMEOUT, not_ready(ctx)));
    }

    /// A priority below all groups belongs to the lowest.
    fn group_of(&self, priority: i32) -> Option<i32> {
        let group = self.0.range(..=priority).next_back();
        group
            .or(self.0.first_key_value())
            .map(|(lowest, _)| *lowest)
    }
}

async fn not_ready(ctx: &Context) {
    let informer = own_node(ctx);
    while informer
        .get("", &ctx.config.name)
        .is_some_and(|node| is_ready(&node))
    {
        sleep(NOT_READY_POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stages(low: u64, high: u64) -> Stages {
        Stages(
            [
                (0, Duration::from_secs(low)),
                (100, Duration::from_secs(high)),
            ]
            .into(),
        )
    }

    #[test]
    fn a_priority_belongs_to_the_next_lower_group() {
        let group = |priority| stages(1, 1).group_of(priority).unwrap();
        assert_eq!([-5, 0, 99, 100, 999].map(group), [0, 0, 0, 100, 100]);
    }

    #[test]
    fn periods_shrink_to_the_delay_of_logind() {
        assert_eq!(
            stages(20, 10).within(Duration::from_millis(17_500)).0,
            stages(10, 5).0
        );
        assert_eq!(stages(20, 10).within(Duration::MAX).0, stages(20, 10).0);
    }
}
