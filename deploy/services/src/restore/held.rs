//! The objects that have the label of [`client::restore`].

use client::dynamic::{condition, is_finished, is_terminating, text};
use client::errors;
use client::restore::{
    AWAITS_NODES, EXCLUSIVE, HOLD_LABEL, SCHEDULING_GATE, STOPPING, SUSPENDED, is_suspended_copy,
};
use kube::{Client, Error};
use serde_json::{Value, json};

use super::Record;
use super::nodes::has_reported;
use crate::objects;

/// A kind of object that can be held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// It is not fenced.
    Node,
    /// It is not erased.
    Volume,
    /// It does not start.
    Pod,
    /// No pod is scheduled that would use it.
    Claim,
    /// It creates no pods.
    StatefulSet,
    /// It creates no pods.
    Job,
    /// It does not make up for a missed run.
    CronJob,
}

impl Kind {
    /// In the order of their release.
    pub const ALL: [Kind; 7] = [
        Kind::Node,
        Kind::Volume,
        Kind::Pod,
        Kind::Claim,
        Kind::StatefulSet,
        Kind::Job,
        Kind::CronJob,
    ];

    /// The path of its API group, and its plural.
    fn resource(self) -> (&'static str, &'static str) {
        match self {
            Kind::Node => ("/api/v1", "nodes"),
            Kind::Volume => ("/api/v1", "persistentvolumes"),
            Kind::Pod => ("/api/v1", "pods"),
            Kind::Claim => ("/api/v1", "persistentvolumeclaims"),
            Kind::StatefulSet => ("/apis/apps/v1", "statefulsets"),
            Kind::Job => ("/apis/batch/v1", "jobs"),
            Kind::CronJob => ("/apis/batch/v1", "cronjobs"),
        }
    }
}

/// A labelled object.
pub struct Held {
    /// See [`Kind`].
    pub kind: Kind,
    /// `NAMESPACE/NAME`, or the name alone.
    pub name: String,
    /// False for a pod that still runs, and for work that has finished by itself.
    pub is_waiting: bool,
    /// The last run of a CronJob.
    pub(super) scheduled: Option<jiff::Timestamp>,
    path: String,
    uid: String,
    /// For a volume, its reclaim policy in the backup.
    label: String,
}

impl Held {
    /// Those of some kinds.
    pub async fn list(api: &Client, kinds: &[Kind]) -> Result<Vec<Held>, Error> {
        Self::select(api, kinds, "").await
    }

    /// Those that the restore of a namespace leaves. Its pods are unscheduled, so an index finds them.
    pub(crate) async fn list_copies(api: &Client) -> Result<Vec<Held>, Error> {
        let mut all = Self::select(api, &[Kind::Pod], "&fieldSelector=spec.nodeName%3D").await?;
        all.extend(Self::list(api, &[Kind::Job]).await?);
        Ok(all)
    }

    async fn select(api: &Client, kinds: &[Kind], more: &str) -> Result<Vec<Held>, Error> {
        let query = format!("labelSelector={HOLD_LABEL}{more}");
        let mut all = Vec::new();
        for &kind in kinds {
            let (group, plural) = kind.resource();
            let path = format!("{group}/{plural}");
            all.extend(
                objects::list_where(api, &path, &query, |one| Some(Held::of(kind, one))).await?,
            );
        }
        Ok(all)
    }

    fn of(kind: Kind, object: &Value) -> Held {
        let (group, plural) = kind.resource();
        let name = objects::name(object);
        let status = &object["status"];
        let label = text(&object["metadata"]["labels"][HOLD_LABEL]);
        Held {
            kind,
            path: match name.split_once('/') {
                Some((namespace, name)) => {
                    format!("{group}/namespaces/{namespace}/{plural}/{name}")
                }
                None => format!("{group}/{plural}/{name}"),
            },
            name,
            is_waiting: match kind {
                Kind::Pod if is_terminating(object) => true,
                Kind::Pod | Kind::Job if label == SUSPENDED => is_suspended_copy(object),
                Kind::Pod | Kind::Job => {
                    !is_finished(object) && condition(status, "PodReadyToStartContainers").is_none()
                }
                Kind::Node | Kind::Volume | Kind::Claim | Kind::StatefulSet | Kind::CronJob => true,
            },
            scheduled: text(&status["lastScheduleTime"]).parse().ok(),
            uid: text(&object["metadata"]["uid"]).into(),
            label: label.into(),
        }
    }

    /// Whether the object had been deleted before the restore.
    pub fn is_revived(&self, record: &Record) -> bool {
        let directory = match self.kind {
            Kind::Node => "minions",
            kind => kind.resource().1,
        };
        record
            .revived
            .contains(&format!("/registry/{directory}/{}", self.name))
    }

    /// Whether a confirmation leaves it held, since a node may run a pod that conflicts with it.
    pub fn awaits_nodes(&self, record: &Record) -> bool {
        self.is_stopping() || (record.awaited_nodes.is_some() && self.is_due(true))
    }

    /// Whether the masters release it once no node is awaited.
    pub(super) fn is_due(&self, is_confirmed: bool) -> bool {
        self.label == AWAITS_NODES || (is_confirmed && self.label == EXCLUSIVE)
    }

    /// Whether it is a terminating pod on a node that joined after the backup.
    pub fn is_stopping(&self) -> bool {
        self.label == STOPPING
    }

    /// Whether the restore of a namespace has created it.
    pub fn is_copy(&self) -> bool {
        self.label == SUSPENDED
    }

    /// Removes the label, unless the object is gone or has lost it, and undoes the restore's change to the spec.
    pub async fn release(&self, api: &Client) -> Result<(), Error> {
        let mut patch = json!({"metadata": {"uid": self.uid, "labels": {HOLD_LABEL: null}}});
        if let Some(spec) = self.released_spec() {
            // Removing the label by hand is how an operator keeps that change.
            let Some(version) = self.version_if_held(api).await? else {
                return Ok(());
            };
            patch["metadata"]["resourceVersion"] = version;
            patch["spec"] = spec;
        }
        errors::if_found(
            objects::patch(api, &self.path, "strategic-merge-patch+json", &patch).await,
        )
        .map(drop)
    }

    fn released_spec(&self) -> Option<Value> {
        let is_suspended = self.is_copy() && self.is_waiting;
        match self.kind {
            Kind::Volume => Some(json!({"persistentVolumeReclaimPolicy": self.label})),
            Kind::Job if is_suspended => Some(json!({"suspend": false})),
            Kind::Pod if is_suspended => {
                Some(json!({"schedulingGates": [{"name": SCHEDULING_GATE, "$patch": "delete"}]}))
            }
            _ => None,
        }
    }

    /// Deletes a Node, unless it has reported since the backup of that revision, or has lost the label.
    pub async fn delete_if_silent(&self, api: &Client, revision: i64) -> Result<(), Error> {
        if self.version_if_held(api).await?.is_none()
            || has_reported(api, &self.name, revision).await?
        {
            return self.release(api).await;
        }
        let request = http::Request::delete(&self.path).body(Vec::new());
        errors::if_found(api.request_text(request.map_err(Error::HttpError)?).await).map(drop)
    }

    async fn version_if_held(&self, api: &Client) -> Result<Option<Value>, Error> {
        let metadata = &objects::get(api, &self.path).await?["metadata"];
        Ok((metadata["labels"][HOLD_LABEL] == self.label)
            .then(|| metadata["resourceVersion"].clone()))
    }
}
