//! The `EvictionInProgress` condition of DeviceTaintRules. For the effect `None` it is a dry run of `NoExecute`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use client::taint::selects_device;
use client::{Key, View, errors};
use jiff::Timestamp;
use k8s_openapi::api::resource::v1::DeviceTaintRule;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::Api;
use kube::api::{Patch, PatchParams};
use seams::lock;
use serde_json::json;

use super::plan::{self, NO_EXECUTE};
use super::{Taints, Work};
use crate::controller::{Again, Error};
use crate::status::{set_condition, time};

const CONDITION: &str = "EvictionInProgress";
/// Batches the status updates of many evictions.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// Pending pods are counted again at this interval, since they may end by themselves.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(10);

/// What a rule selects, and the pods that it evicts if its effect is `NoExecute`.
#[derive(Default)]
struct Impact {
    published: usize,
    allocated: usize,
    pending: BTreeSet<Key>,
    evicted: usize,
}

impl Taints {
    pub(super) fn report_soon(&self, rules: &[Arc<DeviceTaintRule>]) {
        for rule in rules {
            self.queue
                .add_after(Work::Rule(rule.name().into()), BATCH_DELAY);
        }
    }

    pub(super) async fn sync_rule(&self, name: &str) -> Result<Again, Error> {
        let Some(rule) = self.rules.get("", name) else {
            let rules = self.rules.list();
            let uids: BTreeSet<&str> = rules.iter().map(|rule| rule.uid()).collect();
            lock(&self.evicted).retain(|uid, _| uids.contains(&**uid));
            return Ok(Again::Done);
        };
        let old = rule
            .status
            .clone()
            .and_then(|status| status.conditions)
            .unwrap_or_default();
        let is_current = |one: &Condition| {
            one.type_ == CONDITION && one.observed_generation == rule.metadata.generation
        };
        if rule.spec.taint.effect != NO_EXECUTE && old.iter().any(is_current) {
            return Ok(Again::Done);
        }
        let condition = condition(&rule, &self.impact(&rule), self.context.now());
        let recount = (condition.status == "True").then_some(RECOUNT_INTERVAL);
        let mut new = old.clone();
        set_condition(&mut new, condition);
        if new != old {
            let patch = json!({"metadata": {"resourceVersion": rule.metadata.resource_version}, "status": {"conditions": new}});
            let api = Api::<DeviceTaintRule>::all(self.context.client.clone());
            errors::if_found(
                api.patch_status(name, &PatchParams::default(), &Patch::Merge(patch))
                    .await,
            )?;
        }
        Ok(Again::Done.or_after(recount))
    }

    fn impact(&self, rule: &DeviceTaintRule) -> Impact {
        let mut impact = Impact {
            evicted: lock(&self.evicted).get(rule.uid()).copied().unwrap_or(0),
            ..Impact::default()
        };
        for ((driver, pool), slices) in plan::pools(&self.slices.list()) {
            let devices = slices.iter().flat_map(|slice| &slice.spec.devices);
            impact.published += devices
                .filter(|one| selects_device(rule, &driver, &pool, &one.name))
                .count();
        }
        let mut evicting = rule.clone();
        evicting.spec.taint.effect = NO_EXECUTE.into();
        let evicting = Arc::new(evicting);
        for claim in self.claims.list() {
            let selected = plan::selected_devices(&claim, rule);
            if selected == 0 {
                continue;
            }
            impact.allocated += selected;
            let key = format!("{}/{}", claim.namespace(), claim.name());
            let claims = [claim];
            for pod in self.pods_by_claim.get(&key) {
                if !pod.is_deleted() && plan::is_evicted_by(&pod, &claims, &evicting) {
                    impact.pending.insert(Key::of(&*pod));
                }
            }
        }
        impact
    }
}

fn condition(rule: &DeviceTaintRule, impact: &Impact, now: Timestamp) -> Condition {
    let namespaces: BTreeSet<_> = impact.pending.iter().map(|pod| &pod.namespace).collect();
    let pods = format!(
        "{} in {}",
        counted(impact.pending.len(), "pod"),
        counted(namespaces.len(), "namespace")
    );
    let (status, reason, mut message) = match &*rule.spec.taint.effect {
        NO_EXECUTE if !impact.pending.is_empty() => (
            "True",
            "PodsPendingEviction",
            format!("{pods} will be evicted."),
        ),
        NO_EXECUTE if impact.evicted > 0 => ("False", "Completed", String::new()),
        NO_EXECUTE => ("False", "NotStarted", String::new()),
        "None" => {
            let published = counted(impact.published, "published device");
            let allocated = counted(impact.allocated, "allocated device");
            (
                "False",
                "NoEffect",
                format!("{published} and {allocated} selected. NoExecute would evict {pods}."),
            )
        }
        _ => ("False", "OtherEffect", "Only NoExecute evicts pods.".into()),
    };
    if impact.evicted > 0 {
        message = format!(
            "{message} {} evicted since starting the controller.",
            counted(impact.evicted, "pod")
        );
    }
    Condition {
        type_: CONDITION.into(),
        status: status.into(),
        reason: reason.into(),
        message: message.trim_start().into(),
        observed_generation: rule.metadata.generation,
        last_transition_time: time(now),
    }
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
