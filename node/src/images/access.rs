//! Access to images that are already on the node (KEP-2535). An image that was pulled with a pod's
//! Secret is available to another pod only if it has the same credentials or can pull it itself.
//! One that was pulled with a service account's token is available to the pods of that account.
//! Images that were preloaded, or pulled anonymously or with the node's credentials, are public.

use std::collections::{BTreeMap, BTreeSet};

use api::image::Reference;
use serde::{Deserialize, Serialize};

use super::credentials::{Credential, Owner};
use super::usage::names;
use crate::runtime::cri;

/// The bound on credentials per image and repository; others are verified by a pull every time.
const MAX_CREDENTIALS: usize = 100;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Grant {
    is_public: bool,
    /// A Secret keeps its access when its password is rotated.
    secret_uids: BTreeSet<String>,
    credential_hashes: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    service_account_uids: BTreeSet<String>,
}

/// The credentials with which images were pulled.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct PullRecords {
    /// By image ID and repository.
    grants: BTreeMap<String, BTreeMap<String, Grant>>,
    /// By normalized image name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    intents: BTreeMap<String, Intent>,
    /// The intents of earlier releases, which name only the repository.
    pending: BTreeMap<String, u32>,
}

/// Pulls of one name with Secrets whose outcome is not known. An interrupted pull may leave an
/// image without a grant, which must not pass for a preloaded one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Intent {
    repository: String,
    count: u32,
    /// The repository's images before the first of these pulls.
    earlier_ids: BTreeSet<String>,
}

impl Intent {
    /// An image without tags was pulled by digest, or has lost its tag to a later pull.
    fn may_have_pulled(&self, name: &str, image: &cri::Image) -> bool {
        let is_untagged = image.repo_tags.is_empty() && is_from(image, &self.repository);
        !self.earlier_ids.contains(&image.id)
            && (is_untagged || names(image).any(|one| one.normalized() == name))
    }
}

fn is_from(image: &cri::Image, repository: &str) -> bool {
    names(image).any(|name| name.repository == repository)
}

impl PullRecords {
    pub(super) fn allows(
        &self,
        image: &cri::Image,
        repository: &str,
        credentials: &[Credential],
    ) -> bool {
        let Some(grants) = self.grants.get(&image.id) else {
            let mut intents = self.intents.iter();
            return !self.pending.contains_key(repository)
                && !intents.any(|(name, intent)| intent.may_have_pulled(name, image));
        };
        let Some(grant) = grants.get(repository) else {
            return grants.values().all(|grant| grant.is_public);
        };
        let is_known = |credential: &Credential| {
            matches!(&credential.owner, Owner::Secret(uid) if grant.secret_uids.contains(uid))
                || grant.credential_hashes.contains(&credential.hash())
        };
        grant.is_public || credentials.iter().any(is_known)
    }

    /// The UIDs of the service accounts whose pods may use an image besides.
    pub(super) fn service_accounts(&self, id: &str, repository: &str) -> BTreeSet<String> {
        let grant = self
            .grants
            .get(id)
            .and_then(|grants| grants.get(repository));
        grant
            .map(|grant| grant.service_account_uids.clone())
            .unwrap_or_default()
    }

    pub(super) fn begin_pull(&mut self, reference: &Reference, present: &[cri::Image]) {
        let earlier = present
            .iter()
            .filter(|image| is_from(image, &reference.repository));
        let first = Intent {
            repository: reference.repository.clone(),
            count: 0,
            earlier_ids: earlier.map(|image| image.id.clone()).collect(),
        };
        self.intents
            .entry(reference.normalized())
            .or_insert(first)
            .count += 1;
    }

    pub(super) fn end_pull(&mut self, reference: &Reference) {
        if let Some(intent) = self.intents.get_mut(&reference.normalized()) {
            intent.count = intent.count.saturating_sub(1);
        }
        self.intents.retain(|_, intent| intent.count > 0);
    }

