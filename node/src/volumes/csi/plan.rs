//! The state of one volume on this node, and the steps that it allows. No IO.
//!
//! A step's subject is `Uncertain` from before the driver is called until the outcome is known.
//! An uncertain step is repeated before use, and undone before the volume is released.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::View;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use node_base::spec::PodExt;

use super::error::{Conflict, Failure};
use super::source::{Source, VolumeId};

#[derive(Debug, Clone, Default)]
pub(super) struct State {
    pub(super) volume: VolumeId,
    /// The UID of the VolumeAttachment under which the volume is used; empty if it is not known.
    pub(super) attachment: Option<String>,
    /// The volume was detached while in use, so another node may have written to it since.
    pub(super) is_stale: bool,
    pub(super) stage: Progress,
    /// The PersistentVolume whose name the staging path of a block volume has.
    pub(super) staged_block: Option<String>,
    /// The driver lacks `STAGE_UNSTAGE_VOLUME`.
    pub(super) skips_stage: bool,
    pub(super) users: BTreeMap<UserId, User>,
    /// The slow work under way, for the events of pods that wait for it.
    pub(super) activity: Option<&'static str>,
    /// The worker has ended.
    pub(super) is_removed: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Progress {
    #[default]
    Absent,
    Uncertain,
    Done,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UserId {
    /// The pod's UID.
    pub(super) pod: String,
    name: String,
}

/// One publication of the volume.
#[derive(Debug, Clone, Default)]
pub(super) struct User {
    /// The pod, as the subject of events.
    pub(super) subject: ObjectReference,
    pub(super) source: Source,
    pub(super) intent: Intent,
    pub(super) progress: Progress,
    /// Its target was a mount, so a plain directory there is not the volume.
    pub(super) needs_mount: bool,
    /// Why its last step failed.
    pub(super) failure: Option<Failure>,
}

#[derive(Debug, Clone, Default)]
pub(super) enum Intent {
    /// Known only from the record. The pod may be running, so nothing is undone.
    #[default]
    Unknown,
    Use(Arc<Pod>),
    Leave,
}

/// Of steps that are due together, the least runs first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Unpublish(UserId),
    Unstage,
    Stage(UserId),
    Publish(UserId),
    /// Republishes and expands. It changes no state, so a failure takes nothing from the pod.
    Refresh(UserId),
}

impl UserId {
    pub(super) fn new(pod: &str, source: &Source) -> Self {
        Self {
            pod: pod.into(),
            name: source.name.clone(),
        }
    }
}

impl User {
    pub(super) fn pod(&self) -> Option<&Arc<Pod>> {
        match &self.intent {
            Intent::Use(pod) => Some(pod),
            Intent::Unknown | Intent::Leave => None,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.pod().is_some() && self.progress == Progress::Done
    }

    pub(super) fn needs_undo(&self) -> bool {
        self.progress != Progress::Absent
    }
}

impl Step {
    pub(super) fn user(&self) -> Option<&UserId> {
        match self {
            Self::Unpublish(id) | Self::Stage(id) | Self::Publish(id) | Self::Refresh(id) => {
                Some(id)
            }
            Self::Unstage => None,
        }
    }
}

impl State {
    pub(super) fn new(volume: VolumeId) -> Self {
        Self {
            volume,
            ..Self::default()
        }
    }

    /// The steps that may run now, in any order.
    pub(super) fn steps(&self) -> Vec<Step> {
        let mut steps: Vec<_> = self
            .users
            .keys()
            .filter_map(|id| self.step_of(id))
            .collect();
        if steps.is_empty()
            && self.stage != Progress::Absent
            && !self.users.values().any(User::needs_undo)
        {
            steps.push(Step::Unstage);
        }
        steps
    }

    pub(super) fn step_of(&self, id: &UserId) -> Option<Step> {
        let user = self.users.get(id)?;
        let is_staged = self.stage == Progress::Done || self.skips_stage || user.source.is_inline;
        match (&user.intent, user.progress) {
            (Intent::Unknown, _) => None,
            (Intent::Leave, _) => Some(Step::Unpublish(id.clone())),
            (_, Progress::Done) => Some(Step::Refresh(id.clone())),
            (_, Progress::Uncertain) if self.is_stale => Some(Step::Unpublish(id.clone())),
            _ if self.conflict(id).is_some() => None,
            _ if is_staged => Some(Step::Publish(id.clone())),
            _ => Some(Step::Stage(id.clone())),
        }
    }

