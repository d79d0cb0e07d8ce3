//! Decides what happens to each object of a namespace, and in which order. No IO.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::history::Outcome;
use super::kinds::{CLAIM, Id, NAMESPACE};
use super::summary::{Detail, Summary};
use crate::fate::Volume;

/// Chains of owners are followed this far, which also ends cycles.
const DEPTH_MAX: usize = 16;

/// The namespace in the backup and in the cluster.
#[derive(Debug, Default)]
pub(super) struct Facts {
    /// Including the Namespace itself.
    pub(super) objects: BTreeMap<Id, Object>,
    /// The current UIDs of owners that are not among the objects.
    pub(super) other_owners: BTreeMap<Id, String>,
    /// The cluster IPs and node ports that are in use.
    pub(super) addresses: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(super) struct Object {
    /// Empty if it is unreadable.
    pub(super) then: Summary,
    pub(super) now: Option<Summary>,
    /// Why it cannot be restored, such as a missing CRD.
    pub(super) obstacle: Option<String>,
    pub(super) is_custom: bool,
    pub(super) is_excluded: bool,
    /// A token, role or binding that stays deleted.
    pub(super) is_revoked: bool,
    /// A role or binding without what was removed since. It takes the place of the stored one.
    pub(super) narrowed: Option<Value>,
    /// For a claim that was bound.
    pub(super) volume: Option<Volume>,
    /// For a Job or pod that was running.
    pub(super) outcome: Outcome,
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) id: Id,
    pub(super) action: Action,
    pub(super) edit: Edit,
    /// Steps of one stage are independent of each other.
    pub(super) stage: (Stage, Reverse<usize>),
    /// Objects of earlier stages that must exist first.
    pub(super) needs: Vec<Id>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    /// An earlier run created it and did not complete it.
    Resume,
    Overwrite,
    Unchanged,
    /// It exists and differs.
    Keep,
    Skip(Skip),
    Blocked(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Skip {
    Excluded,
    Revoked,
    Generated,
    Finished,
    Terminating,
    OwnerSkipped,
}

/// How a restored object departs from the stored one.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Edit {
    None,
    /// The claim gets this volume back.
    Reconnect(String),
    /// The claim gets the directory of this deleted volume back.
    Revive(String),
    NewVolume,
    /// These cluster IPs and node ports are replaced.
    NewAddresses(BTreeSet<String>),
    NewToken,
    /// This is written instead.
    Narrow(Value),
    Task(Outcome),
}

/// Dependents come before their controllers, which would otherwise create empty substitutes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Namespace,
    Accounts,
    Data,
    /// After the other Services, so that the allocator cannot hand out their addresses.
    MovedServices,
    Pods,
    /// After the objects that may predate them, and before controllers create pods.
    Limits,
    Revisions,
    Workloads,
    Custom,
    WorkloadQuotas,
}

impl Object {
    /// Whether the cluster has this very object, and not a copy.
    pub(super) fn is_original(&self) -> bool {
        self.now
            .as_ref()
            .is_some_and(|now| now.uid == self.then.uid)
    }
}

impl Action {
    pub(super) fn writes(&self) -> bool {
        matches!(self, Action::Create | Action::Resume | Action::Overwrite)
    }
}

/// One step for each object, in the order of execution.
pub(super) fn plan(facts: &Facts, overwrite: bool) -> Vec<Step> {
    let mut steps = Vec::from_iter(facts.objects.iter().map(|(id, object)| {
        let edit = facts.edit(object);
        Step {
            id: id.clone(),
            action: facts.action(id, object, overwrite),
            stage: facts.stage(id, object, &edit),
            edit,
            needs: Vec::new(),
        }
    }));
    steps.sort_by_cached_key(|step| (step.stage, &facts.objects[&step.id].then.created));
    let mut dependents: BTreeMap<&Id, Vec<Id>> = BTreeMap::new();
    for (id, object) in &facts.objects {
        if let Some(owner) = object.then.controller() {
            dependents.entry(&owner.id).or_default().push(id.clone());
        }
    }
    // The stage of each object that does not exist, and whether it is blocked.
    let mut absent = BTreeMap::new();
    for step in &mut steps {
        if step.action == Action::Create {
            step.needs = dependents.remove(&step.id).unwrap_or_default();
            step.needs.extend(facts.prerequisites(&step.id));
            step.needs
                .retain(|id| absent.get(id).is_some_and(|(stage, _)| *stage < step.stage));
            if let Some(id) = step
                .needs
                .iter()
                .find(|id| matches!(absent.get(*id), Some((_, true))))
            {
                step.action = Action::Blocked(format!("it needs {id}"));
            }
        }
        if matches!(step.action, Action::Create | Action::Blocked(_)) {
            absent.insert(step.id.clone(), (step.stage, step.action != Action::Create));
        }
    }
    steps
}

