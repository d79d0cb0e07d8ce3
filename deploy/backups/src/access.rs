//! The rule by which every restore keeps revoked access revoked. No IO.
//!
//! [`Access`] compares each credential of a backup with what is known of it [`Later`]. A token that was deleted or
//! changed stays invalid. A role or binding grants only what it grants in both states, unless the operator asks for the
//! backup's permissions. An object that went with its namespace was not revoked.
//!
//! - `later`: the state before the restore, and the archive; `rbac`: what two versions of a role or binding both grant.

mod later;
mod rbac;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use api::legacy_token::INVALID_SINCE;
use apiserver_access::admission::ENFORCE_LABEL;
use client::dynamic::{items, text};
use raft_store::backup::Auth;
use serde_json::Value;
use terminal::printable;

pub use self::later::Later;
use self::later::State;
use crate::rewind::{Change, Kind};

/// The type of the Secrets that hold a service account's token.
pub const TOKEN_TYPE: &str = "kubernetes.io/service-account-token";
pub(crate) const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
pub(crate) const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

/// The label with a namespace's Pod Security level.
const ENFORCE: &[&str] = &["metadata", "labels", ENFORCE_LABEL];
/// Its values, from the loosest. Without the label, the cluster's default applies.
const LEVELS: [&str; 4] = ["privileged", "", "baseline", "restricted"];

/// The keys of bootstrap tokens, which include join secrets, and of the bundles that certificate keys open.
const JOIN_PREFIXES: [&str; 3] = [
    "/registry/secrets/kube-system/bootstrap-token-",
    "/registry/secrets/kube-system/kubeadm-certs",
    "/registry/secrets/kube-system/trireme-certs",
];

/// In the order of the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    Invalid,
    Renewed,
    Removed,
    Unknown,
    Newer,
}

/// The credentials of one restore.
pub struct Access {
    later: Later,
    regrants: bool,
    salt: [u8; 16],
    defaults: rbac::Defaults,
    visited: BTreeSet<String>,
    has_users: bool,
    findings: BTreeMap<Finding, BTreeSet<String>>,
}

impl Access {
    /// With `regrants`, removed permissions return. `salt` must be random, so that no two restores assign the same UID.
    pub fn new(later: Later, regrants: bool, salt: [u8; 16]) -> Self {
        Self {
            later,
            regrants,
            salt,
            defaults: rbac::Defaults::new(),
            visited: BTreeSet::new(),
            has_users: false,
            findings: BTreeMap::new(),
        }
    }

    /// Decides about the backup's object at a key, which was created at the revision `created`. `then` is `None` if it
    /// was not decoded.
    pub fn visit(&mut self, key: &str, created: i64, then: Option<&Value>) -> Change {
        let kind = match (Kind::of(key), then) {
            (Some((Kind::Namespace, name)), Some(then)) => return self.pod_security(name, then),
            (Some((kind, _)), _) if kind.is_credential() => kind,
            _ => return Change::None,
        };
        self.visited.insert(key.into());
        let state = self.later.state(key, created);
        if is_for_joining(key) {
            return self.join_secret(key, then, &state);
        }
        let Some(then) = then else {
            if state != State::Unchanged {
                self.add(Finding::Unknown, name(key));
            }
            return Change::None;
        };
        let has_token = kind == Kind::Secret && then["type"] == TOKEN_TYPE;
        let has_permissions = !matches!(kind, Kind::Secret | Kind::Account);
        if (has_token || has_permissions)
            && let Some(subject) = self.later.unknown(key, created)
        {
            self.add(Finding::Unknown, &subject);
        }
        let restored = if has_permissions {
            self.permissions(key, then, state)
        } else {
            self.identity(key, kind, created, then, &state)
        };
        match restored {
            None => Change::Omit,
            Some(object) if object == *then => Change::None,
            Some(object) => Change::Edit(object),
        }
    }

    /// Takes the key of an object of the backup that the restore does not write.
    pub(crate) fn skip(&mut self, key: &str) {
        self.visited.insert(key.into());
    }

    /// A stored JSON object whose owner returns with another UID, with that UID. Otherwise it would be garbage collected.
    pub fn relink(&self, stored: &[u8], created: i64) -> Option<String> {
        const OWNERS: [(&str, &str); 2] =
            [("Secret", "secrets"), ("ServiceAccount", "serviceaccounts")];
        let stored = str::from_utf8(stored).ok()?;
        let names = |(kind, _): &(&str, &str)| stored.contains(&format!("\"{kind}\""));
        if !stored.contains("\"ownerReferences\"") || !OWNERS.iter().any(names) {
            return None;
        }
        let object: Value = stored.parse().ok()?;
        let metadata = &object["metadata"];
        let mut relinked: Option<String> = None;
        for owner in items(&metadata["ownerReferences"]) {
            let is_kind = |kind: &str| owner["apiVersion"] == "v1" && owner["kind"] == kind;
            let Some((_, resource)) = OWNERS.iter().find(|(kind, _)| is_kind(kind)) else {
                continue;
            };
            let key = key_of(resource, &metadata["namespace"], &owner["name"]);
            let state = self.later.state(&key, created);
            if let Some(uid) = self.new_uid(text(&owner["uid"]), &state) {
                let old = format!("\"uid\":{}", owner["uid"]);
                let new = format!("\"uid\":{}", Value::from(uid));
                relinked = Some(relinked.as_deref().unwrap_or(stored).replace(&old, &new));
            }
        }
        relinked
    }

