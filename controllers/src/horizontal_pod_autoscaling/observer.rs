//! Follows the autoscalers' statuses on every candidate, so that a new leader continues their windows and rate limits.
//!
//! A status shows that a window holds a change back, but not its size. The new leader assumes the smallest, one replica.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::{Key, Subscription};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use seams::{Clock, lock};
use tokio::time::Instant;

use super::plan::limits::{History, held_back};
use crate::context::Context;
use crate::standby::Continuity;
use crate::steady_clock::SteadyClock;

/// The longest period that a scaling policy can have.
const PERIOD_MAX: Duration = Duration::from_mins(30);
/// More than the syncs in that period.
const CHANGES_MAX: usize = 2000;

pub(super) struct Observer {
    records: Arc<Mutex<HashMap<Key, Record>>>,
    continuity: Arc<Continuity>,
    clock: Arc<dyn Clock>,
    _subscription: Subscription,
}

#[derive(Clone, Default)]
struct Record {
    /// With the time at which it was first seen.
    hold: Option<(Hold, Instant)>,
    /// The replicas that were added or removed, oldest first.
    changes: Vec<(Instant, i32)>,
}

/// A window keeps `replicas`, although the recommendation is `bound` or further away.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Hold {
    replicas: i32,
    bound: i32,
}

impl Observer {
    /// The observer of this process.
    pub(super) fn shared(context: &Context) -> Arc<Self> {
        let continuity = Continuity::shared(context);
        context.retained.get_or_init(|| {
            let (records, clock) = (
                Arc::<Mutex<HashMap<Key, Record>>>::default(),
                context.seams.clock.clone(),
            );
            let autoscalers = context.informers.of::<HorizontalPodAutoscaler>();
            Self {
                records: records.clone(),
                continuity,
                clock: clock.clone(),
                _subscription: autoscalers.on_change(move |old, new| {
                    let mut records = lock(&records);
                    let known =
                        old.and_then(|old| Some((&**old, records.remove(&Key::of(&**old))?)));
                    if let Some(new) = new {
                        records.insert(Key::of(&**new), Record::next(known, new, clock.now()));
                    }
                }),
            }
        })
    }

    /// The history to begin a term with, for a target that has `replicas`.
    pub(super) fn history(&self, key: &Key, replicas: i32, clock: &SteadyClock) -> History {
        let record = lock(&self.records).get(key).cloned().unwrap_or_default();
        let hold = record.hold.filter(|(hold, _)| hold.replicas == replicas);
        let recommendations = hold.map(|(hold, since)| {
            let since = clock.ago(self.continuity.observed_since(since));
            vec![(since, replicas), (clock.now(), hold.bound)]
        });
        let dated = |(at, change): (Instant, i32)| (clock.ago(self.clock.now() - at), change);
        let changes = Vec::from_iter(record.changes.into_iter().map(dated));
        History::inherited(recommendations.unwrap_or_default(), &changes)
    }
}

impl Record {
    fn next(
        known: Option<(&HorizontalPodAutoscaler, Self)>,
        new: &HorizontalPodAutoscaler,
        now: Instant,
    ) -> Self {
        let hold = Hold::of(new).map(|hold| (hold, now));
        let Some((old, mut record)) = known.filter(|(old, _)| old.metadata.uid == new.metadata.uid)
        else {
            return Self {
                hold,
                ..Self::default()
            };
        };
        if old.spec != new.spec || Hold::of(old) != Hold::of(new) {
            record.hold = hold;
        }
        record.changes.retain(|(at, _)| now - *at <= PERIOD_MAX);
        let scaled_at = old
            .status
            .as_ref()
            .and_then(|status| status.last_scale_time.as_ref());
        if let Some(status) = &new.status
            && status.last_scale_time.as_ref() != scaled_at
            && record.changes.len() < CHANGES_MAX
        {
            let change = status
                .desired_replicas
                .saturating_sub(status.current_replicas.unwrap_or_default());
            record.changes.push((now, change));
        }
        record
    }
}

impl Hold {
    fn of(autoscaler: &HorizontalPodAutoscaler) -> Option<Self> {
        let status = autoscaler.status.as_ref()?;
        let condition = |kind: &str| {
            status
                .conditions
                .iter()
                .flatten()
                .find(|one| one.type_ == kind)
        };
        let step = held_back(condition("AbleToScale")?.reason.as_deref()?)?;
        let replicas = status.desired_replicas;
        // Under a limit, the window holds another number than the status shows.
        let is_exact = condition("ScalingLimited")?.status == "False"
            && status.current_replicas == Some(replicas);
        is_exact.then(|| Self {
            replicas,
            bound: replicas.saturating_add(step),
        })
    }
}

#[cfg(test)]
mod tests {
    use api::selector::LabelSelector;
    use apiserver::testing::until;
    use serde_json::json;

    use super::super::Autoscaling;
    use super::super::plan::{Measured, Scale};
    use super::*;
    use crate::testing::ManualCluster;

    const PATH: &str = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";

    /// Runs one sync in a new term, with a metric that asks for `wanted`. Returns the replicas after it.
    async fn term(world: &ManualCluster, replicas: i32, wanted: i64) -> i32 {
        let (leader, key) = (
            world.controller::<Autoscaling>().await,
            Key::new("default", "h"),
        );
        let cached = || leader.autoscalers.get("default", "h").unwrap();
        let scale = Scale {
            spec_replicas: replicas,
            status_replicas: replicas,
            selector: "a=b".into(),
        };
        let (selector, measured) = (
            LabelSelector::parse("a=b").ok(),
            [Measured::External(vec![wanted * 1000])],
        );
        let mut decision = leader.plan(&key, &cached(), &scale, selector, &[], &measured);
        let (settings, now) = (&leader.context.settings.autoscaling, leader.context.now());
        super::super::plan::conclude(
            &cached(),
            &mut decision,
            Ok(()),
            &mut History::default(),
            settings,
            now,
            now,
        );
        let status = json!(decision.status);
        leader
            .write_status(&key, &cached(), decision.status.clone())
            .await
            .unwrap();
        until("the status is cached", || async {
            json!(cached().status) == status
        })
        .await;
        // Subscribing waits for the handlers that are running.
        drop(leader.autoscalers.on_change(|_, _| {}));
        decision.status.desired_replicas
    }

    #[tokio::test]
    async fn a_new_leader_continues_windows_and_rate_limits() {
        let world = ManualCluster::start::<Autoscaling>("horizontal-pod-autoscaler").await;
        let autoscaler = json!({"metadata": {"name": "h"}, "spec": {"maxReplicas": 50,
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"},
            "metrics": [{"type": "External", "external": {"metric": {"name": "m"}, "target": {"type": "AverageValue", "averageValue": "1"}}}],
            "behavior": {"scaleDown": {"stabilizationWindowSeconds": 60},
                "scaleUp": {"policies": [{"type": "Pods", "value": 2, "periodSeconds": 30}]}}}});
        world.create(PATH, autoscaler).await;
        let mut replicas = 6;
        for (seconds, wanted, expected, why) in [
            (0, 20, 8, "two more per period"),
            (20, 20, 8, "the period goes on"),
            (20, 20, 10, "the next period"),
            (10, 2, 10, "the window begins"),
            (40, 10, 10, "a peak ends it"),
            (10, 2, 10, "it begins again"),
            (50, 2, 10, "it goes on"),
            (20, 2, 9, "it is over"),
        ] {
            world.observe_for(seconds).await;
            replicas = term(&world, replicas, wanted).await;
            assert_eq!(replicas, expected, "{why}");
        }
    }
}
