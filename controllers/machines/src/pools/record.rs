//! The durable record of one machine: a ConfigMap without an owner, so that it outlasts its pool and the CRD.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::bootstrap_token::Token;
use client::{View, errors};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Api;
use kube::api::{DeleteParams, ListParams, PostParams};
use scheduler::explain::list_in_pages;
use seams::Rng;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::template::Template;
use super::{Error, POOL_LABEL};

pub(super) const NAMESPACE: &str = "kube-system";
const PREFIX: &str = "trireme-machine-";
const KEY: &str = "record";
const VERSION: u32 = 1;
/// That of generated names in Kubernetes. Without vowels, it rarely matches a name that a person chose.
const SUFFIX_ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
/// 38 bits, so that a name is never reused.
const SUFFIX_LENGTH: usize = 8;

/// A record only ever moves to a later phase.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Phase {
    /// The machine may exist.
    #[default]
    Creating,
    /// The provider has created it.
    Joining,
    /// Its node has been ready.
    Running,
    /// All checks have passed, and the machine may be gone.
    Deleting,
    /// A tombstone, which lasts while a delayed `create` could take effect.
    Deleted,
}

/// Why a machine is being removed. Until [`Phase::Deleting`], the removal can be cancelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Removal {
    Surplus,
    Idle,
    Dead,
    NotJoined,
}

impl Removal {
    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::Surplus => "the pool was scaled down or deleted",
            Self::Idle => "it is idle and its pods fit elsewhere",
            Self::Dead => "its node is not ready",
            Self::NotJoined => "it did not become a ready node in time",
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    #[serde(skip)]
    pub name: String,
    #[serde(skip)]
    pub pool: String,
    #[serde(skip)]
    resource_version: Option<String>,
    version: u32,
    pub phase: Phase,
    pub removal: Option<Removal>,
    /// The store's cluster ID when the record was created or became `Deleting`. Another ID means that it comes from a backup.
    pub store_id: String,
    /// The earliest term whose `create` may still be in flight.
    pub create_epoch: Option<i64>,
    pub token_id: String,
    pub template: Template,
    /// The UID of the Node that `template` was applied to.
    pub node_uid: String,
}

#[derive(Debug, thiserror::Error)]
#[error("the record {NAMESPACE}/{PREFIX}{0} is damaged or from a later release")]
pub(super) struct Unreadable(pub String);

impl Record {
    pub(super) fn new(
        pool: &str,
        template: &Template,
        store_id: String,
        epoch: i64,
        rng: &dyn Rng,
    ) -> Self {
        let draw =
            |_| char::from(SUFFIX_ALPHABET[rng.below(SUFFIX_ALPHABET.len() as u64) as usize]);
        Self {
            name: format!("{pool}-{}", String::from_iter((0..SUFFIX_LENGTH).map(draw))),
            pool: pool.to_string(),
            resource_version: None,
            version: VERSION,
            phase: Phase::Creating,
            removal: None,
            store_id,
            create_epoch: Some(epoch),
            token_id: Token::generate(rng).id,
            template: template.clone(),
            node_uid: String::new(),
        }
    }

    /// Whether the machine is meant to stay.
    pub(super) fn is_active(&self) -> bool {
        self.phase <= Phase::Running && self.removal.is_none()
    }

    fn decode(name: &str, map: &ConfigMap) -> Result<Self, Unreadable> {
        let text = map.data.as_ref().and_then(|data| data.get(KEY));
        let record = text.and_then(|text| serde_json::from_str::<Self>(text).ok());
        match (record, pool_of(name)) {
            (Some(record), Some(pool)) if record.version == VERSION => Ok(Self {
                name: name.to_string(),
                pool: pool.to_string(),
                resource_version: map.metadata.resource_version.clone(),
                ..record
            }),
            _ => Err(Unreadable(name.to_string())),
        }
    }

    fn encode(&self) -> ConfigMap {
        ConfigMap {
            metadata: ObjectMeta {
                name: Some(format!("{PREFIX}{}", self.name)),
                labels: Some([(POOL_LABEL.to_string(), self.pool.clone())].into()),
                resource_version: self.resource_version.clone(),
                ..ObjectMeta::default()
            },
            data: Some([(KEY.to_string(), json!(self).to_string())].into()),
            ..ConfigMap::default()
        }
    }
}

