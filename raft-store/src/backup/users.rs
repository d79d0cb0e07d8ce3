//! Users and roles in backups, and in etcd's buckets:
//!
//! ```text
//! bucket auth       authEnabled (one byte, 1 when on), authRevision (u64 big-endian)
//! bucket authUsers  name -> authpb.User
//! bucket authRoles  name -> authpb.Role
//! ```

use std::fmt;

use bytes::Bytes;
use prost::Message;

use crate::auth::{Record, User};
use crate::backup::Result;
use crate::backup::bbolt::Database;
use crate::backup::bbolt::writer::{Item, NewBucket};
use crate::mvcc::Mvcc;
use crate::pb::authpb::Role;

const ENABLED: &[u8] = b"authEnabled";
const REVISION: &[u8] = b"authRevision";

/// A store's users, password hashes and roles, and whether authentication is enabled. The key that signs tokens is
/// left out, so a backup cannot be used to forge one.
#[derive(Clone, PartialEq)]
pub struct Auth(pub(super) Record);

impl fmt::Debug for Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Record { users, roles, .. } = &self.0;
        write!(f, "{} users and {} roles", users.len(), roles.len())
    }
}

impl Auth {
    /// Whether authentication is on.
    pub fn is_enabled(&self) -> bool {
        self.0.enabled
    }

    /// Those of a store's applied state, if it has any.
    pub fn of(mvcc: &Mvcc) -> Option<Auth> {
        Auth::new(mvcc.auth().record().clone())
    }

    /// Encodes them as the `Record` of `proto/trireme/auth.proto`.
    pub fn encode(&self) -> Bytes {
        self.0.encode_to_vec().into()
    }

    /// The reverse of [`encode`](Self::encode). No bytes stand for no users and roles.
    pub fn decode(bytes: Bytes) -> Result<Option<Auth>, prost::DecodeError> {
        Record::decode(bytes).map(Auth::new)
    }

    /// `None` if there is nothing to keep.
    pub(super) fn new(mut record: Record) -> Option<Auth> {
        record.token_key = Bytes::new();
        for user in &mut record.users {
            user.tokens_from = 0;
        }
        let is_empty = !record.enabled && record.users.is_empty() && record.roles.is_empty();
        (!is_empty).then_some(Auth(record))
    }
}

pub(super) fn read(database: &Database) -> Result<Option<Auth>> {
    let mut record = Record {
        revision: 1,
        users: read_named(database, "authUsers", |user: &User| &user.name)?,
        roles: read_named(database, "authRoles", |role: &Role| &role.name)?,
        ..Record::default()
    };
    if let Some(bucket) = database.bucket(b"auth")? {
        let malformed = || database.damaged("an entry of its bucket `auth` is malformed");
        database.walk(&bucket, |_, item| {
            match (&*item.key, &*item.value) {
                (ENABLED, [flag @ (0 | 1)]) => record.enabled = *flag == 1,
                (ENABLED, _) => return Err(malformed()),
                (REVISION, value) => {
                    record.revision =
                        u64::from_be_bytes(value.try_into().map_err(|_| malformed())?);
                }
                _ => {}
            }
            Ok(())
        })?;
    }
    Ok(Auth::new(record))
}

fn read_named<M: Message + Default>(
    database: &Database,
    bucket: &str,
    name: fn(&M) -> &Bytes,
) -> Result<Vec<M>> {
    let malformed = || database.damaged(format!("an entry of its bucket `{bucket}` is malformed"));
    let mut all = Vec::new();
    if let Some(bucket) = database.bucket(bucket.as_bytes())? {
        database.walk(&bucket, |_, item| {
            let ascends = all.last().is_none_or(|last| *name(last) < item.key);
            let one = M::decode(&*item.value).ok();
            let one = one.filter(|one| ascends && *name(one) == item.key);
            all.push(one.ok_or_else(malformed)?);
            Ok(())
        })?;
    }
    Ok(all)
}

pub(super) fn buckets(auth: Option<Auth>) -> [NewBucket; 3] {
    let [mut state, mut users, mut roles]: [Vec<Item>; 3] = Default::default();
    if let Some(Auth(record)) = auth {
        state.push((ENABLED.to_vec(), vec![record.enabled.into()]));
        state.push((REVISION.to_vec(), record.revision.to_be_bytes().to_vec()));
        for user in record.users {
            users.push((user.name.to_vec(), user.encode_to_vec()));
        }
        for role in record.roles {
            roles.push((role.name.to_vec(), role.encode_to_vec()));
        }
    }
    [
        ("auth", Box::new(state)),
        ("authUsers", Box::new(users)),
        ("authRoles", Box::new(roles)),
    ]
}
