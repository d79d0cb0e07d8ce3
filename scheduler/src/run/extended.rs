//! Decisions in which extenders have a say: the loop waits while it asks them.

use jiff::Timestamp;

use super::Term;
use crate::cycle::{Attempt, Decision, Nominated, Turn, Unasked, schedule_telling};
use crate::extenders::Said;
use crate::metrics::Laps;
use crate::preemption::{Outcome, best};
use crate::profile::Profile;
use crate::snapshot::PodInfo;
use crate::views::Pod;

impl Term {
    /// A cycle, and again with what extenders said as long as it has to ask them.
    pub(super) async fn decide(
        &self,
        info: &PodInfo,
        profile: &Profile,
        nominated: &Nominated,
        seed: u64,
        laps: &mut Laps<'_>,
    ) -> Attempt {
        let (start, mut said) = (self.next_start, Said::default());
        let failed = |error| Attempt {
            decision: Decision::Error(error),
            next_start: start,
        };
        let extenders = self.writer.extenders.as_ref();
        let concerned = extenders.map_or(Ok(false), |extenders| extenders.concerns(&info.pod));
        let concerned = match concerned {
            Ok(concerned) => extenders.filter(|_| concerned),
            Err(error) => return failed(error),
        };
        loop {
            let turn = Turn {
                start,
                seed,
                said: concerned.map(|_| &said),
            };
            let over = &mut |point, code| laps.over(point, code);
            let snapshot = self.state.cache.snapshot();
            let Unasked(nodes) =
                match schedule_telling(snapshot, info, profile, nominated, &turn, over) {
                    Ok(attempt) => return attempt,
                    Err(unasked) => unasked,
                };
            let asked = match concerned {
                Some(extenders) => extenders.ask(&info.pod, nodes, &mut said).await,
                None => Ok(()),
            };
            if let Err(error) = asked {
                return failed(error);
            }
        }
    }

    /// Leaves out victims that extenders spare.
    pub(super) async fn confirm(&self, pod: &Pod, mut outcome: Outcome, now: Timestamp) -> Outcome {
        let Some(extenders) = &self.writer.extenders else {
            return outcome;
        };
        let candidates = std::mem::take(&mut outcome.candidates);
        if candidates.is_empty() {
            return outcome;
        }
        let left = extenders.preempt(pod, candidates).await;
        outcome.eviction = left.as_ref().ok().and_then(|left| best(left, now));
        if outcome.eviction.is_none() {
            let nobody = "no candidate node for preemption".to_string();
            outcome.message = left.err().unwrap_or(nobody);
        }
        outcome
    }
}
