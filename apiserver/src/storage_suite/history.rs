//! Servers and members of the store fail one after the other while clients are at work. What these were told is
//! held against what the store says happened.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use api::codec::json;
use futures::future::join_all;
use raft_store::pb::etcdserverpb::WatchCreateRequest;
use raft_store::pb::mvccpb::event::EventType;
use raft_store::{Store, WatchItem};
use seams::Seams;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::count;
use super::judge::{self, Event};
use super::load::Load;
use super::stores::{SIZE, Stores};
use crate::testing::{PATIENCE, eventually};

const KEYS: &str = "/registry/configmaps/default/";
const WRITERS: usize = 3;
const READERS: usize = 2;
const WATCHERS: usize = 3;

/// Lets parts of the cluster fail, and judges what clients were told meanwhile; yields what was wrong with it.
pub(super) async fn complaints(mut stores: Stores) -> Vec<String> {
    // A failure shows what they said meanwhile.
    let log = tracing_subscriber::fmt().with_env_filter("info,openraft=off");
    let _ = log.with_test_writer().try_init();
    // Over gRPC the members of the store fail, else API servers do, with the member in their process.
    let servers_stay = matches!(stores, Stores::Remote(_));
    let load = Load::start(&stores, servers_stay).await;
    let tasks = Seams::real().tasks();
    let writers = (0..WRITERS).map(|writer| tasks.spawn("writer", load.clone().write(writer)));
    let writers: Vec<_> = writers.collect();
    let readers = (0..READERS).map(|_| tasks.spawn("reader", load.clone().read()));
    let readers: Vec<_> = readers.collect();
    let watchers = (0..WATCHERS).map(|_| tasks.spawn("watcher", load.clone().watch()));
    let watchers: Vec<_> = watchers.collect();
    for at in 0..SIZE {
        // The first one ends in good order, the others without a word.
        if at > 0
            && let Some(members) = stores.members()
        {
            members.cut(at);
        }
        load.goes_on().await;
        if !servers_stay {
            load.end(at);
        }
        if let Some(members) = stores.members() {
            members.restart(at).await;
        }
        if !servers_stay {
            load.serve(at, &stores).await;
        }
        load.goes_on().await;
    }
    if let Some(members) = stores.members() {
        members.move_leader().await;
        load.goes_on().await;
    }
    load.is_over.store(true, Ordering::Relaxed);
    let writes = ended(writers).await.concat();
    let reads = ended(readers).await.concat();
    let last = eventually("a last list", || load.list(true)).await.revision;
    load.last.store(last, Ordering::Relaxed);
    let store = stores.at(0);
    let truth = timeout(PATIENCE, truth(&*store, load.first, last)).await;
    let truth = truth.unwrap();
    let mut complaints = judge::counts(&truth);
    complaints.extend(judge::writes(&truth, &writes));
    complaints.extend(judge::reads(&truth, &reads));
    for told in ended(watchers).await {
        complaints.extend(judge::watch(&truth, &told));
    }
    println!("{} changes, {} lists", truth.len(), reads.len());
    // Whoever asks an API server does not notice what happens to the members of its store.
    let failures = load.failures.load(Ordering::Relaxed);
    if servers_stay && failures > 0 {
        complaints.push(format!("{failures} requests failed"));
    }
    complaints
}

async fn ended<T>(clients: Vec<JoinHandle<T>>) -> Vec<T> {
    let ended = join_all(clients).await.into_iter();
    ended.map(Result::unwrap).collect()
}

/// What happened after one revision up to another, by the store itself.
async fn truth(store: &dyn Store, first: u64, last: u64) -> Vec<Event> {
    let everything = WatchCreateRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        start_revision: i64::try_from(first).unwrap() + 1,
        ..WatchCreateRequest::default()
    };
    let mut watch = store.watch(everything).await.unwrap();
    let mut counts = BTreeMap::new();
    let mut truth = Vec::new();
    let mut reached = first;
    while reached < last {
        let WatchItem::Events { revision, events } = watch.next().await.unwrap() else {
            continue;
        };
        reached = revision.unsigned_abs();
        for event in events {
            let deletes = event.r#type() == EventType::Delete;
            let pair = event.kv.unwrap();
            let key = String::from_utf8(pair.key.to_vec()).unwrap();
            let Some(name) = key.strip_prefix(KEYS) else {
                continue;
            };
            if !deletes {
                let stored = json::parse(pair.value.to_vec()).unwrap();
                counts.insert(name.to_string(), count(stored.root()));
            }
            let kind = match deletes {
                true => "DELETED",
                false if pair.create_revision == pair.mod_revision => "ADDED",
                false => "MODIFIED",
            };
            truth.push(Event {
                revision: pair.mod_revision.unsigned_abs(),
                kind: kind.to_string(),
                name: name.to_string(),
                count: counts[name],
            });
        }
    }
    truth
}
