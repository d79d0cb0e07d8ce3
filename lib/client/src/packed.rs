//! Objects that are cached as compressed JSON, since they take several times as much when parsed.
//! Handlers and indexes read only the metadata; a sync unpacks the whole object, which it may write back.

use std::marker::PhantomData;

use k8s_openapi::api::core::v1::{Endpoints, Pod};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use lz4_flex::block::{compress, decompress};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::View;

/// A lossless view of a `T`.
#[derive(Debug, Clone)]
pub struct Packed<T> {
    /// Its metadata.
    pub metadata: ObjectMeta,
    compressed: Box<[u8]>,
    json_bytes: usize,
    kind: PhantomData<T>,
}

crate::view!(Packed<Endpoints>, Endpoints);
crate::view!(Packed<EndpointSlice>, EndpointSlice);
crate::view!(Packed<Pod>, Pod);

impl<T: View<Meta = ObjectMeta>> Packed<T> {
    /// The object as an informer of `T` would have it.
    #[expect(clippy::missing_panics_doc, reason = "the bytes were packed here")]
    pub fn unpack(&self) -> T {
        let json = decompress(&self.compressed, self.json_bytes).expect("it was compressed here");
        let mut object: T = crate::from_slice(&json).expect("it was parsed before it was packed");
        object.meta_mut().managed_fields = None;
        object
    }
}

impl<'de, T: View<Meta = ObjectMeta>> Deserialize<'de> for Packed<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let json = Box::<RawValue>::deserialize(from)?;
        let json = json.get().as_bytes();
        // Parsed in full, so that the informer repairs or reports what a sync could not read.
        let mut object: T = crate::from_slice(json).map_err(D::Error::custom)?;
        Ok(Self {
            metadata: std::mem::take(object.meta_mut()),
            compressed: compress(json).into(),
            json_bytes: json.len(),
            kind: PhantomData,
        })
    }
}

#[cfg(test)]
mod tests {
    use seams::{Rng, SeededRng};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_slice_unpacks_to_the_plain_one() {
        compare_with_plain(|_| {});
    }

    #[test]
    #[should_panic = "left == right"]
    fn the_comparison_detects_a_lost_field() {
        compare_with_plain(|packed| {
            let json = serde_json::to_string(&packed.unpack()).unwrap();
            *packed = crate::from_slice(json.replace("targetRef", "lost").as_bytes()).unwrap();
        });
    }

    fn compare_with_plain(plant: fn(&mut Packed<EndpointSlice>)) {
        for seed in 0..100 {
            let rng = SeededRng::new(seed);
            let endpoints = Vec::from_iter((0..seed).map(|at| {
                json!({"addresses": [format!("10.0.0.{at}")], "conditions": {"ready": rng.below(2) == 0},
                    "targetRef": {"kind": "Pod", "name": "p\"é", "uid": rng.next_u64().to_string()}})
            }));
            let slice =
                json!({"metadata": {"name": "s"}, "addressType": "IPv4", "endpoints": endpoints});
            let plain: EndpointSlice = crate::from_value(slice.clone()).unwrap();
            let mut packed: Packed<EndpointSlice> = crate::from_value(slice).unwrap();
            plant(&mut packed);
            assert_eq!(packed.metadata, plain.metadata);
            assert_eq!(packed.unpack(), plain, "seed {seed}");
        }
    }

    #[test]
    fn an_unreadable_object_is_not_packed() {
        assert!(crate::from_value::<Packed<Endpoints>>(json!({"subsets": 1})).is_err());
    }
}
