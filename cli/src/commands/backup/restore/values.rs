//! Decrypts and encrypts the values of a backup as an API server with a given encryption configuration would.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use apiserver_storage::encryption::{Encryption, Failure};
use apiserver_storage::keys;
use backups::rewind::Kind;
use raft_store::pb::mvccpb::KeyValue;
use seams::{Backoff, Seams};
use tokio_util::sync::DropGuard;

/// A KMS plugin encrypts only after its first health check.
const PLUGIN_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

pub(super) struct Values {
    encryption: Arc<Encryption>,
    /// The group and name of each built-in resource, by the prefix of its keys.
    built_in: Vec<(String, (&'static str, &'static str))>,
    _plugins: DropGuard,
}

impl Values {
    /// Without a configuration, nothing is encrypted.
    pub(super) fn new(configuration: Option<&[u8]>) -> Result<Values> {
        let seams = Seams::real();
        let tasks = seams.tasks();
        let encryption = match configuration {
            Some(text) => Encryption::from_text(text, &seams, &tasks)
                .map_err(|why| anyhow!("the encryption configuration is invalid: {why}"))?,
            None => Encryption::pending(PathBuf::new(), &seams, &tasks),
        };
        let resources = api::resources::resources()
            .iter()
            .map(|one| (one.group, one.name));
        let mut built_in: Vec<_> = resources
            .map(|(group, name)| (keys::prefix(group, name, false), (group, name)))
            .collect();
        // Events are in two groups, and stored as those of the core group.
        built_in.sort();
        Ok(Values {
            encryption,
            built_in,
            _plugins: tasks.token().drop_guard(),
        })
    }

    /// Without a usable configuration, encrypted values are unreadable, and the plan names them.
    pub(super) fn or_unreadable(configuration: Option<&[u8]>) -> Result<Arc<Values>> {
        Ok(Arc::new(
            Values::new(configuration).or_else(|_| Values::new(None))?,
        ))
    }

    pub(super) fn decrypt(&self, entry: &KeyValue) -> Result<KeyValue> {
        let mut plain = entry.clone();
        if is_encrypted(entry)
            && let Some(resource) = self.resource(&entry.key)
        {
            let value = super::wait(self.encryption.decrypt(resource, &entry.key, plain.value));
            plain.value =
                value.map_err(|(Failure::Unwell(why) | Failure::Broken(why))| anyhow!(why))?;
        }
        Ok(plain)
    }

    /// The object for the planner; `None` if it is unreadable.
    pub(super) fn object(&self, kind: Kind, entry: &KeyValue) -> Option<serde_json::Value> {
        kind.decode(&self.decrypt(entry).ok()?.value).ok()
    }

    /// The entry with another plain value, which is encrypted if its own was.
    pub(super) fn replace(&self, entry: KeyValue, value: Vec<u8>) -> Result<KeyValue> {
        let was_encrypted = is_encrypted(&entry);
        let plain = KeyValue {
            value: value.into(),
            ..entry
        };
        if was_encrypted {
            self.encrypt(plain)
        } else {
            Ok(plain)
        }
    }

    pub(super) fn encrypt(&self, plain: KeyValue) -> Result<KeyValue> {
        let Some(resource) = self.resource(&plain.key) else {
            return Ok(plain);
        };
        let (deadline, mut backoff) = (Instant::now() + PLUGIN_TIMEOUT, BACKOFF);
        loop {
            match self.encryption.seal(resource, &plain.key, &plain.value) {
                Ok(value) => return Ok(KeyValue { value, ..plain }),
                Err(Failure::Unwell(_)) if Instant::now() < deadline => {
                    std::thread::sleep(backoff.next_exact())
                }
                Err(Failure::Unwell(why) | Failure::Broken(why)) => {
                    bail!("cannot encrypt it: {why}")
                }
            }
        }
    }

    fn resource<'k>(&self, key: &'k [u8]) -> Option<(&'k str, &'k str)> {
        let key = str::from_utf8(key).ok()?;
        if let Some((_, resource)) = self
            .built_in
            .iter()
            .find(|(prefix, _)| key.starts_with(prefix))
        {
            return Some(*resource);
        }
        let prefix = keys::custom_prefix(key)?.strip_prefix(keys::ROOT)?;
        prefix.trim_end_matches('/').split_once('/')
    }
}

fn is_encrypted(entry: &KeyValue) -> bool {
    entry.value.starts_with(b"k8s:enc:")
}
