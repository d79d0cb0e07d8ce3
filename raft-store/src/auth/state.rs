//! Users and roles as of one log entry, indexed for permission checks.

use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use super::ranges::{Access, Ranges};
use super::{Record, User};
use crate::pb::authpb::Role;
use crate::watch::range::Upper;

/// Immutable: a change builds the next one. Not `Debug`, since it holds secrets.
pub(crate) struct AuthState {
    record: Record,
    /// The readable and the writable keys of each role, in the record's order.
    ranges: Vec<[Ranges; 2]>,
    digest: Option<u64>,
}

/// The state of a store that never had a user or role.
impl Default for AuthState {
    fn default() -> Self {
        AuthState {
            record: Record {
                revision: 1,
                ..Record::default()
            },
            ranges: Vec::new(),
            digest: None,
        }
    }
}

impl AuthState {
    /// Reads an encoded [`Record`].
    pub(crate) fn decode(encoded: &[u8]) -> Result<AuthState, prost::DecodeError> {
        let record = Record::decode(encoded)?;
        let ranges = |role: &Role| {
            [Access::Read, Access::Write].map(|access| Ranges::new(&role.key_permission, access))
        };
        Ok(AuthState {
            ranges: record.roles.iter().map(ranges).collect(),
            digest: Some(xxh3_64(encoded)),
            record,
        })
    }

    pub(crate) fn record(&self) -> &Record {
        &self.record
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.record.enabled
    }

    /// Whether the database has a record.
    pub(crate) fn is_stored(&self) -> bool {
        self.digest.is_some()
    }

    /// A hash of the stored record, for the corruption check.
    pub(crate) fn digest(&self) -> Option<u64> {
        self.digest
    }

    pub(crate) fn user(&self, name: &str) -> Option<&User> {
        let at = self.record.find_user(name.as_bytes()).ok()?;
        Some(&self.record.users[at])
    }

    pub(crate) fn role(&self, name: &str) -> Option<&Role> {
        Some(&self.record.roles[self.record.find_role(name).ok()?])
    }

    /// The farthest end of an interval of the user's roles that contains `key`.
    pub(super) fn end_of(&self, user: &User, access: Access, key: &[u8]) -> Option<&Upper> {
        let roles = user.roles.iter();
        roles
            .filter_map(|role| self.record.find_role(role).ok())
            .filter_map(|at| self.ranges[at][access as usize].end_of(key))
            .max()
    }
}

impl Record {
    pub(super) fn find_user(&self, name: &[u8]) -> Result<usize, usize> {
        self.users.binary_search_by_key(&name, |user| &user.name)
    }

    pub(super) fn find_role(&self, name: &str) -> Result<usize, usize> {
        let name = name.as_bytes();
        self.roles.binary_search_by_key(&name, |role| &role.name)
    }
}

impl User {
    pub(super) fn has_role(&self, role: &str) -> bool {
        self.roles.iter().any(|own| own == role)
    }

    /// Whether the user was created for certificates only.
    pub(crate) fn has_no_password(&self) -> bool {
        self.options.is_some_and(|options| options.no_password)
    }
}