    /// The store's users and roles to restore.
    pub fn users(&mut self, then: Option<Auth>) -> Option<Auth> {
        self.has_users = then.is_some();
        if self.later.is_foreign {
            return self.later.users.clone().or(then);
        }
        if self.later.revision.is_none() {
            return then;
        }
        let now = self.later.users.clone();
        let (restored, revoked) = Auth::without_revoked(then, now, self.regrants);
        for line in revoked.logins {
            self.add(Finding::Invalid, &line);
        }
        for line in revoked.permissions {
            self.add(Finding::Removed, &line);
        }
        restored
    }

    /// The backup's credentials that have changed between the plan and a `newer` observation.
    pub fn outdated(&self, newer: &Later) -> Vec<&str> {
        if self.later.revision.is_none() || newer.revision.is_none() {
            return Vec::new();
        }
        let keys = self.visited.iter();
        let changed = keys.filter(|key| self.later.differs(newer, key));
        let users = (self.later.users != newer.users).then_some("the store's users");
        let mut levels = self.later.pod_security.iter();
        let levels = levels
            .any(|(name, level)| newer.pod_security.get(name).is_some_and(|new| new != level))
            .then_some("a namespace's Pod Security level");
        let changed = changed.map(|key| name(key));
        changed.chain(users).chain(levels).collect()
    }

    /// The plan for people, once all objects were visited. `None` if there is nothing to report.
    pub fn describe(&self) -> Option<String> {
        let mut lines = Vec::new();
        let mut findings = self.findings.clone();
        for key in self
            .later
            .credentials()
            .filter(|key| !self.visited.contains(*key))
        {
            findings
                .entry(Finding::Newer)
                .or_default()
                .insert(printable(name(key)));
        }
        for (finding, names) in &findings {
            lines.push(format!("{}:", self.title(*finding)));
            lines.extend(names.iter().map(|name| format!("  {name}")));
        }
        let has_credentials = self.has_users || !self.visited.is_empty();
        if has_credentials && !self.later.is_current {
            let seen = self.later.revision.max(self.later.archived_revision);
            let end = seen.map_or("this state".into(), |seen| format!("revision {seen}"));
            lines.push(format!(
                "It is unknown what was revoked after {end}. Such tokens, join secrets and permissions WORK AGAIN: revoke them again."
            ));
        }
        (!lines.is_empty()).then(|| lines.join("\n"))
    }

