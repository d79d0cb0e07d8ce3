//! Keeps a restore from bringing back the passwords and permissions that were revoked after its backup.

use crate::auth::{ROOT, Record};
use crate::backup::Auth;
use crate::pb::authpb::Permission;
use crate::pb::authpb::permission::Type;

/// What a backup's users had and have lost since, as lines for people. Names are not escaped.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Revoked {
    /// Ways to log in. They never return.
    pub logins: Vec<String>,
    /// Users, roles and permissions.
    pub permissions: Vec<String>,
}

impl Auth {
    /// The users and roles to restore: what both the `backup` and a `later` state grant, with the later passwords.
    /// With `regrants`, the backup's permissions are kept.
    pub fn without_revoked(
        backup: Option<Auth>,
        later: Option<Auth>,
        regrants: bool,
    ) -> (Option<Auth>, Revoked) {
        let [mut then, now] = [backup, later].map(|auth| auth.map(|one| one.0).unwrap_or_default());
        let mut revoked = Revoked::default();
        // The backup may have no user who could administer the store.
        if now.enabled && !then.enabled {
            let line = "store access without a login: authentication stays on, with the present users and roles";
            revoked.logins.push(line.into());
            return (Auth::new(now), revoked);
        }
        for user in &mut then.users {
            let later = now.users.iter().find(|one| one.name == user.name);
            let hash = later.map(|one| one.password_hash.clone());
            let hash = hash.unwrap_or_default();
            if user.password_hash != hash && !user.password_hash.is_empty() {
                let line = format!("the password of store user {}", text(&user.name));
                revoked.logins.push(line);
                user.password_hash = hash;
            }
        }
        let mut narrowed = then.clone();
        narrow_users(&mut narrowed, &now, &mut revoked.permissions);
        narrow_roles(&mut narrowed, &now, &mut revoked.permissions);
        (Auth::new(if regrants { then } else { narrowed }), revoked)
    }
}

fn narrow_users(then: &mut Record, now: &Record, removed: &mut Vec<String>) {
    let is_enabled = then.enabled;
    then.users.retain_mut(|user| {
        // Authentication cannot be on without this user and its role.
        if is_enabled && user.name == ROOT {
            return true;
        }
        let name = text(&user.name);
        let Some(later) = now.users.iter().find(|one| one.name == user.name) else {
            removed.push(format!("store user {name}"));
            return false;
        };
        let lost = user
            .roles
            .extract_if(.., |role| !later.roles.contains(role));
        removed.extend(lost.map(|role| format!("store user {name}: role {role}")));
        true
    });
}

fn narrow_roles(then: &mut Record, now: &Record, removed: &mut Vec<String>) {
    then.roles.retain_mut(|role| {
        let name = text(&role.name);
        let Some(later) = now.roles.iter().find(|one| one.name == role.name) else {
            removed.push(format!("store role {name}"));
            return false;
        };
        role.key_permission.retain_mut(|permission| {
            let mut granted = later.key_permission.iter();
            let kept = granted.find_map(|later| common_type(permission, later));
            if kept != Some(permission.perm_type) {
                let key = text(&permission.key);
                removed.push(format!("store role {name}: a permission on {key}"));
            }
            permission.perm_type = kept.unwrap_or_default();
            kept.is_some()
        });
        true
    });
}

/// The access that two permissions for the same range both grant.
fn common_type(then: &Permission, now: &Permission) -> Option<i32> {
    const READ_WRITE: i32 = Type::Readwrite as i32;
    if (&then.key, &then.range_end) != (&now.key, &now.range_end) {
        return None;
    }
    match (then.perm_type, now.perm_type) {
        (READ_WRITE, narrower) | (narrower, READ_WRITE) => Some(narrower),
        (earlier, later) => (earlier == later).then_some(earlier),
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::User;
    use crate::pb::authpb::Role;

    /// Users are a name, a password and whether they have the role `app`.
    fn auth(users: &[(&'static str, &'static str, bool)], access: Type) -> Option<Auth> {
        let users = users.iter().map(|&(name, password, has_role)| User {
            name: name.into(),
            password_hash: password.into(),
            roles: Vec::from_iter(has_role.then(|| "app".to_string())),
            ..User::default()
        });
        let permission = Permission {
            perm_type: access as i32,
            key: "/app".into(),
            ..Permission::default()
        };
        Auth::new(Record {
            enabled: true,
            users: users.collect(),
            roles: vec![Role {
                name: "app".into(),
                key_permission: vec![permission],
            }],
            ..Record::default()
        })
    }

    #[test]
    fn permissions_return_on_request_and_passwords_never() {
        let then = auth(
            &[("a", "old", true), ("b", "old", true), ("c", "same", true)],
            Type::Readwrite,
        );
        let now = auth(
            &[("a", "new", true), ("c", "same", false), ("d", "new", true)],
            Type::Read,
        );
        let (restored, revoked) = Auth::without_revoked(then.clone(), now.clone(), false);
        assert_eq!(
            restored,
            auth(&[("a", "new", true), ("c", "same", false)], Type::Read)
        );
        assert_eq!(
            revoked.permissions,
            [
                "store user b",
                "store user c: role app",
                "store role app: a permission on /app"
            ]
        );
        assert_eq!(revoked.logins.len(), 2);
        let regranted = auth(
            &[("a", "new", true), ("b", "", true), ("c", "same", true)],
            Type::Readwrite,
        );
        assert_eq!(Auth::without_revoked(then, now, true).0, regranted);
    }

    #[test]
    fn authentication_stays_on() {
        let now = auth(&[("root", "new", false)], Type::Read);
        assert_eq!(Auth::without_revoked(None, now.clone(), true).0, now);
    }
}