    /// Records a successful pull; an anonymous one has no credential.
    pub(super) fn grant(&mut self, id: &str, repository: &str, credential: Option<&Credential>) {
        let grants = self.grants.entry(id.into()).or_default();
        let grant = grants.entry(repository.into()).or_default();
        match credential.map(|one| (one.owner.clone(), one.hash())) {
            None | Some((Owner::Node, _)) => grant.is_public = true,
            Some((Owner::ServiceAccount(uid), _)) => {
                if grant.service_account_uids.len() < MAX_CREDENTIALS {
                    grant.service_account_uids.insert(uid);
                }
            }
            Some((Owner::Secret(uid), hash)) => {
                if grant.secret_uids.len().max(grant.credential_hashes.len()) < MAX_CREDENTIALS {
                    grant.secret_uids.insert(uid);
                    grant.credential_hashes.insert(hash);
                }
            }
        }
    }

    /// Drops the records that apply to no present image. No pull may be in progress.
    pub(super) fn retain(&mut self, present: &[cri::Image]) {
        self.grants
            .retain(|id, _| present.iter().any(|image| image.id == *id));
        self.intents.retain(|name, intent| {
            present
                .iter()
                .any(|image| intent.may_have_pulled(name, image))
        });
        self.pending
            .retain(|name, _| present.iter().any(|image| is_from(image, name)));
    }
}

#[cfg(test)]
mod tests {
    use super::super::credentials::Keyring;
    use super::super::credentials::tests::pull_secret;
    use super::*;

    const REPOSITORY: &str = "a.example/x";

    fn image(id: &str, tag: &str) -> cri::Image {
        cri::Image {
            id: id.into(),
            repo_tags: Vec::from_iter((!tag.is_empty()).then(|| format!("{REPOSITORY}:{tag}"))),
            repo_digests: vec![format!("{REPOSITORY}@sha256:{}", "0".repeat(64))],
            ..Default::default()
        }
    }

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
        assert!(records.allows(&image("id", "1"), REPOSITORY, &[]));
        records.grant("id", REPOSITORY, login("1", "alice").first());
        assert!(records.allows(&image("id", "1"), REPOSITORY, &login("1", "rotated")));
        assert!(records.allows(&image("id", "1"), REPOSITORY, &login("2", "alice")));
        assert!(!records.allows(&image("id", "1"), REPOSITORY, &login("2", "bob")));
        assert!(!records.allows(&image("id", "1"), REPOSITORY, &[]));
        assert!(!records.allows(&image("id", "1"), "b.example/alias", &[]));

        records.grant("id", "b.example/alias", None);
        assert!(!records.allows(&image("id", "1"), REPOSITORY, &[]));
        records.grant("id", REPOSITORY, None);
        assert!(records.allows(&image("id", "1"), REPOSITORY, &[]));
    }

    #[test]
    fn an_unfinished_pull_restricts_only_what_it_may_have_pulled() {
        let reference = Reference::parse("a.example/x:1").unwrap();
        let preloaded = [image("same tag", "1"), image("by digest", "")];
        let mut records = PullRecords::default();
        records.begin_pull(&reference, &preloaded);
        records.begin_pull(&reference, &[image("pulled", "1")]);
        records.end_pull(&reference);
        records.retain(&[image("pulled", "1")]);
        let allows = |image: &cri::Image| records.allows(image, REPOSITORY, &[]);
        assert!(preloaded.iter().all(allows));
        assert!(allows(&image("imported later", "2")));
        assert!(!allows(&image("pulled", "1")));
        assert!(!allows(&image("pulled", "")));

        records.retain(&preloaded);
        assert_eq!(records, PullRecords::default());
    }

    #[test]
    fn stored_grants_are_read_with_and_without_service_accounts() {
        let stored = br#"{"pending":{},"grants":{"id":{
            "old":{"isPublic":false,"secretUids":["1"],"credentialHashes":[]},
            "new":{"isPublic":false,"secretUids":[],"credentialHashes":[],"serviceAccountUids":["2"]}}}}"#;
        let records: PullRecords = client::from_slice(stored).unwrap();
        assert!(records.service_accounts("id", "old").is_empty());
        assert!(records.service_accounts("id", "new").contains("2"));
        assert!(!records.allows(&image("id", "1"), "new", &[]));
    }

    #[test]
    fn the_intent_of_an_earlier_release_still_restricts() {
        let stored = br#"{"grants":{},"pending":{"a.example/x":1}}"#;
        let records: PullRecords = client::from_slice(stored).unwrap();
        assert!(!records.allows(&image("id", "1"), REPOSITORY, &[]));
    }
}