    fn title(&self, finding: Finding) -> &'static str {
        match finding {
            Finding::Invalid => "Tokens and passwords that were deleted or changed stay invalid",
            Finding::Renewed => {
                "Accounts and token Secrets that were deleted or replaced return, but their earlier tokens stay invalid"
            }
            Finding::Removed if self.regrants => "Permissions that were removed are GRANTED AGAIN",
            Finding::Removed => {
                "Permissions that were removed stay removed, unless you restore with --regrant"
            }
            Finding::Unknown => {
                "It is unknown whether access was revoked in these, so they GRANT IT as in the backup"
            }
            Finding::Newer => "Newer accounts, tokens, roles and bindings are lost",
        }
    }

    fn add(&mut self, finding: Finding, line: &str) {
        let lines = self.findings.entry(finding).or_default();
        lines.insert(printable(line));
    }

    /// The right to join a master belongs to the Secret's UID, so one that was registered again is another secret.
    fn join_secret(&mut self, key: &str, then: Option<&Value>, state: &State) -> Change {
        let terms = |secret: &Value| {
            let mut data = secret["data"].clone();
            set(&mut data, &["description"], &Value::Null);
            (secret["metadata"]["uid"].clone(), data)
        };
        match state {
            State::Unchanged => return Change::None,
            State::Exists(now) if then.map(terms) == Some(terms(now)) => return Change::None,
            _ => {}
        }
        self.add(Finding::Invalid, name(key));
        Change::Omit
    }

    /// A looser level is a permission: it can make whoever creates pods in the namespace root on the nodes.
    fn pod_security(&mut self, namespace: &str, then: &Value) -> Change {
        let strictness = |level: &Value| LEVELS.iter().position(|one| *one == text(level));
        let earlier = get(then, ENFORCE);
        let now = self.later.pod_security.get(namespace).cloned();
        let Some(now) = now.filter(|now| strictness(now) > strictness(earlier)) else {
            return Change::None;
        };
        let level = earlier.as_str().unwrap_or("of the cluster");
        let line = format!("namespaces/{namespace}: the Pod Security level {level}");
        self.add(Finding::Removed, &line);
        if self.regrants {
            return Change::None;
        }
        let mut object = then.clone();
        set(&mut object, ENFORCE, &now);
        Change::Edit(object)
    }

    /// A role or binding; `None` if it stays deleted.
    fn permissions(&mut self, key: &str, then: &Value, state: State) -> Option<Value> {
        let now = match state {
            State::Unchanged => return Some(then.clone()),
            State::Gone => None,
            State::Exists(now) => Some(now),
        };
        let now = self.defaults.reconcile(key, now);
        let common = rbac::intersect(then, now.as_ref(), &self.later.aggregation_labels);
        if let Some(lost) = common.lost {
            self.add(Finding::Removed, &format!("{}: {lost}", name(key)));
        }
        if self.regrants {
            Some(then.clone())
        } else {
            common.object
        }
    }

    /// A ServiceAccount or Secret, to whose UID tokens can be bound; `None` if it stays deleted.
    fn identity(
        &mut self,
        key: &str,
        kind: Kind,
        created: i64,
        then: &Value,
        state: &State,
    ) -> Option<Value> {
        let mut object = then.clone();
        if then["type"] == TOKEN_TYPE && !self.replace_token(&mut object, created, state) {
            self.add(Finding::Invalid, name(key));
            return None;
        }
        let uid = self.new_uid(text(&then["metadata"]["uid"]), state);
        if object != *then || (kind == Kind::Account && uid.is_some()) {
            self.add(Finding::Renewed, name(key));
        }
        if let Some(uid) = uid {
            object["metadata"]["uid"] = uid.into();
        }
        Some(object)
    }

    /// Takes a revoked token out of its Secret. Returns false if the Secret must stay deleted: for the same account,
    /// an RSA key would sign the same token again.
    fn replace_token(&self, secret: &mut Value, created: i64, state: &State) -> bool {
        const TOKEN: &[&str] = &["data", "token"];
        const UID: &[&str] = &["metadata", "annotations", ACCOUNT_UID];
        const INVALID: &[&str] = &["metadata", "labels", INVALID_SINCE];
        let metadata = secret["metadata"].clone();
        let name = &metadata["annotations"][ACCOUNT_NAME];
        let key = key_of("serviceaccounts", &metadata["namespace"], name);
        let account = self.later.state(&key, created);
        let new_uid = self.new_uid(text(get(secret, UID)), &account);
        let is_for_account = |now: &Value| {
            now["type"] == TOKEN_TYPE && now["metadata"]["annotations"][ACCOUNT_NAME] == *name
        };
        match state {
            State::Exists(now) if account != State::Gone && is_for_account(now) => {
                for path in [TOKEN, UID, INVALID] {
                    set(secret, path, get(now, path));
                }
            }
            State::Unchanged if new_uid.is_none() => {}
            // The token controller issues a token for the account's new UID.
            _ if account == State::Gone || *state == State::Unchanged => {
                set(secret, TOKEN, &Value::Null);
                set(secret, UID, &Value::from(new_uid));
            }
            _ => return false,
        }
        true
    }

    /// The UID with which an object returns, if its own is revoked. It takes that of its successor, whose tokens running
    /// pods hold.
    fn new_uid(&self, uid: &str, state: &State) -> Option<String> {
        match state {
            State::Unchanged => None,
            State::Exists(now) => {
                let later = text(&now["metadata"]["uid"]);
                (later != uid).then(|| later.into())
            }
            State::Gone => {
                let input = [&self.salt[..], uid.as_bytes()].concat();
                let hex = hex::encode(ring::digest::digest(&ring::digest::SHA256, &input));
                let [a, b, c, d, e] = [0..8, 8..12, 13..16, 17..20, 20..32].map(|at| &hex[at]);
                // The form of a random UUID.
                Some(format!("{a}-{b}-4{c}-8{d}-{e}"))
            }
        }
    }
}

fn is_for_joining(key: &str) -> bool {
    JOIN_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

fn key_of(resource: &str, namespace: &Value, name: &Value) -> String {
    format!("/registry/{resource}/{}/{}", text(namespace), text(name))
}

/// Such as `rolebindings/shop/team`.
fn name(key: &str) -> &str {
    key.strip_prefix("/registry/").unwrap_or(key)
}

fn get<'a>(object: &'a Value, path: &[&str]) -> &'a Value {
    path.iter().fold(object, |at, field| &at[*field])
}

/// Null removes the field.
fn set(object: &mut Value, path: &[&str], value: &Value) {
    let Some((field, parents)) = path.split_last().filter(|_| get(object, path) != value) else {
        return;
    };
    let parent = parents.iter().fold(object, |at, field| &mut at[*field]);
    if !value.is_null() {
        parent[*field] = value.clone();
    } else if let Some(map) = parent.as_object_mut() {
        map.remove(*field);
    }
}
