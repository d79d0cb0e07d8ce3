//! Keeps the zone current, one changed Service at a time, and saves it in the background.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::Key;
use node_base::context::{Context, saving};
use seams::lock;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::copy;
use super::zone::{Entry, Saved, Zone};
use crate::network::changes::ServiceChanges;

/// The pause after saving the zone. A large zone waits longer, so that saving takes at most a
/// hundredth of the time.
const SAVE_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// `None` until the zone is known.
pub(super) type SharedZone = Arc<Mutex<Option<Zone>>>;

pub(super) async fn run(ctx: Context, zone: SharedZone) {
    let changes = ServiceChanges::new(&ctx);
    let saved = copy::load::<Saved>(&ctx, copy::ZONE).await;
    *lock(&zone) = saved.map(Zone::from);
    changes.synced().await;

    let entry = |key: &Key| (changes.get(key)).map(|(it, slices)| Entry::new(&it, &slices));
    let mut current = Zone::default();
    for key in changes.take() {
        current.set(&key, entry(&key));
    }
    *lock(&zone) = Some(current);

    let unsaved = Notify::new();
    let follow = async {
        loop {
            changes.changed().await;
            for key in changes.take() {
                let entry = entry(&key);
                if (lock(&zone).as_mut()).is_some_and(|zone| zone.set(&key, entry)) {
                    unsaved.notify_one();
                }
            }
        }
    };
    let save = async {
        let evidence = ctx.tasks.declare(saving(copy::ZONE));
        loop {
            let began = Instant::now();
            let snapshot = || lock(&zone).as_ref().map(Zone::snapshot);
            copy::save(&ctx, copy::ZONE, &evidence, snapshot).await;
            sleep((began.elapsed() * 100).clamp(SAVE_PAUSE.0, SAVE_PAUSE.1)).await;
            unsaved.notified().await;
        }
    };
    tokio::join!(follow, save);
}
