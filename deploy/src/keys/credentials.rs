//! The list of every credential that a master holds, and of what replaces each.
//!
//! Creating a master, joining, backups, rotations and retirements all work from [`ALL`]. [`inventory`](super::inventory)
//! compares it with one master's files and settings.

use std::path::Path;

use super::ring::Kind;
use crate::pki::front_proxy;

/// One credential, or several of one kind.
#[derive(Debug, Clone, Copy)]
pub struct Credential {
    /// Where it is.
    pub place: Place,
    /// The ring that replaces it; `None` if only the operator can.
    pub ring: Option<Kind>,
}

/// Where a master holds a credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// `pki/NAME.crt` and `pki/NAME.key` of a CA, equal on all masters.
    Authority {
        /// The name of the files.
        name: &'static str,
        /// The common name of its first generation.
        common_name: &'static str,
    },
    /// `pki/NAME.crt` and `pki/NAME.key` of this master alone. Others verify it, so it changes at the retirement.
    Certificate(&'static str),
    /// The same for one that only masters verify, so it changes at the rotation.
    Administrator(&'static str),
    /// A file in `pki` that is equal on all masters.
    Shared(&'static str),
    /// Another file or directory, relative to the master's directory.
    File(&'static str),
    /// The file of a setting and those that it names, unless it is another entry's.
    Setting(&'static str),
    /// A variable of the master's process.
    Variable(&'static str),
    /// In the store, and so in the data directory and in backups.
    Store(&'static str),
    /// The password hashes of the store's users.
    StorePasswords,
    /// The key to which the name of the master's node belongs.
    NodeKey,
}

/// Every credential that a master holds.
pub const ALL: &[Credential] = &[
    authority("ca", "trireme-ca"),
    authority("peer-ca", "trireme-peer-ca"),
    authority("api-ca", "kubernetes"),
    authority(front_proxy::AUTHORITY, front_proxy::AUTHORITY),
    certs(Place::Shared(super::authorities::SERVICE_ACCOUNT_KEY)),
    certs(Place::Shared(super::keyring::FILE)),
    certs(Place::Certificate("store")),
    certs(Place::Certificate("peer")),
    certs(Place::Certificate("api")),
    certs(Place::Certificate("kubelet-client")),
    certs(Place::Certificate(front_proxy::CLIENT)),
    certs(Place::Administrator("admin")),
    certs(Place::Administrator("api-admin")),
    certs(Place::File(crate::master::KUBECONFIG)),
    certs(Place::File(crate::join::secret::SEED_FILE)),
    // Of a node on the master, which follows a rotation like any other node.
    certs(Place::File(crate::node::CERTIFICATE)),
    certs(Place::File("node.pem.previous")),
    certs(Place::Store("bootstrap tokens")),
    certs(Place::Store("service account tokens")),
    // The key stays, but a token also needs a countersignature by the service account key.
    certs(Place::Store("the key of the store's login tokens")),
    rotated(Kind::Secrets, Place::File("pki/encryption.yaml")),
    rotated(Kind::BackupSecret, Place::Shared("backup.secret")),
    rotated(Kind::BackupSecret, Place::File("pki/backup-keyring.json")),
    // They open only backups from before a rotation.
    rotated(Kind::BackupSecret, Place::File("backup-secrets")),
    manual(Place::Store("the contents of your Secrets")),
    manual(Place::StorePasswords),
    // The store has their tokens, which follow from the secrets.
    manual(Place::Store(
        "join secrets: register new ones, not the same again",
    )),
    manual(Place::NodeKey),
    manual(Place::Variable("AWS_ACCESS_KEY_ID")),
    manual(Place::Variable("AWS_SECRET_ACCESS_KEY")),
    manual(Place::Variable("AWS_SESSION_TOKEN")),
    manual(Place::Variable("AWS_WEB_IDENTITY_TOKEN_FILE")),
    manual(Place::Setting("key-file")),
    manual(Place::Setting("peer-key-file")),
    manual(Place::Setting("tls-private-key-file")),
    manual(Place::Setting("kubelet-client-key")),
    manual(Place::Setting("proxy-client-key-file")),
    manual(Place::Setting("cluster-signing-key-file")),
    manual(Place::Setting("service-account-key-file")),
    manual(Place::Setting("service-account-signing-key-file")),
    manual(Place::Setting("service-account-private-key-file")),
    manual(Place::Setting("encryption-provider-config")),
    manual(Place::Setting("backup-secret-file")),
    manual(Place::Setting("backup-s3-credentials-file")),
    manual(Place::Setting("token-auth-file")),
    manual(Place::Setting("authentication-token-webhook-config-file")),
    manual(Place::Setting("authorization-config")),
    manual(Place::Setting("authorization-webhook-config-file")),
    manual(Place::Setting("admission-control-config-file")),
    manual(Place::Setting("audit-webhook-config-file")),
    manual(Place::Setting("scheduler-config")),
    manual(Place::Setting("machine-provider-config")),
    manual(Place::Setting("vip-hook")),
    manual(Place::Setting("manifests-dir")),
];

impl Place {
    /// Its files or directories, relative to the master's directory.
    pub fn paths(self) -> Vec<String> {
        match self {
            Place::Authority { name, .. }
            | Place::Certificate(name)
            | Place::Administrator(name) => {
                vec![format!("pki/{name}.crt"), format!("pki/{name}.key")]
            }
            Place::Shared(name) => vec![format!("pki/{name}")],
            Place::File(path) => vec![path.into()],
            Place::NodeKey => vec!["node.key".into()],
            Place::Setting(_) | Place::Variable(_) | Place::Store(_) | Place::StorePasswords => {
                Vec::new()
            }
        }
    }

    /// Its name for operators.
    pub fn name(self) -> String {
        match self {
            Place::Setting(name) | Place::Variable(name) | Place::Store(name) => name.into(),
            Place::StorePasswords => "the passwords of the store's users".into(),
            Place::NodeKey => "node.key: if the former master ran pods, delete its Node".into(),
            _ => self.paths().pop().unwrap_or_default(),
        }
    }
}

/// The file name and the first common name of each CA.
pub(crate) fn authorities() -> impl Iterator<Item = (&'static str, &'static str)> {
    ALL.iter().filter_map(|one| match one.place {
        Place::Authority { name, common_name } => Some((name, common_name)),
        _ => None,
    })
}

/// The files that are equal on all masters, relative to a master's directory. Joins and backups carry them.
pub(crate) fn shared_files() -> impl Iterator<Item = String> {
    let places = ALL.iter().map(|one| one.place);
    let shared = places.filter(|place| matches!(place, Place::Authority { .. } | Place::Shared(_)));
    shared.flat_map(Place::paths)
}

/// Whether a file of this name in `pki` is one of the [`shared_files`].
pub(crate) fn is_shared(name: &str) -> bool {
    shared_files().any(|path| path.strip_prefix("pki/") == Some(name))
}

/// Whether the certificate of this name is an administrator's.
pub(crate) fn is_administrator(name: &str) -> bool {
    let mut places = ALL.iter().map(|one| one.place);
    places.any(|place| matches!(place, Place::Administrator(known) if known == name))
}

/// Whether the list has a path that is relative to a master's directory.
pub fn is_listed(path: &Path) -> bool {
    let mut listed = ALL.iter().flat_map(|one| one.place.paths());
    listed.any(|listed| path.starts_with(listed))
}

const fn authority(name: &'static str, common_name: &'static str) -> Credential {
    certs(Place::Authority { name, common_name })
}

const fn certs(place: Place) -> Credential {
    rotated(Kind::Authorities, place)
}

const fn rotated(ring: Kind, place: Place) -> Credential {
    Credential {
        place,
        ring: Some(ring),
    }
}

const fn manual(place: Place) -> Credential {
    Credential { place, ring: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{self, ServerConfig};
    use crate::master::shared::names_file;

    #[test]
    fn every_setting_that_may_name_a_credential_is_listed() {
        let is_public = |key: &str| {
            let others = "member-file audit-policy-file tracing-config-file authentication-config";
            ["ca-file", "cert-file", "-certificate-authority"]
                .iter()
                .any(|suffix| key.ends_with(suffix))
                || others.split(' ').any(|other| other == key)
        };
        let keys = config::keys::<ServerConfig>();
        let listed = ALL.iter().filter_map(|one| match one.place {
            Place::Setting(key) => Some(key),
            _ => None,
        });
        let listed: Vec<&str> = listed.collect();
        for key in &listed {
            assert!(keys.iter().any(|known| known == key), "{key} is no setting");
        }
        for key in &keys {
            let may_be_secret = (names_file(key) || key.ends_with("-key")) && !is_public(key);
            assert!(!may_be_secret || listed.contains(&key.as_str()), "{key}");
        }
    }
}