/// The pool that could have generated this name. No other machine is ever deleted, whatever a record says.
pub(super) fn pool_of(machine: &str) -> Option<&str> {
    let (pool, suffix) = machine.rsplit_once('-')?;
    let is_generated =
        suffix.len() == SUFFIX_LENGTH && suffix.bytes().all(|byte| SUFFIX_ALPHABET.contains(&byte));
    is_generated.then_some(pool)
}

/// The records of one pool.
#[derive(Debug, Default)]
pub(super) struct Group {
    pub records: Vec<Record>,
    pub unreadable: Vec<Unreadable>,
}

impl Group {
    /// The machines that may exist.
    pub(super) fn machines(&self) -> usize {
        let existing = self
            .records
            .iter()
            .filter(|one| one.phase != Phase::Deleted);
        existing.count() + self.unreadable.len()
    }
}

/// By the pool's name.
pub(super) type Groups = BTreeMap<String, Group>;

pub(super) fn group(maps: &[Arc<ConfigMap>]) -> Groups {
    let mut groups = Groups::new();
    for map in maps {
        let name = map.name().strip_prefix(PREFIX).unwrap_or_default();
        let Some(pool) = pool_of(name) else { continue };
        let group = groups.entry(pool.to_string()).or_default();
        match Record::decode(name, map) {
            Ok(record) => group.records.push(record),
            Err(error) => group.unreadable.push(error),
        }
    }
    groups
}

/// Live reads and fenced writes.
pub(super) struct Records(Api<ConfigMap>);

impl Records {
    pub(super) fn new(client: &kube::Client) -> Self {
        Self(Api::namespaced(client.clone(), NAMESPACE))
    }

    pub(super) async fn list(&self) -> Result<Groups, Error> {
        let client = self.0.clone().into_client();
        let params = ListParams::default().labels(POOL_LABEL);
        let maps = list_in_pages(&client, self.0.namespace(), params).await?;
        Ok(group(&Vec::from_iter(maps.into_iter().map(Arc::new))))
    }

    pub(super) async fn get(&self, name: &str) -> Result<Option<Record>, Error> {
        let map = self.0.get_opt(&format!("{PREFIX}{name}")).await?;
        Ok(map.map(|map| Record::decode(name, &map)).transpose()?)
    }

    /// Creates the record, or replaces the version that was read.
    pub(super) async fn write(&self, record: &mut Record) -> Result<(), Error> {
        let (map, params) = (record.encode(), PostParams::default());
        let stored = match record.resource_version {
            Some(_) => self.0.replace(map.name(), &params, &map).await?,
            None => self.0.create(&params, &map).await?,
        };
        record.resource_version = stored.metadata.resource_version;
        Ok(())
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), Error> {
        errors::if_found(
            self.0
                .delete(&format!("{PREFIX}{name}"), &DeleteParams::default())
                .await,
        )?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &str = r#"{"version":1,"phase":"Running","removal":"Idle","storeId":"00000000000000ab",
        "createEpoch":7,"tokenId":"abcdef","nodeUid":"u","template":{"machineType":"m","region":"r","zone":"z",
        "labels":{"a":"b"},"taints":[{"key":"k","effect":"NoSchedule"}]}}"#;

    #[test]
    fn version_1_is_read_and_anything_else_counts_as_a_machine() {
        let map = |name: &str, text: &str| {
            let map = json!({"metadata": {"name": format!("trireme-machine-{name}")}, "data": {"record": text}});
            Arc::new(client::from_value::<ConfigMap>(map).unwrap())
        };
        let groups = group(&[
            map("a-b-bcdfghjk", VERSION_1),
            map("a-b-22222222", &VERSION_1.replace(":1,", ":2,")),
            map("a-b-44444444", "{"),
            map("a-b-database", VERSION_1),
        ]);
        let group = &groups["a-b"];
        assert_eq!((group.records.len(), group.machines()), (1, 3));
        assert_eq!(
            json!(group.records[0]),
            VERSION_1.parse::<serde_json::Value>().unwrap()
        );
    }
}
