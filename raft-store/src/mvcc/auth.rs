//! Users and roles in the applied state. Their changes take no revision, as in etcd.

use std::sync::Arc;

use prost::Message;
use tokio::sync::watch;

use super::state::Failure;
use super::write::Writer;
use super::{Mvcc, Response};
use crate::auth::{AuthError, AuthState, Caller, ChangeKind, Need};
use crate::error::Error;

impl Mvcc {
    /// Whether authentication is on.
    pub fn requires_login(&self) -> bool {
        self.0.published.load().auth.is_enabled()
    }

    /// The users and roles. They are at least as new as any key or event that was read before.
    pub(crate) fn auth(&self) -> Arc<AuthState> {
        self.0.published.load().auth.clone()
    }

    /// The digest of the users and roles, without touching a reference count.
    pub fn auth_digest(&self) -> Option<u64> {
        self.0.published.load().auth.digest()
    }

    /// Notifies of changes, a little after [`auth`](Self::auth) shows them.
    pub(crate) fn auth_watch(&self) -> watch::Receiver<Option<u64>> {
        self.0.auth_digest.subscribe()
    }

    /// Checks a permission against this member's state, which may lag.
    pub(crate) fn check_access(&self, caller: &Caller, need: Need<'_>) -> Result<(), AuthError> {
        let state = self.0.published.load();
        state.auth.check(caller, need, &state.leases)
    }
}

impl Writer {
    pub(super) fn authorize(&self, caller: Option<&Caller>, need: Need<'_>) -> Result<(), Error> {
        caller.map_or(Ok(()), |caller| {
            Ok(self.auth.check(caller, need, &self.leases)?)
        })
    }

    pub(super) fn change_auth(&mut self, change: ChangeKind) -> Result<Response, Failure> {
        let next = self.auth.record().changed(change).map_err(Error::from)?;
        if next != *self.auth.record() {
            self.set_auth(next.encode_to_vec())?;
        }
        Ok(Response::None)
    }
}
