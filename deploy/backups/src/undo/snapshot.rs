//! Objects of a backup, by key. The values stay as they were stored, in an unlinked file, and are decoded one at a time.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Bound;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail, ensure};
use api::minor::Minor;
use apiserver_storage::encryption::{Encryption, Failure};
use apiserver_storage::unreadable::{ENCRYPTED, key_name};
use apiserver_storage::{Object, keys};
use client::errors::chain;
use deploy::backup::Secret;
use jiff::Timestamp;
use raft_store::backup::Source;
use serde_json::Value;
use tokio_util::sync::DropGuard;

use super::kinds::{DEFINITION, Kind, Kinds};
use crate::archive::Target;

/// A backup that has been read.
pub struct Backup {
    /// The wanted objects.
    pub snapshot: Snapshot,
    /// The Kubernetes minor that its cluster served.
    pub minor: Minor,
    /// The store's revision.
    pub revision: i64,
    /// A file does not always record it.
    pub time: Option<Timestamp>,
    /// The revision and the time, for messages.
    pub point: String,
    /// Absent for a file.
    pub archive: Option<(Target, Secret)>,
    /// For a file, the target of this machine's master, which may show what was revoked later.
    pub own_archive: Option<(Target, Secret)>,
    /// Ends the connections to KMS plugins.
    pub plugins: DropGuard,
}

/// The means to decrypt stored values.
#[derive(Default)]
pub struct Keys {
    /// Tried in order.
    pub configurations: Vec<Arc<Encryption>>,
    /// Why the backup's own keys are not among them.
    pub missing: Option<String>,
}

/// The objects, by their keys in the store.
pub struct Snapshot {
    /// The built-in kinds and those of its CRDs.
    pub kinds: Kinds,
    /// Why some CRDs are not among the kinds.
    pub unreadable_definitions: Vec<String>,
    keys: Keys,
    index: BTreeMap<String, Location>,
    values: File,
}

struct Location {
    offset: u64,
    length: usize,
    revision: i64,
}

impl Snapshot {
    /// Copies the wanted objects into `values`, an empty file. The CRDs among them add to the kinds.
    pub async fn read(
        source: &mut dyn Source,
        is_wanted: impl Fn(&str) -> bool,
        keys: Keys,
        values: File,
    ) -> Result<Snapshot> {
        let (mut index, mut offset) = (BTreeMap::new(), 0);
        while source.next_lease()?.is_some() {}
        while let Some(entry) = source.next_key()? {
            let key = String::from_utf8_lossy(&entry.key);
            if key.starts_with(keys::ROOT) && is_wanted(&key) {
                let written = values.write_all_at(&entry.value, offset);
                written.context("cannot write a temporary file: free some space or set TMPDIR")?;
                let (length, revision) = (entry.value.len(), entry.mod_revision);
                index.insert(
                    key.into_owned(),
                    Location {
                        offset,
                        length,
                        revision,
                    },
                );
                offset += length as u64;
            }
        }
        let mut snapshot = Snapshot {
            kinds: Kinds::built_in(),
            unreadable_definitions: Vec::new(),
            keys,
            index,
            values,
        };
        let kind = snapshot.kinds.find(DEFINITION)?;
        for key in Vec::from_iter(snapshot.keys(&kind.prefix).map(String::from)) {
            match snapshot.get(&kind, &key).await {
                Ok(definition) => snapshot.kinds.define(&definition),
                Err(error) => snapshot.unreadable_definitions.push(chain(&*error)),
            }
        }
        Ok(snapshot)
    }

    /// The keys with a prefix, sorted.
    pub fn keys<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let from = self
            .index
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from.map(|(key, _)| &**key)
            .take_while(move |key| key.starts_with(prefix))
    }

    /// Whether an object has this key.
    pub fn has(&self, key: &str) -> bool {
        self.index.contains_key(key)
    }

    /// An object, with the resourceVersion that it had.
    pub async fn get(&self, kind: &Kind, key: &str) -> Result<Value> {
        let read = async {
            let location = self.index.get(key).context("it is not in the backup")?;
            let mut value = vec![0; location.length];
            self.values.read_exact_at(&mut value, location.offset)?;
            self.decode(kind, key, value, location.revision).await
        };
        read.await
            .with_context(|| format!("cannot read {}", key.escape_debug()))
    }

    /// Decrypts and decodes a stored value.
    pub(super) async fn decode(
        &self,
        kind: &Kind,
        key: &str,
        mut value: Vec<u8>,
        revision: i64,
    ) -> Result<Value> {
        if value.starts_with(ENCRYPTED) {
            value = self.decrypt(kind, key, &value).await?;
        }
        let resource = &kind.resource;
        if let Some(schema) = api::schema::kind(&resource.group, &resource.version, &resource.kind)
        {
            let object = Object::from_stored(revision.unsigned_abs(), &value, schema);
            value = object.map_err(|why| anyhow!(why))?.json().to_vec();
        }
        let mut object: Value =
            serde_json::from_slice(&value).context("the stored value cannot be decoded")?;
        let metadata = &object["metadata"];
        let is_map = |field: &str| metadata[field].is_null() || metadata[field].is_object();
        ensure!(
            metadata["name"].is_string() && is_map("labels") && is_map("annotations"),
            "the stored value has invalid metadata"
        );
        object["metadata"]["resourceVersion"] = revision.to_string().into();
        Ok(object)
    }

    async fn decrypt(&self, kind: &Kind, key: &str, value: &[u8]) -> Result<Vec<u8>> {
        let resource = (&*kind.resource.group, &*kind.resource.name);
        let mut reason = self.keys.missing.clone();
        for configuration in &self.keys.configurations {
            match configuration
                .decrypt(resource, key.as_bytes(), value.to_vec().into())
                .await
            {
                Ok(plain) => return Ok(plain.into()),
                Err(Failure::Broken(why) | Failure::Unwell(why)) => reason = reason.or(Some(why)),
            }
        }
        let reason = reason
            .as_deref()
            .unwrap_or("the backup holds no encryption keys: pass --encryption-provider-config");
        bail!("it is encrypted with {}: {reason}", key_name(value))
    }
}
