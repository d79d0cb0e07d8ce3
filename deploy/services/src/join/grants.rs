//! The join secrets that admit masters. They are in a key of the store that the API does not serve, so the right to
//! write Secrets does not lead to the cluster's keys.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use raft_store::Store;
use serde::{Deserialize, Serialize};

use crate::store_key;

const KEY: &str = "/trireme/join";

/// The key's value. It is a stored format: add fields with a default, and never change one.
#[derive(Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Grants {
    /// The secrets of `init` were registered. A seed file that reappears must not undo a revocation.
    pub(super) is_seeded: bool,
    /// By token ID.
    pub(super) masters: BTreeMap<String, Grant>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Grant {
    /// The UID of the token's Secret, whose deletion ends the grant for good.
    pub(super) uid: String,
    pub(super) master_key: String,
}

impl Grants {
    /// The current value and its revision.
    pub(super) async fn read(store: &dyn Store) -> Result<(Grants, i64)> {
        let found = store_key::read(store, KEY).await;
        let Some(found) = found.context("cannot read the join secrets from the store")? else {
            return Ok((Grants::default(), 0));
        };
        // The parser's error could quote a key.
        let grants = serde_json::from_slice(&found.value).ok();
        let grants = grants.with_context(|| format!("the store's key {KEY} is damaged"))?;
        Ok((grants, found.mod_revision))
    }

    pub(super) async fn update(store: &dyn Store, change: impl FnOnce(&mut Grants)) -> Result<()> {
        let (before, revision) = Grants::read(store).await?;
        let mut after = before.clone();
        change(&mut after);
        if after != before {
            let value = serde_json::to_vec(&after)?;
            let written = store_key::swap(store, KEY, revision, Some(value)).await?;
            ensure!(
                written.is_some(),
                "another command changed the join secrets: run this again"
            );
        }
        Ok(())
    }
}
