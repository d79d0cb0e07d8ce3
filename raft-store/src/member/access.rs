//! Handles that act for a client, and their permission checks outside apply.
//!
//! This member may lag behind a grant or a revocation. So a denial is always confirmed after a read barrier, and so is
//! a permission unless apply or the request's own barrier decides it again.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use prost::Message;
use tokio::sync::watch;

use super::Member;
use crate::auth::{AuthError, Caller, Change, ChangeKind, Need, ROOT};
use crate::error::{Error, Result};
use crate::pb::etcdserverpb::WatchCreateRequest;
use crate::pb::log::Command;
use crate::store::{WatchItem, WatchStream};

impl Member {
    /// A handle whose [`crate::Store`] calls have the permissions of `caller`; all permissions for `None`.
    pub(crate) fn for_caller(&self, caller: Option<Arc<Caller>>) -> Member {
        Member(self.0.clone(), caller)
    }

    /// `None` if this handle is exempt from permissions.
    pub(crate) fn caller(&self) -> Option<&Caller> {
        self.1.as_deref()
    }

    /// Checks against the local state only.
    pub(crate) fn check_access(&self, need: Need<'_>) -> Result<(), AuthError> {
        let caller = self.caller();
        caller.map_or(Ok(()), |caller| self.mvcc().check_access(caller, need))
    }

    /// Rejects a request before it causes work. Success may rest on a stale state.
    pub(crate) async fn precheck(&self, need: Need<'_>) -> Result<()> {
        if self.check_access(need).is_ok() {
            return Ok(());
        }
        // Boxed to keep the futures of permitted requests small.
        Box::pin(self.read_barrier()).await?;
        Ok(self.check_access(need)?)
    }

    /// Checks a request that needs a quorum anyway, but is not checked at apply.
    pub(crate) async fn authorize(&self, need: Need<'_>) -> Result<()> {
        // After a restart, the first user may still be in the log.
        let may_be_enabled = self.mvcc().auth().is_stored() || !*self.0.recovered.borrow();
        if self.caller().is_some() && may_be_enabled {
            self.read_barrier().await?;
        }
        Ok(self.check_access(need)?)
    }

    /// Whether a request that is otherwise served locally needs a read barrier, to see all revocations.
    pub(crate) fn is_revocable(&self) -> bool {
        self.caller().is_some_and(|caller| {
            let has_token = caller.token_revision.is_some();
            (has_token || caller.user != ROOT) && self.mvcc().auth().is_enabled()
        })
    }

    /// Changes users and roles, and waits until this member has applied that.
    pub(crate) async fn change_auth(&self, change: ChangeKind) -> Result<()> {
        self.read_barrier().await?;
        self.check_access(Need::Root)?;
        if change == ChangeKind::SetEnabled(false) && !self.mvcc().auth().is_enabled() {
            return Ok(());
        }
        let command = Command {
            caller: self.caller().cloned(),
            auth_change: Some(Change { kind: Some(change) }),
            ..Command::default()
        };
        if command.encoded_len() > self.config().limits.request_bytes {
            return Err(Error::RequestTooLarge);
        }
        let proposed = self.consensus().propose(command.encode_to_vec().into());
        proposed.await?.outcome?;
        // The change is committed even if this member cannot catch up.
        let _ = self.read_barrier().await;
        Ok(())
    }

    /// Makes a watch fail once the caller may not read its keys.
    pub(super) fn guard_watch(
        &self,
        request: WatchCreateRequest,
        events: Box<dyn WatchStream>,
    ) -> Box<dyn WatchStream> {
        if self.caller().is_none() {
            return events;
        }
        let mut changes = self.mvcc().auth_watch();
        changes.mark_changed();
        Box::new(GuardedWatch {
            member: self.clone(),
            key: request.key,
            range_end: request.range_end,
            changes,
            events,
        })
    }
}

struct GuardedWatch {
    member: Member,
    key: Bytes,
    range_end: Bytes,
    changes: watch::Receiver<Option<u64>>,
    events: Box<dyn WatchStream>,
}

#[async_trait]
impl WatchStream for GuardedWatch {
    async fn next(&mut self) -> Result<WatchItem> {
        loop {
            let item = tokio::select! {
                item = self.events.next() => Some(item),
                Ok(()) = self.changes.changed() => None,
            };
            let need = Need::Read(&self.key, &self.range_end);
            self.member.check_access(need)?;
            if let Some(item) = item {
                return item;
            }
        }
    }

    async fn request_progress(&mut self) -> Result<()> {
        self.events.request_progress().await
    }
}
