//! Access to images that are already on the node (KEP-2535). An image that was pulled with a pod's
//! Secret is available to another pod only if it has the same credentials or can pull it itself.
//! Images that were preloaded, or pulled anonymously or with the node's credentials, are public.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::credentials::Credential;

/// The bound on credentials per image and repository; others are verified by a pull every time.
const MAX_CREDENTIALS: usize = 100;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Grant {
    is_public: bool,
    /// A Secret keeps its access when its password is rotated.
    secret_uids: BTreeSet<String>,
    credential_hashes: BTreeSet<String>,
}

/// The credentials with which images were pulled.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct PullRecords {
    /// By image ID and repository.
    grants: BTreeMap<String, BTreeMap<String, Grant>>,
    /// By repository, the number of pulls with Secrets whose outcome is not known. An interrupted
    /// pull may leave an image without a grant, which must not pass for a preloaded one.
    pending: BTreeMap<String, u32>,
}

impl PullRecords {
    pub(super) fn allows(&self, id: &str, repository: &str, credentials: &[Credential]) -> bool {
        let Some(grants) = self.grants.get(id) else {
            return !self.pending.contains_key(repository);
        };
        let Some(grant) = grants.get(repository) else {
            return grants.values().all(|grant| grant.is_public);
        };
        let is_known = |credential: &Credential| {
            let uid = credential.secret_uid.as_ref();
            uid.is_some_and(|uid| grant.secret_uids.contains(uid))
                || grant.credential_hashes.contains(&credential.hash())
        };
        grant.is_public || credentials.iter().any(is_known)
    }

    pub(super) fn begin_pull(&mut self, repository: &str) {
        *self.pending.entry(repository.into()).or_default() += 1;
    }

    pub(super) fn end_pull(&mut self, repository: &str) {
        if let Some(count @ 2..) = self.pending.remove(repository) {
            self.pending.insert(repository.into(), count - 1);
        }
    }

    /// Records a successful pull; an anonymous one has no credential.
    pub(super) fn grant(&mut self, id: &str, repository: &str, credential: Option<&Credential>) {
        let grants = self.grants.entry(id.into()).or_default();
        let grant = grants.entry(repository.into()).or_default();
        match credential.and_then(|one| Some((one.secret_uid.clone()?, one.hash()))) {
            None => grant.is_public = true,
            Some((uid, hash)) => {
                if grant.secret_uids.len().max(grant.credential_hashes.len()) < MAX_CREDENTIALS {
                    grant.secret_uids.insert(uid);
                    grant.credential_hashes.insert(hash);
                }
            }
        }
    }

    /// Drops the records of images that are gone. No pull may be in progress.
    pub(super) fn retain(&mut self, ids: &BTreeSet<String>, repositories: &BTreeSet<String>) {
        self.grants.retain(|id, _| ids.contains(id));
        self.pending.retain(|name, _| repositories.contains(name));
    }
}

#[cfg(test)]
mod tests {
    use super::super::credentials::Keyring;
    use super::super::credentials::tests::pull_secret;
    use super::*;

    const REPOSITORY: &str = "a.example/x";

    fn login(uid: &str, username: &str) -> Vec<Credential> {
        let mut keyring = Keyring::default();
        keyring
            .add_secret(&pull_secret(uid, "a.example", username))
            .unwrap();
        keyring.lookup(REPOSITORY)
    }

    #[test]
    fn a_private_image_needs_the_same_secret_or_the_same_login() {
        let mut records = PullRecords::default();
        assert!(records.allows("id", REPOSITORY, &[]));
        records.grant("id", REPOSITORY, login("1", "alice").first());
        assert!(records.allows("id", REPOSITORY, &login("1", "rotated")));
        assert!(records.allows("id", REPOSITORY, &login("2", "alice")));
        assert!(!records.allows("id", REPOSITORY, &login("2", "bob")));
        assert!(!records.allows("id", REPOSITORY, &[]));
        assert!(!records.allows("id", "b.example/alias", &[]));

        records.grant("id", "b.example/alias", None);
        assert!(!records.allows("id", REPOSITORY, &[]));
        records.grant("id", REPOSITORY, None);
        assert!(records.allows("id", REPOSITORY, &[]));
    }

    #[test]
    fn an_unfinished_pull_does_not_make_an_image_public() {
        let mut records = PullRecords::default();
        records.begin_pull(REPOSITORY);
        records.begin_pull(REPOSITORY);
        records.end_pull(REPOSITORY);
        assert!(!records.allows("id", REPOSITORY, &[]));
        assert!(records.allows("other", "a.example/other", &[]));

        records.retain(&BTreeSet::new(), &[REPOSITORY.into()].into());
        assert!(!records.allows("id", REPOSITORY, &[]));
        records.retain(&BTreeSet::new(), &BTreeSet::new());
        assert_eq!(records, PullRecords::default());
    }
}
