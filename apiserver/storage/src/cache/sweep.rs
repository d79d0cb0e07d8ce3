//! The periodic pass that compresses settled objects and drops unused encodings.

use std::collections::BTreeMap;
use std::time::Duration;

use seams::Clock;
use tokio::task::yield_now;
use tokio::time::sleep;

use super::{Cache, Object, Source};
use crate::collection::Tree;
use crate::compression::Compressor;
use crate::keys::SECRETS;

/// Longer than the interval of Lease renewals, so no pass compresses them.
const INTERVAL: Duration = Duration::from_secs(15);
/// Encodings are dropped if they were not requested during this many passes.
const UNUSED_PASSES: u32 = 4;
/// Smaller collections would save little, and many of them are read by every request.
const COMPRESSED_OBJECTS_MIN: usize = 500;
/// About a millisecond of work.
const OBJECTS_PER_TURN: usize = 128;

/// Two revisions of a collection.
#[derive(Clone, Copy, Default)]
struct Progress {
    /// Its latest at the previous pass. Objects up to it have settled.
    settled: u64,
    compressed: u64,
}

impl Source {
    /// Whether a collection of this size is compressed. A deleted Secret must not live on as a dictionary.
    pub(super) fn is_compressed(&self, objects: usize) -> bool {
        objects >= COMPRESSED_OBJECTS_MIN && self.prefix != SECRETS
    }
}

impl Cache {
    /// Never returns.
    pub(super) async fn sweep(&self, clock: &dyn Clock) {
        let mut progress: BTreeMap<String, Progress> = BTreeMap::new();
        for pass in (1..=UNUSED_PASSES).cycle() {
            sleep(clock.until_tick(INTERVAL)).await;
            let previous = std::mem::take(&mut progress);
            for (prefix, source) in self.sources.load_full().iter() {
                let before = previous.get(prefix).copied().unwrap_or_default();
                progress.insert(prefix.clone(), compress(source, before).await);
                if pass == UNUSED_PASSES {
                    visit(&source.collection.tree(), Object::forget_unused).await;
                }
            }
        }
    }
}

async fn compress(source: &Source, before: Progress) -> Progress {
    let (tree, latest, _) = source.collection.state();
    if before.settled != before.compressed && source.is_compressed(tree.len()) {
        let mut compressor = Compressor::default();
        let work = |object: &Object| {
            if object.revision <= before.settled {
                compressor.visit(&object.json);
            }
        };
        visit(&tree, work).await;
    }
    Progress {
        settled: latest,
        compressed: before.settled,
    }
}

async fn visit(tree: &Tree, mut work: impl FnMut(&Object)) {
    for (object, count) in tree.values().zip(1_usize..) {
        work(object);
        if count.is_multiple_of(OBJECTS_PER_TURN) {
            yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use api::schema::{Link, Type};

    use super::*;
    use crate::collection::Update;
    use crate::keys;

    #[tokio::test]
    async fn only_settled_objects_of_large_collections_without_secrets_are_compressed() {
        for (resource, count, expected) in [
            ("pods", 500, true),
            ("pods", 499, false),
            ("secrets", 500, false),
        ] {
            let source = Source {
                prefix: keys::prefix("", resource, false),
                schema: Link::Shared(Arc::new(Type::schemaless(""))),
                collection: Arc::default(),
            };
            let write = |revision, key: &str| {
                let now = Some(Arc::new(Object::new(revision, vec![b' '; 1000])));
                source.collection.apply([Update { revision, key, now }]);
            };
            let compressed = || {
                ["002", "003"]
                    .map(|key| source.collection.get(key).unwrap().json.held_bytes() < 1000)
            };
            (1..=count).for_each(|at| write(at, &format!("{at:03}")));
            let progress = compress(&source, Progress::default()).await;
            assert_eq!(compressed(), [false, false]);
            write(count + 1, "003");
            let progress = compress(&source, progress).await;
            assert_eq!(compressed(), [expected, false]);
            compress(&source, progress).await;
            assert_eq!(compressed(), [expected, expected]);
        }
    }
}
