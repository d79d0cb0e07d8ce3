//! Deferred replays, on an informer that the test changes itself.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::time::Duration;

use futures::FutureExt;
use k8s_openapi::api::core::v1::ConfigMap;
use seams::{Rng, SeededRng, Tasks, Threads};
use serde_json::json;

use super::*;
use crate::informer::ViewType;
use crate::informer::decode::Item;
use crate::reflector::Effect;
use crate::{Informer, Queue, Subscription, SweepBudget, View, object};

const OBJECTS: u64 = 500;
const TERMINATING: u64 = 77;

fn key(id: u64) -> Key {
    Key::new(&(id % 7).to_string(), &id.to_string())
}

fn item(id: u64, version: u64) -> Item {
    let key = key(id);
    let deleted = (id == TERMINATING).then_some("2026-01-01T00:00:00Z");
    let map = json!({"metadata": {"namespace": &*key.namespace, "name": &*key.name,
        "resourceVersion": version.to_string(), "deletionTimestamp": deleted}});
    Item::Read(object::decode::<ConfigMap>(&map.to_string()).unwrap())
}

fn subscribe(informer: &Informer<ConfigMap>) -> (Queue<Key>, Subscription) {
    let queue = Queue::new("test", Arc::new(SeededRng::new(1))).with_deferred_replay();
    let subscription = informer.wake(&queue, |old, new| new.or(old).map(|one| Key::of(&**one)));
    (queue, subscription)
}

fn warm_informer() -> Informer<ConfigMap> {
    let view = ViewType {
        id: TypeId::of::<ConfigMap>(),
        name: "test",
        decode: object::decode::<ConfigMap>,
    };
    let informer = Informer {
        shared: Arc::new(Shared::new(view, Tasks::new(Threads::Simulated))),
        view: PhantomData,
    };
    let (queue, _subscription) = subscribe(&informer);
    let all = (0..OBJECTS).map(|id| (key(id), item(id, id)));
    informer.shared.apply(Effect::Replace(all.collect()));
    assert!(queue.is_empty(), "the initial list is left to the replay");
    informer
}

/// Runs a term with one worker until nothing is left to do.
async fn lead(informer: &Informer<ConfigMap>, urgent: Vec<Key>, mut sync: impl FnMut(Key)) {
    let (queue, _subscription) = subscribe(informer);
    assert!(queue.is_empty(), "subscribing replays nothing");
    let budget = SweepBudget::default();
    let mut replay = Box::pin(queue.replay(urgent, &budget).fuse());
    while !futures::future::FusedFuture::is_terminated(&replay) || !queue.is_empty() {
        tokio::select! {
            biased;
            () = &mut replay => {}
            Some(key) = queue.next() => {
                sync(key.clone());
                queue.done(&key);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_syncs_unfinished_work_first_and_every_object_once() {
    let informer = warm_informer();
    tokio::time::advance(Duration::from_secs(3600)).await;
    informer.shared.apply(Effect::Put(item(30, 1000)));
    informer.shared.apply(Effect::Remove(item(20, 1001)));
    informer.shared.knows(Some("1001"));
    let mut synced = Vec::new();
    lead(&informer, vec![key(40)], |key| synced.push(key)).await;
    assert_eq!(synced[..5], [40, 20, 30, TERMINATING, 0].map(key));
    let mut all: Vec<_> = (0..OBJECTS).map(key).collect();
    all.sort();
    synced.sort();
    assert_eq!(synced, all);
}

#[tokio::test(start_paused = true)]
async fn a_cold_start_syncs_the_newest_objects_first() {
    let mut synced = Vec::new();
    lead(&warm_informer(), Vec::new(), |key| synced.push(key)).await;
    assert_eq!(synced[..2], [OBJECTS - 1, OBJECTS - 2].map(key));
}

/// Whether a worker has seen the last state of every object, under random changes. With `loses_changes`, a planted
/// fault, only the replay wakes it.
async fn converges(seed: u64, loses_changes: bool) -> bool {
    let rng = SeededRng::new(seed);
    let informer = warm_informer();
    let mut seen = BTreeMap::new();
    let mut version = OBJECTS;
    let sync = |key: Key| {
        match informer.get(&key.namespace, &key.name) {
            Some(map) => seen.insert(key, map.version()),
            None => seen.remove(&key),
        };
        if loses_changes {
            lock(&informer.shared.subscribers).clear();
        }
        version += 1;
        let changed = item(rng.below(OBJECTS + 50), version);
        informer.shared.apply(match rng.below(4) {
            0 => Effect::Put(changed),
            1 => Effect::Remove(changed),
            _ => Effect::None,
        });
    };
    lead(&informer, Vec::new(), sync).await;
    let listed = informer.list().into_iter();
    listed.map(|map| (Key::of(&*map), map.version())).eq(seen)
}

#[tokio::test(start_paused = true)]
async fn a_replay_under_churn_agrees_with_a_list() {
    for seed in 0..10 {
        assert!(converges(seed, false).await, "seed {seed}");
    }
    assert!(!converges(0, true).await);
}

#[tokio::test]
async fn no_handler_runs_after_unsubscribing() {
    let informer = warm_informer();
    let (entered, has_entered) = std::sync::mpsc::channel();
    let own = Arc::new(std::sync::OnceLock::<Weak<Handler>>::new());
    let subscription = informer.on_later_change({
        let own = own.clone();
        move |_, _| {
            entered.send(()).unwrap();
            // Runs until the subscription is dropped.
            while own.get().unwrap().strong_count() > 1 {
                std::thread::yield_now();
            }
        }
    });
    let handler = own.get_or_init(|| Arc::downgrade(&subscription._handler));
    std::thread::scope(|scope| {
        scope.spawn(|| informer.shared.apply(Effect::Put(item(0, OBJECTS))));
        has_entered.recv().unwrap();
        informer.unsubscribe(subscription);
        assert_eq!(handler.strong_count(), 0);
    });
}