impl Facts {
    fn action(&self, id: &Id, object: &Object, overwrite: bool) -> Action {
        if let Some(skip) = self.skip(id, object) {
            return Action::Skip(skip);
        }
        if let Some(why) = &object.obstacle {
            return Action::Blocked(why.clone());
        }
        let (then, Some(now)) = (&object.then, &object.now) else {
            return Action::Create;
        };
        let is_fixed = matches!(&*id.kind, CLAIM | "pod" | "job.batch")
            || matches!(then.detail, Detail::Token { .. })
            || (is_revision(id) && then.controller().is_some());
        let is_substitute = now.detail == Detail::BlankAccount && now.uid != then.uid;
        // The digest leaves out addresses, since a restored Service may have others.
        let has_moved = id.kind == "service" && now.uid == then.uid && now.detail != then.detail;
        if now.is_terminating || self.is_garbage(now) {
            Action::Blocked("it is still being deleted".into())
        } else if now.is_pending {
            Action::Resume
        } else if now.digest == then.digest && !has_moved {
            Action::Unchanged
        } else if is_substitute || (overwrite && !is_fixed) {
            Action::Overwrite
        } else {
            Action::Keep
        }
    }

    fn skip(&self, id: &Id, object: &Object) -> Option<Skip> {
        let inherited = || {
            let mut owners = self
                .ancestors(object)
                .take_while(|(_, owner)| owner.now.is_none());
            let is_dropped = |(id, owner): (&Id, &Object)| match self.own_skip(id, owner) {
                // Revisions would run pods without their controller; data stays useful.
                Some(Skip::Excluded) => !owner.is_custom && object.volume.is_none(),
                skip => skip.is_some(),
            };
            (object.now.is_none() && owners.any(is_dropped)).then_some(Skip::OwnerSkipped)
        };
        self.own_skip(id, object).or_else(inherited)
    }

    fn own_skip(&self, id: &Id, object: &Object) -> Option<Skip> {
        let then = &object.then;
        let has_selector = || {
            let service = self.objects.get(&Id::new("service", &id.name));
            service.is_some_and(|one| {
                matches!(
                    one.then.detail,
                    Detail::Service {
                        has_selector: true,
                        ..
                    }
                )
            })
        };
        let is_pruned = || {
            let controller = then
                .controller()
                .and_then(|owner| self.objects.get(&owner.id));
            is_revision(id)
                && object.now.is_none()
                && controller.is_some_and(|owner| owner.now.is_some())
        };
        let is_finished = then.detail == Detail::Task { is_finished: true }
            || matches!(object.outcome, Outcome::Finished(_));
        if object.is_excluded {
            Some(Skip::Excluded)
        } else if object.is_revoked {
            Some(Skip::Revoked)
        } else if then.detail == Detail::Generated
            || (id.kind == "endpoints" && has_selector())
            || is_pruned()
        {
            Some(Skip::Generated)
        } else if then.is_terminating {
            Some(Skip::Terminating)
        } else {
            (id.kind == "pod" && is_finished).then_some(Skip::Finished)
        }
    }

