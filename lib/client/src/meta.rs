//! The metadata of views: `ObjectMeta`, or a compact form for numerous kinds.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use serde::Deserialize;

use crate::interned::Interned;

type Strings = BTreeMap<String, String>;

/// What generic code reads of either form.
#[expect(missing_docs, reason = "the names are the fields of ObjectMeta")]
pub trait MetaFields: 'static {
    fn name(&self) -> Option<&str>;
    fn namespace(&self) -> Option<&str>;
    fn uid(&self) -> Option<&str>;
    fn resource_version(&self) -> Option<&str>;
    fn generation(&self) -> Option<i64>;
    fn deletion_timestamp(&self) -> Option<&Time>;
    fn labels(&self) -> Option<&Strings>;
    fn annotations(&self) -> Option<&Strings>;
    fn owner_references(&self) -> &[OwnerReference];
    fn finalizers(&self) -> &[String];
}

/// Metadata that shares what the objects of one owner have in common. It is not `Serialize`, so a view that has it
/// cannot be written back. Read such views from the server with [`crate::live`].
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "the names are the fields of ObjectMeta")]
pub struct CompactMeta {
    pub name: Option<String>,
    pub uid: Option<String>,
    pub resource_version: Option<String>,
    pub generation: Option<i64>,
    pub creation_timestamp: Option<Time>,
    pub deletion_timestamp: Option<Time>,
    pub deletion_grace_period_seconds: Option<i64>,
    #[serde(default)]
    pub namespace: Interned<Option<String>>,
    #[serde(default)]
    pub labels: Interned<Option<Strings>>,
    #[serde(default)]
    pub annotations: Interned<Option<Strings>>,
    #[serde(default)]
    pub owner_references: Interned<Option<Vec<OwnerReference>>>,
    #[serde(default)]
    pub finalizers: Interned<Option<Vec<String>>>,
}

macro_rules! meta_fields {
    ($meta:ty) => {
        impl MetaFields for $meta {
            fn name(&self) -> Option<&str> {
                self.name.as_deref()
            }

            fn namespace(&self) -> Option<&str> {
                self.namespace.as_deref()
            }

            fn uid(&self) -> Option<&str> {
                self.uid.as_deref()
            }

            fn resource_version(&self) -> Option<&str> {
                self.resource_version.as_deref()
            }

            fn generation(&self) -> Option<i64> {
                self.generation
            }

            fn deletion_timestamp(&self) -> Option<&Time> {
                self.deletion_timestamp.as_ref()
            }

            fn labels(&self) -> Option<&Strings> {
                self.labels.as_ref()
            }

            fn annotations(&self) -> Option<&Strings> {
                self.annotations.as_ref()
            }

            fn owner_references(&self) -> &[OwnerReference] {
                self.owner_references.as_deref().unwrap_or_default()
            }

            fn finalizers(&self) -> &[String] {
                self.finalizers.as_deref().unwrap_or_default()
            }
        }
    };
}

meta_fields!(ObjectMeta);
meta_fields!(CompactMeta);

#[cfg(test)]
mod tests {
    use seams::{Rng, SeededRng};
    use serde_json::{Value, json};

    use super::*;
    use crate::from_value;

    fn random(rng: &SeededRng) -> Value {
        let text = || ["", "a", "b\"é"][rng.below(3) as usize];
        let time = || format!("2026-01-01T00:00:0{}Z", rng.below(9));
        let mut meta = json!({
            "name": text(), "namespace": text(), "uid": text(), "resourceVersion": text(),
            "generation": rng.below(3), "deletionGracePeriodSeconds": rng.below(3),
            "creationTimestamp": time(), "deletionTimestamp": time(), "finalizers": [text()],
            "labels": {text(): text()}, "annotations": {text(): text()}, "managedFields": [{}],
            "ownerReferences": [{"apiVersion": "v1", "kind": "K", "name": text(), "uid": text()}],
        });
        meta.as_object_mut().unwrap().retain(|_, value| {
            if rng.below(5) == 0 {
                value.take();
            }
            rng.below(5) != 0
        });
        meta
    }

    #[test]
    fn compact_metadata_equals_the_plain_one() {
        compare_with_plain(|_| {});
    }

    #[test]
    #[should_panic = "left == right"]
    fn the_comparison_detects_wrongly_shared_labels() {
        compare_with_plain(|all| {
            let other = all.iter().find(|it| it.labels != all[0].labels);
            all[0].labels = other.unwrap().labels.clone();
        });
    }

    fn compare_with_plain(plant: fn(&mut [CompactMeta])) {
        let all = Value::from_iter((0..500).map(|seed| random(&SeededRng::new(seed))));
        let plain: Vec<ObjectMeta> = from_value(all.clone()).unwrap();
        let mut compact: Vec<CompactMeta> = from_value(all).unwrap();
        plant(&mut compact);
        for (seed, (mut plain, compact)) in plain.into_iter().zip(compact).enumerate() {
            let expanded = ObjectMeta {
                name: compact.name,
                uid: compact.uid,
                resource_version: compact.resource_version,
                generation: compact.generation,
                creation_timestamp: compact.creation_timestamp,
                deletion_timestamp: compact.deletion_timestamp,
                deletion_grace_period_seconds: compact.deletion_grace_period_seconds,
                namespace: (*compact.namespace).clone(),
                labels: (*compact.labels).clone(),
                annotations: (*compact.annotations).clone(),
                owner_references: (*compact.owner_references).clone(),
                finalizers: (*compact.finalizers).clone(),
                ..ObjectMeta::default()
            };
            plain.managed_fields = None;
            assert_eq!(expanded, plain, "seed {seed}");
        }
    }
}
