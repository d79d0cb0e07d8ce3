//! The stored state of fencing. It is a ConfigMap, since a node can write its own Node and Lease.
//!
//! An entry never justifies a power-off by itself: each call needs the current leader's own evidence of silence. So a
//! restored or edited record harms no live node.

use std::collections::BTreeMap;
use std::time::Duration;

use client::errors;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::PostParams;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::timeout;

/// The namespace of the ConfigMap.
pub const NAMESPACE: &str = "kube-system";
/// Its name.
pub const NAME: &str = "trireme-fencing";
/// The key names the format.
const KEY: &str = "v1";
const TIMEOUT: Duration = Duration::from_secs(10);
/// Only the leader and an operator's command compete.
const CONFLICT_RETRIES: usize = 5;

/// The state of fencing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Whether the leader has fencing switched on. Only commands read it.
    pub enabled: bool,
    /// Too many nodes are silent, or were recently.
    pub paused: bool,
    /// The automatic fences that have ended and still count toward the budget.
    pub ended: usize,
    /// The open fences, by node name.
    pub fences: BTreeMap<String, Fence>,
}

/// An open fence.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// The UID of the Node.
    pub uid: String,
    /// An operator asked for it, so the budget and the pause do not apply.
    pub requested: bool,
    /// The provider has reported the machine off, and the Node was tainted.
    pub confirmed: bool,
}

/// Why the record was not read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request failed.
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// The outcome of a write is unknown.
    #[error("no response for the ConfigMap {NAMESPACE}/{NAME}")]
    Timeout,
    /// It is damaged, or from a later release.
    #[error("the ConfigMap {NAMESPACE}/{NAME} has no valid record of format {KEY}")]
    Unreadable,
}

impl From<Error> for controllers::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(error) => Self::Api(error),
            other => Self::other(other.to_string()),
        }
    }
}

impl Record {
    pub(super) fn decode(stored: Option<&ConfigMap>) -> Result<Self, Error> {
        let Some(stored) = stored else {
            return Ok(Self::default());
        };
        let text = stored.data.as_ref().and_then(|data| data.get(KEY));
        text.and_then(|text| serde_json::from_str(text).ok())
            .ok_or(Error::Unreadable)
    }

    pub(super) fn budget_used(&self) -> usize {
        let open = self.fences.values().filter(|fence| !fence.requested);
        self.ended.saturating_add(open.count())
    }

    /// Returns whether the fence was open and unchanged.
    pub(super) fn end(&mut self, node: &str, fence: &Fence) -> bool {
        let is_open = self.fences.get(node) == Some(fence);
        if is_open {
            self.fences.remove(node);
            self.ended = self.ended.saturating_add(usize::from(!fence.requested));
        }
        is_open
    }
}

/// Reads and updates the record.
pub struct Records {
    api: Api<ConfigMap>,
    /// Keeps the workers from conflicting with each other.
    writer: Mutex<()>,
}

impl Records {
    /// Access with the rights of `client`.
    pub fn new(client: kube::Client) -> Self {
        Self {
            api: Api::namespaced(client, NAMESPACE),
            writer: Mutex::default(),
        }
    }

    /// A consistent read. A missing record is empty.
    pub async fn read(&self) -> Result<Record, Error> {
        self.update(|record| record.clone()).await
    }

    /// Applies `change` atomically, and returns its result. An unchanged record is not written.
    pub async fn update<T>(&self, change: impl Fn(&mut Record) -> T) -> Result<T, Error> {
        let update = async {
            let _writer = self.writer.lock().await;
            for _ in 0..CONFLICT_RETRIES {
                match self.try_update(&change).await {
                    Err(Error::Api(error)) if errors::is_conflict(&error) => {}
                    done => return done,
                }
            }
            self.try_update(&change).await
        };
        timeout(TIMEOUT, update)
            .await
            .unwrap_or(Err(Error::Timeout))
    }

    async fn try_update<T>(&self, change: &impl Fn(&mut Record) -> T) -> Result<T, Error> {
        let stored = self.api.get_opt(NAME).await?;
        let before = Record::decode(stored.as_ref())?;
        let mut record = before.clone();
        let result = change(&mut record);
        if record != before {
            let (mut object, params) = (stored.unwrap_or_default(), PostParams::default());
            object.metadata.name = Some(NAME.into());
            object.data = Some([(KEY.into(), serde_json::json!(record).to_string())].into());
            match object.metadata.resource_version {
                Some(_) => self.api.replace(NAME, &params, &object).await?,
                None => self.api.create(&params, &object).await?,
            };
        }
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT_1: &str = r#"{"enabled":true,"paused":false,"ended":2,"fences":{"a":{"uid":"1","requested":false,"confirmed":true},"b":{"uid":"2","requested":true,"confirmed":false}}}"#;

    fn decode(key: &str, text: &str) -> Result<Record, Error> {
        Record::decode(Some(&ConfigMap {
            data: Some([(key.into(), text.into())].into()),
            ..ConfigMap::default()
        }))
    }

    #[test]
    fn format_1_is_stable_and_others_are_errors() {
        let record = decode("v1", FORMAT_1).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), FORMAT_1);
        assert!(decode("v2", FORMAT_1).is_err() && decode("v1", "{}").is_err());
    }

    #[test]
    fn ending_a_fence_frees_no_budget() {
        let mut record = decode("v1", FORMAT_1).unwrap();
        for (node, fence) in record.fences.clone() {
            assert!(record.end(&node, &fence));
            assert!(!record.end(&node, &fence));
            assert_eq!(record.budget_used(), 3);
        }
    }
}