    /// The controller or only owner of an object, then that one's, and so on.
    fn ancestors<'a>(&'a self, object: &'a Object) -> impl Iterator<Item = (&'a Id, &'a Object)> {
        let parent = move |object: &Object| {
            let owners = &object.then.owners;
            let owner = object
                .then
                .controller()
                .or(owners.first().filter(|_| owners.len() == 1));
            self.objects.get_key_value(&owner?.id)
        };
        std::iter::successors(parent(object), move |(_, owner)| parent(owner)).take(DEPTH_MAX)
    }

    /// Whether the garbage collector is about to delete an object.
    fn is_garbage(&self, now: &Summary) -> bool {
        !now.owners.is_empty()
            && now.owners.iter().all(|reference| {
                self.objects.get(&reference.id).is_some_and(|owner| {
                    let is_same = owner
                        .now
                        .as_ref()
                        .is_some_and(|one| one.uid == reference.uid);
                    owner.obstacle.is_none() && !is_same
                })
            })
    }

    fn edit(&self, object: &Object) -> Edit {
        if let Some(narrowed) = &object.narrowed {
            return Edit::Narrow(narrowed.clone());
        }
        match (&object.then.detail, &object.volume) {
            (Detail::Claim { volume }, Some(state)) if state.is_usable() => {
                Edit::Reconnect(volume.clone())
            }
            (Detail::Claim { volume }, Some(state)) if state.is_revivable() => {
                Edit::Revive(volume.clone())
            }
            (_, Some(_)) => Edit::NewVolume,
            (Detail::Service { addresses, .. }, _) => {
                let mut taken = addresses & &self.addresses;
                if let Some(Detail::Service { addresses: own, .. }) =
                    object.now.as_ref().map(|now| &now.detail)
                {
                    taken = &taken - own;
                }
                if taken.is_empty() {
                    Edit::None
                } else {
                    Edit::NewAddresses(taken)
                }
            }
            (Detail::Token { account }, _) => {
                let account = self.objects.get(&Id::new("serviceaccount", account));
                if account.is_some_and(Object::is_original) {
                    Edit::None
                } else {
                    Edit::NewToken
                }
            }
            (Detail::Task { is_finished: false }, _) => Edit::Task(object.outcome.clone()),
            _ => Edit::None,
        }
    }

    fn stage(&self, id: &Id, object: &Object, edit: &Edit) -> (Stage, Reverse<usize>) {
        let stage = match &*id.kind {
            _ if object.is_custom => {
                return (Stage::Custom, Reverse(self.ancestors(object).count()));
            }
            _ if object.then.detail == Detail::WorkloadQuota => Stage::WorkloadQuotas,
            _ if matches!(edit, Edit::NewAddresses(_)) => Stage::MovedServices,
            _ if is_revision(id) => Stage::Revisions,
            NAMESPACE => Stage::Namespace,
            "serviceaccount" | "role.rbac.authorization.k8s.io" => Stage::Accounts,
            "pod" => Stage::Pods,
            "resourcequota" | "limitrange" => Stage::Limits,
            "deployment.apps"
            | "statefulset.apps"
            | "daemonset.apps"
            | "cronjob.batch"
            | "replicationcontroller" => Stage::Workloads,
            _ => Stage::Data,
        };
        (stage, Reverse(0))
    }

    /// What an object needs besides its dependents.
    fn prerequisites(&self, id: &Id) -> Vec<Id> {
        let of_kind = |kind: &'static str| {
            let from = self
                .objects
                .range(Id::new(kind, "")..)
                .map(|(id, _)| id.clone());
            from.take_while(move |id| id.kind == kind)
        };
        let mut needs = Vec::from_iter(of_kind(NAMESPACE));
        match &self.objects[id].then.detail {
            Detail::Token { account } => needs.push(Id::new("serviceaccount", account)),
            Detail::StatefulSet {
                claim_templates, ..
            } => {
                for template in claim_templates {
                    let stem = format!("{template}-{}", id.name);
                    let is_own = |claim: &Id| {
                        claim
                            .name
                            .rsplit_once('-')
                            .is_some_and(|(start, _)| start == stem)
                    };
                    needs.extend(of_kind(CLAIM).filter(is_own));
                }
            }
            _ => {}
        }
        needs
    }
}

/// Whether controllers keep objects of this kind as their history, and prune them.
fn is_revision(id: &Id) -> bool {
    matches!(
        &*id.kind,
        "replicaset.apps" | "controllerrevision.apps" | "job.batch"
    )
}
