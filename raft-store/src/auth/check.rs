//! Permission checks. Apply runs those of writes, so a different result for one needs a new format level.

use super::{Access, AuthError, AuthState, Caller, ROOT, User};
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};
use crate::pb::log::command::Op;
use crate::watch::range::Upper;

/// The permission that a request needs while authentication is enabled.
#[derive(Clone, Copy)]
pub(crate) enum Need<'a> {
    /// None, beyond the connection itself.
    Connection,
    /// A valid token, or a certificate with a common name, which need not be a user's.
    Identity,
    /// Any existing user.
    AnyUser,
    /// The role `root`.
    Root,
    /// To be this user.
    User(&'a str),
    /// To have this role.
    Role(&'a str),
    /// To read from a key to a `range_end`.
    Read(&'a [u8], &'a [u8]),
    /// This access to all keys of these leases.
    Leases(&'a [i64], Access),
    /// All that a transaction may do, in either branch.
    Txn(&'a TxnRequest),
    /// All that a log command may do.
    Op(&'a Op),
}

/// The keys that are attached to leases.
pub(crate) trait LeaseKeys {
    /// The lowest key of a lease that is not below `from`.
    fn first_key(&self, lease: i64, from: &[u8]) -> Option<Vec<u8>>;
}

impl AuthState {
    /// Checks a caller's credentials and permissions.
    pub(crate) fn check(
        &self,
        caller: &Caller,
        need: Need<'_>,
        leases: &dyn LeaseKeys,
    ) -> Result<(), AuthError> {
        if !self.is_enabled() && caller.lacks_certificate {
            return Err(AuthError::CertificateRequired);
        }
        if !self.is_enabled() || matches!(need, Need::Connection) {
            return Ok(());
        }
        let user = self.identify(caller)?;
        if matches!(need, Need::Identity) {
            return Ok(());
        }
        let user = user.ok_or(match need {
            Need::Root | Need::User(_) | Need::Role(_) => AuthError::UserNotFound,
            _ => AuthError::PermissionDenied,
        })?;
        let grants = Grants {
            state: self,
            user,
            leases,
        };
        match user.has_role(ROOT) || grants.allow(need) {
            true => Ok(()),
            false => Err(AuthError::PermissionDenied),
        }
    }

    /// `None` for a certificate whose common name is no user.
    fn identify(&self, caller: &Caller) -> Result<Option<&User>, AuthError> {
        let user = self.user(&caller.user);
        match caller.token_revision {
            Some(issued) if user.is_none_or(|user| issued < user.tokens_from) => {
                Err(AuthError::InvalidToken)
            }
            _ if caller.user.is_empty() => Err(AuthError::UserEmpty),
            _ => Ok(user),
        }
    }
}

/// The permissions of a user without the role `root`.
struct Grants<'a> {
    state: &'a AuthState,
    user: &'a User,
    leases: &'a dyn LeaseKeys,
}

impl Grants<'_> {
    fn allow(&self, need: Need<'_>) -> bool {
        match need {
            Need::Connection | Need::Identity | Need::AnyUser => true,
            Need::Root => false,
            Need::User(name) => self.user.name == name,
            Need::Role(role) => self.user.has_role(role),
            Need::Read(key, end) => self.cover(Access::Read, key, end),
            Need::Leases(ids, access) => ids.iter().all(|id| self.cover_lease(access, *id)),
            Need::Txn(txn) => self.allow_txn(txn),
            Need::Op(op) => self.allow_op(op),
        }
    }

    fn allow_op(&self, op: &Op) -> bool {
        match op {
            Op::Put(put) => self.allow_put(put),
            Op::DeleteRange(delete) => self.allow_delete(delete),
            Op::Txn(txn) => self.allow_txn(txn),
            Op::LeaseGrant(_) => true,
            Op::LeaseRevoke(revoke) => self.allow(Need::Leases(&revoke.ids, Access::Write)),
            Op::Alarm(alarm) => alarm.action == AlarmAction::Get as i32,
            Op::Compact(_) | Op::LeaseCheckpoint(_) | Op::AllocateMemberId(_) => false,
        }
    }

    /// A key on another user's lease would keep that user from revoking it.
    fn allow_put(&self, put: &PutRequest) -> bool {
        self.cover(Access::Write, &put.key, &[])
            && (!put.prev_kv || self.cover(Access::Read, &put.key, &[]))
            && (put.lease == 0 || self.cover_lease(Access::Write, put.lease))
    }

    fn allow_delete(&self, delete: &DeleteRangeRequest) -> bool {
        let cover = |access| self.cover(access, &delete.key, &delete.range_end);
        cover(Access::Write) && (!delete.prev_kv || cover(Access::Read))
    }

    /// The decoder bounds the depth of the recursion.
    fn allow_txn(&self, txn: &TxnRequest) -> bool {
        let read = |key: &[u8], end: &[u8]| self.cover(Access::Read, key, end);
        let mut ops = txn.success.iter().chain(&txn.failure);
        txn.compare.iter().all(|one| read(&one.key, &one.range_end))
            && ops.all(|op| match &op.request {
                Some(Request::RequestRange(range)) => read(&range.key, &range.range_end),
                Some(Request::RequestPut(put)) => self.allow_put(put),
                Some(Request::RequestDeleteRange(delete)) => self.allow_delete(delete),
                Some(Request::RequestTxn(nested)) => self.allow_txn(nested),
                None => true,
            })
    }

    /// Whether the roles together cover a range without a gap.
    fn cover(&self, access: Access, key: &[u8], range_end: &[u8]) -> bool {
        let mut from = key;
        loop {
            match self.state.end_of(self.user, access, from) {
                None => return false,
                Some(Upper::Below(end)) if range_end == [0] || &end[..] < range_end => from = end,
                Some(_) => return true,
            }
        }
    }

    /// Skips to the end of each permitted interval, so the cost does not grow with the lease's keys.
    fn cover_lease(&self, access: Access, lease: i64) -> bool {
        let mut from: &[u8] = &[];
        while let Some(key) = self.leases.first_key(lease, from) {
            match self.state.end_of(self.user, access, &key) {
                None => return false,
                Some(Upper::Below(end)) => from = end,
                Some(Upper::Unbounded) => break,
            }
        }
        true
    }
}
