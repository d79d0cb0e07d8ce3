//! Who sends a request.

use std::collections::BTreeMap;

use api::doc::{Doc, Id, New};
use api::user_name;

/// Group of those who may do everything, whatever the policies say.
pub const MASTERS: &str = "system:masters";
/// Group of those who may look at how the server is.
pub const MONITORING: &str = "system:monitoring";
/// Group of everybody who is known.
pub const AUTHENTICATED: &str = "system:authenticated";
/// Group of everybody who is not.
pub const UNAUTHENTICATED: &str = "system:unauthenticated";
/// Name of whoever shows no credentials.
pub const ANONYMOUS: &str = "system:anonymous";
/// Name as which masters rotate and retire the authorities. Webhooks and policies do not see those writes.
pub const KEY_ROTATION: &str = "trireme-keys";
/// Group of all nodes.
pub const NODES: &str = "system:nodes";
/// Group of all service accounts; those of a namespace have it appended after a colon.
pub const SERVICE_ACCOUNTS: &str = "system:serviceaccounts";

/// An identity as authentication found it and authorization judges it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct User {
    /// Name, such as `system:serviceaccount:default:builder`.
    pub name: String,
    /// What tells it from an earlier one of the same name; mostly empty.
    pub uid: String,
    /// Groups, in the order in which they were found.
    pub groups: Vec<String>,
    /// What else the authenticator says, keys in lower case.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl User {
    /// Whoever shows no credentials.
    pub fn anonymous() -> Self {
        Self {
            name: ANONYMOUS.to_string(),
            groups: vec![UNAUTHENTICATED.to_string()],
            ..Self::default()
        }
    }

    /// A user of some groups.
    pub fn new(name: &str, groups: &[&str]) -> Self {
        Self {
            name: name.to_string(),
            groups: groups.iter().map(ToString::to_string).collect(),
            ..Self::default()
        }
    }

    /// Sets a key of an object to this user as a `UserInfo`, without empty fields.
    pub fn write(&self, doc: &mut Doc, object: Id, key: &str) {
        let info = doc.set(object, key, New::Object);
        for (key, value) in [("username", &self.name), ("uid", &self.uid)] {
            if !value.is_empty() {
                doc.set(info, key, value);
            }
        }
        if !self.groups.is_empty() {
            doc.set_list(info, "groups", &self.groups);
        }
        if !self.extra.is_empty() {
            let extra = doc.object(info, "extra");
            for (key, values) in &self.extra {
                doc.set_list(extra, key, values);
            }
        }
    }

    /// Whether it is in a group.
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|known| known == group)
    }

    /// The node that this is the identity of.
    pub fn node_name(&self) -> Option<&str> {
        if !self.is_in(NODES) {
            return None;
        }
        user_name::node(&self.name)
    }

    /// Namespace and name of the service account that this is.
    pub fn service_account(&self) -> Option<(&str, &str)> {
        user_name::service_account(&self.name)
    }
}
