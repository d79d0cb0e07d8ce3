//! The periodic pass that compresses settled objects and drops unused encodings.

use std::collections::BTreeMap;
use std::time::Duration;

use seams::Clock;
use tokio::task::yield_now;
use tokio::time::sleep;

use super::{Cache, Object, Source};
use crate::storage::collection::Tree;
use crate::storage::compression::Compressor;

/// Longer than the interval of Lease renewals, so Leases are never compressed.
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
        objects >= COMPRESSED_OBJECTS_MIN && self.prefix != "/registry/secrets/"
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
                let (tree, latest, _) = source.collection.state();
                if source.is_compressed(tree.len()) {
                    let Progress {
                        settled,
                        compressed,
                    } = previous.get(prefix).copied().unwrap_or_default();
                    if settled != compressed {
                        compress(&tree, settled).await;
                    }
                    progress.insert(
                        prefix.clone(),
                        Progress {
                            settled: latest,
                            compressed: settled,
                        },
                    );
                }
                if pass == UNUSED_PASSES {
                    visit(&tree, Object::forget_unused).await;
                }
            }
        }
    }
}

async fn compress(tree: &Tree, settled: u64) {
    let mut compressor = Compressor::default();
    visit(tree, |object| {
        if object.revision <= settled {
            compressor.visit(&object.json);
        }
    })
    .await;
}

async fn visit(tree: &Tree, mut work: impl FnMut(&Object)) {
    for (object, count) in tree.values().zip(1_usize..) {
        work(object);
        if count.is_multiple_of(OBJECTS_PER_TURN) {
            yield_now().await;
        }
    }
}