    /// The conflict with other users that blocks a new one.
    pub(super) fn conflict(&self, id: &UserId) -> Option<Conflict> {
        let user = self.users.get(id).filter(|user| !user.needs_undo())?;
        let is_exclusive = |user: &User| user.source.has_mode("ReadWriteOncePod");
        let is_taken = self.users.iter().any(|(other_id, other)| {
            other_id.pod != id.pod
                && other.needs_undo()
                && (is_exclusive(user) || is_exclusive(other))
        });
        let has_other_mode = self.staged_block.is_some() != user.source.is_block;
        if is_taken {
            Some(Conflict::SinglePod)
        } else if self.is_stale {
            Some(Conflict::Reattached)
        } else if self.stage != Progress::Absent && has_other_mode {
            Some(Conflict::VolumeMode)
        } else {
            None
        }
    }

    pub(super) fn needs_undo(&self) -> bool {
        self.stage != Progress::Absent || self.users.values().any(User::needs_undo)
    }

    pub(super) fn join(&mut self, pod: Arc<Pod>, source: Source) {
        let user = self
            .users
            .entry(UserId::new(pod.uid(), &source))
            .or_default();
        user.subject = pod.reference();
        user.source = source;
        user.intent = Intent::Use(pod);
    }

    /// Takes a pod's word that its publication was completed in this boot.
    pub(super) fn adopt(&mut self, id: &UserId, pod: &Arc<Pod>) -> bool {
        let Some(user) = self.users.get_mut(id) else {
            return false;
        };
        if matches!(user.intent, Intent::Unknown) && !user.source.is_partial {
            (user.intent, user.progress) = (Intent::Use(pod.clone()), Progress::Done);
        }
        user.is_ready()
    }

    /// A publication has vanished, and the staged volume may have gone with it.
    pub(super) fn lose(&mut self, id: &UserId, was_mount: bool) {
        if let Some(user) = self.users.get_mut(id).filter(|user| user.is_ready()) {
            (user.progress, user.needs_mount) = (Progress::Uncertain, was_mount);
            self.lose_stage();
        }
    }

    pub(super) fn lose_stage(&mut self) {
        if self.stage == Progress::Done {
            self.stage = Progress::Uncertain;
        }
    }

    pub(super) fn leave(&mut self, id: &UserId) {
        if let Some(user) = self.users.get_mut(id)
            && !matches!(user.intent, Intent::Leave)
        {
            (user.intent, user.failure) = (Intent::Leave, None);
        }
        self.prune();
    }

    /// Takes in the UID of the current VolumeAttachment. Mounts from an earlier one may have cached
    /// data that another node has replaced, unless the volume is made for several nodes.
    pub(super) fn attached(&mut self, uid: &str, source: &Source) {
        let is_shared = source.has_mode("ReadWriteMany") || source.access_modes == ["ReadOnlyMany"];
        let earlier = self.attachment.as_deref().unwrap_or_default();
        if self.needs_undo() && !is_shared && !earlier.is_empty() && earlier != uid {
            self.is_stale = true;
        } else {
            self.attachment = Some(uid.into());
        }
    }

    /// Makes a step's subject uncertain. Returns its progress before, or `None` if the step is no
    /// longer allowed.
    pub(super) fn begin(&mut self, step: &Step) -> Option<Progress> {
        if !self.steps().contains(step) {
            return None;
        }
        if let (Step::Stage(id), Progress::Absent) = (step, self.stage) {
            let source = &self.users.get(id)?.source;
            self.staged_block = source.is_block.then(|| source.name.clone());
        }
        Some(std::mem::replace(self.subject(step)?, Progress::Uncertain))
    }

    /// Takes in the known outcome of a step.
    pub(super) fn finish(&mut self, step: &Step, progress: Progress) {
        if let Some(subject) = self.subject(step) {
            *subject = progress;
        }
        self.prune();
    }

    fn subject(&mut self, step: &Step) -> Option<&mut Progress> {
        match step {
            Step::Stage(_) | Step::Unstage => Some(&mut self.stage),
            Step::Publish(id) | Step::Unpublish(id) => Some(&mut self.users.get_mut(id)?.progress),
            Step::Refresh(_) => None,
        }
    }

    fn prune(&mut self) {
        self.users
            .retain(|_, user| user.needs_undo() || !matches!(user.intent, Intent::Leave));
        self.is_stale &= self.needs_undo();
    }
}

#[cfg(test)]
mod tests;
