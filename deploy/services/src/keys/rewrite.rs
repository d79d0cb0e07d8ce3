//! Secrets as they are stored: counted by key, and re-encrypted. It works below the API, so no webhook, quota or
//! immutable Secret can stop it.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use apiserver_storage::encryption::{Encrypted, Failure};
use apiserver_storage::unreadable::{ENCRYPTED, key_name};
use deploy::keys::encryption::prefix;
use deploy::keys::ring::Ring;
use futures::future::try_join_all;
use raft_store::Store;
use raft_store::pb::etcdserverpb::request_op::Request::RequestPut;
use raft_store::pb::etcdserverpb::{CompactionRequest, PutRequest, RangeRequest};
use raft_store::pb::mvccpb::KeyValue;

use super::agent::{Live, Master};
use crate::records::prefixed;
use crate::store_key::if_unchanged;

const SECRETS: &str = "/registry/secrets/";
/// Secrets per read and concurrent writes. Each may have more than a mebibyte.
const PAGE: i64 = 16;
/// The second pass finds nothing unless something outside the masters writes Secrets.
const PASSES_MAX: usize = 5;
/// The name under which unencrypted Secrets are counted.
pub const PLAIN: &str = "not encrypted";

/// The pages of all Secrets.
struct Pages<'s> {
    store: &'s dyn Store,
    next: Option<RangeRequest>,
}

impl<'s> Pages<'s> {
    fn new(store: &'s dyn Store) -> Pages<'s> {
        let first = RangeRequest {
            limit: PAGE,
            ..prefixed(SECRETS)
        };
        Pages {
            store,
            next: Some(first),
        }
    }

    async fn next(&mut self) -> Result<Option<Vec<KeyValue>>> {
        let Some(request) = self.next.take() else {
            return Ok(None);
        };
        let page = self.store.range(request.clone()).await;
        let page = page.context("cannot read the Secrets")?;
        self.next = page
            .kvs
            .last()
            .filter(|_| page.more)
            .map(|last| RangeRequest {
                key: [&last.key[..], b"\0"].concat().into(),
                ..request
            });
        Ok(Some(page.kvs))
    }
}

/// The number of Secrets by the description of their key.
pub async fn count(store: &dyn Store) -> Result<BTreeMap<String, u64>> {
    let (mut pages, mut counts) = (Pages::new(store), BTreeMap::new());
    while let Some(page) = pages.next().await? {
        for pair in page {
            *counts.entry(describe(&pair.value)).or_default() += 1;
        }
    }
    Ok(counts)
}

/// The key of a stored value, or of its prefix.
pub fn describe(value: &[u8]) -> String {
    match value.starts_with(ENCRYPTED) {
        true => key_name(value),
        false => PLAIN.into(),
    }
}

/// Re-encrypts Secrets until a whole pass finds every readable one under the active key.
pub(super) async fn rewrite(master: &Master, live: &Live, ring: &Ring) -> Result<()> {
    let encryption = live
        .encryption
        .clone()
        .context("this master cannot encrypt")?;
    let resources = [(SECRETS.to_string(), (String::new(), "secrets".to_string()))];
    let encrypted = Encrypted::new(Arc::new(master.member.clone()), encryption, resources);
    let current = prefix(ring.active.as_ref());
    for _ in 0..PASSES_MAX {
        let (mut pages, mut is_clean) = (Pages::new(&master.member), true);
        while let Some(page) = pages.next().await? {
            let stale = page
                .iter()
                .filter(|pair| !pair.value.starts_with(current.as_bytes()));
            let writes: Vec<_> = stale.map(|pair| rewrite_one(&encrypted, pair)).collect();
            is_clean &= !try_join_all(writes).await?.contains(&true);
        }
        if is_clean {
            return Ok(());
        }
    }
    bail!("Secrets are still being written with another key; stop any standalone API server")
}

/// Discards the history before a revision. A starting API server replays it, and could not decrypt its Secrets.
pub(super) async fn compact(master: &Master, revision: i64) -> Result<()> {
    let request = CompactionRequest {
        revision,
        ..CompactionRequest::default()
    };
    match Store::compact(&master.member, request).await {
        Ok(_) | Err(raft_store::Error::Compacted { .. }) => Ok(()),
        Err(error) => Err(error).context("cannot compact the store"),
    }
}

/// Returns whether the Secret is readable. One that is not stays as it is: dropping a key takes nothing from it.
async fn rewrite_one(encrypted: &Encrypted, pair: &KeyValue) -> Result<bool> {
    let key = String::from_utf8_lossy(&pair.key);
    let value = match encrypted.decrypt(&key, &pair.value).await {
        Ok(value) => value,
        Err(Failure::Unwell(why) | Failure::Broken(why)) => {
            tracing::warn!(%key, why, "cannot re-encrypt an unreadable Secret");
            return Ok(false);
        }
    };
    let put = PutRequest {
        key: pair.key.clone(),
        value,
        lease: pair.lease,
        ..PutRequest::default()
    };
    // If it has changed meanwhile, the next pass examines it.
    let txn = if_unchanged(pair.key.clone(), pair.mod_revision, [RequestPut(put)]);
    let written = encrypted.txn(txn, Default::default()).await;
    written.with_context(|| format!("cannot re-encrypt {key}"))?;
    Ok(true)
}
