//! Snapshots, history and wake-ups of one collection.

use futures::FutureExt;

use super::*;

fn object(revision: u64) -> Arc<Object> {
    let json = format!(
        r#"{{"kind":"A","apiVersion":"v1","metadata":{{"resourceVersion":"{revision}","name":"a"}}}}"#
    );
    Arc::new(Object::new(revision, json))
}

fn change(collection: &Collection, revision: u64, key: &str, now: Option<Arc<Object>>) {
    collection.apply([Update { revision, key, now }]);
}

fn revisions(tree: &Tree) -> Vec<(&str, u64)> {
    let entries = tree.iter().map(|(key, object)| (&**key, object.revision));
    entries.collect()
}

fn pulled(collection: &Collection, cursor: &mut Cursor) -> Vec<u64> {
    match collection.pull(cursor, 100) {
        Pulled::Changes(changes) => changes.iter().map(|c| c.revision).collect(),
        Pulled::Behind => panic!("behind"),
    }
}

#[test]
fn the_past_is_found_as_far_as_the_ring_reaches() {
    let collection = Collection::default();
    collection.reset([("a".into(), object(3))], 5);
    change(&collection, 6, "b", Some(object(6)));
    change(&collection, 7, "a", Some(object(7)));
    change(&collection, 9, "b", None);
    assert_eq!(revisions(&collection.tree()), [("a", 7)]);
    assert_eq!(
        revisions(&collection.tree_at(7, false).unwrap()),
        [("a", 7), ("b", 6)]
    );
    assert_eq!(
        revisions(&collection.tree_at(5, false).unwrap()),
        [("a", 3)]
    );
    assert!(collection.tree_at(4, false).is_none());
    let mut cursor = collection.cursor_after(6).unwrap();
    assert_eq!(pulled(&collection, &mut cursor), [7, 9]);
    assert!(pulled(&collection, &mut cursor).is_empty());
    assert!(collection.cursor_after(4).is_none());
}

#[test]
fn many_watchers_are_woken_together() {
    let collection = Collection::default();
    let start = Instant::now();
    let write = |revision, millis| {
        let now = Some(object(revision));
        let key = "a";
        let when = start + Duration::from_millis(millis);
        collection.apply_at([Update { revision, key, now }], when)
    };
    let few: Vec<_> = (0..10).map(|_| collection.bell()).collect();
    assert_eq!((write(1, 0), write(2, 0)), (None, None));
    let many: Vec<_> = (0..490).map(|_| collection.bell()).collect();
    assert_eq!(write(3, 50), None);
    let due = start + Duration::from_millis(100);
    assert_eq!(write(4, 51), Some(due));
    assert_eq!(write(5, 99), Some(due));
    assert_eq!(*few[0].borrow(), 3);
    assert_eq!(collection.ring_if_due(due), None);
    assert_eq!((*few[0].borrow(), *many[0].borrow()), (5, 5));
    assert_eq!(collection.ring_if_due(due), None);
}

fn pods() -> Collection {
    Collection::new(api::resources::resource("", "v1", "pods").unwrap().labels)
}

fn pod(revision: u64, node: &str) -> Arc<Object> {
    let json = format!(r#"{{"metadata":{{"name":"a"}},"spec":{{"nodeName":"{node}"}}}}"#);
    Arc::new(Object::new(revision, json))
}

fn bind(collection: &Collection, revision: u64, key: &str, node: &str) {
    change(collection, revision, key, Some(pod(revision, node)));
}

fn on(node: &str) -> Interest {
    Interest::Field(node.into())
}

/// Pulls until nothing is left; `None` if the watcher is behind.
fn drained(
    collection: &Collection,
    (subscription, cursor): &mut (Subscription, Cursor),
) -> Option<Vec<u64>> {
    let mut all = Vec::new();
    loop {
        match collection.pull_for(subscription, cursor, 2) {
            Pulled::Changes(changes) if changes.is_empty() => return Some(all),
            Pulled::Changes(changes) => all.extend(changes.iter().map(|change| change.revision)),
            Pulled::Behind => return None,
        }
    }
}

#[test]
fn a_change_wakes_only_the_watchers_that_match() {
    let collection = pods();
    let mut all = [Interest::Object("n/a".into()), on("first"), on("second")]
        .map(|interest| collection.subscribe(interest));
    let mut woken = || {
        all.each_mut()
            .map(|one| one.changed().now_or_never().is_some())
    };
    bind(&collection, 1, "n/a", "first");
    assert_eq!(woken(), [true, true, false]);
    bind(&collection, 2, "n/b", "second");
    assert_eq!(woken(), [false, false, true]);
    bind(&collection, 3, "n/b", "first");
    assert_eq!(woken(), [false, true, true]);
    change(&collection, 4, "n/b", None);
    assert_eq!(woken(), [false, true, false]);
    let unreadable = Object::unreadable(5, "n/c".into(), b"", String::new());
    change(&collection, 5, "n/c", Some(Arc::new(unreadable)));
    assert_eq!(woken(), [true; 3]);
    drop(all);
    assert!(collection.read().watchers.is_empty());
}

#[test]
fn a_watcher_of_a_namespace_sleeps_through_the_changes_of_others() {
    let collection = pods();
    let start = collection.state().2;
    let [mut busy, mut idle] = ["n", "nn"].map(|name| {
        (
            collection.subscribe(Interest::Namespace(name.into())),
            start,
        )
    });
    assert_eq!(
        ["n", "m", ""].map(|name| collection.watchers(name)),
        [1, 0, 0]
    );
    bind(&collection, 1, "n/a", "first");
    assert!(busy.0.changed().now_or_never().is_some());
    assert!(idle.0.changed().now_or_never().is_none());
    collection.trim(0);
    assert!(
        collection
            .resume(&Interest::Namespace("n".into()), 0)
            .is_none()
    );
    assert!(
        collection
            .resume(&Interest::Namespace("nn".into()), 0)
            .is_some()
    );
    bind(&collection, 2, "nn/a", "first");
    assert_eq!(drained(&collection, &mut busy), None);
    assert_eq!(drained(&collection, &mut idle).unwrap(), [2]);
}

#[test]
fn a_crowded_namespace_is_woken_together_and_delays_no_other() {
    let collection = Collection::default();
    let start = Instant::now();
    let write = |revision, key| {
        let now = Some(object(revision));
        collection.apply_at([Update { revision, key, now }], start)
    };
    let subscribe = |name: &str| collection.subscribe(Interest::Namespace(name.into()));
    let woken = |all: &mut [Subscription]| {
        let woken = all
            .iter_mut()
            .filter_map(|one| one.changed().now_or_never());
        woken.count()
    };
    let mut crowd: Vec<_> = (0..500).map(|_| subscribe("crowded")).collect();
    let mut single = [subscribe("other")];
    assert_eq!((write(1, "crowded/a"), woken(&mut crowd)), (None, 500));
    let due = start + Duration::from_millis(50);
    assert_eq!((write(2, "crowded/a"), woken(&mut crowd)), (Some(due), 0));
    for revision in [3, 4] {
        assert_eq!(
            (write(revision, "other/a"), woken(&mut single)),
            (Some(due), 1)
        );
    }
    assert_eq!(
        (collection.ring_if_due(due), woken(&mut crowd)),
        (None, 500)
    );
    assert_eq!(woken(&mut single), 0);
}

#[test]
fn an_indexed_watcher_is_behind_only_if_its_own_changes_are_lost() {
    let collection = pods();
    let start = collection.state().2;
    (1..=3).for_each(|revision| bind(&collection, revision, "n/a", "first"));
    let [mut first, mut second] =
        ["first", "second"].map(|node| (collection.subscribe(on(node)), start));
    assert_eq!(drained(&collection, &mut first).unwrap(), [1, 2, 3]);
    assert!(drained(&collection, &mut second).unwrap().is_empty());
    bind(&collection, 4, "n/b", "second");
    collection.trim(0);
    bind(&collection, 5, "n/b", "second");
    bind(&collection, 6, "n/a", "first");
    bind(&collection, 7, "n/b", "second");
    assert_eq!(drained(&collection, &mut first).unwrap(), [6]);
    assert_eq!(drained(&collection, &mut second), None);
}

#[test]
fn a_resumed_watcher_reads_only_up_to_its_last_change() {
    let collection = pods();
    let start = collection.state().2;
    let resumed = |interest| drained(&collection, &mut (collection.subscribe(interest), start));
    bind(&collection, 1, "n/a", "first");
    change(&collection, 2, "n/a", None);
    bind(&collection, 3, "n/b", "second");
    assert_eq!(resumed(on("first")).unwrap(), [1, 2]);
    assert_eq!(resumed(Interest::Object("n/a".into())).unwrap(), [1, 2]);
    let unreadable = Object::unreadable(4, "n/c".into(), b"", String::new());
    change(&collection, 4, "n/c", Some(Arc::new(unreadable)));
    assert_eq!(resumed(on("third")).unwrap(), [1, 2, 3, 4]);
    let before_refill = collection.state().2;
    collection.reset([], 9);
    assert_eq!(
        drained(
            &collection,
            &mut (collection.subscribe(on("third")), before_refill)
        ),
        None
    );
}

#[test]
fn a_refill_ends_idle_indexed_watchers() {
    for refill in [Collection::forget_history, |one: &Collection| {
        one.reset([], 9)
    }] {
        let collection = pods();
        let mut watcher = (collection.subscribe(on("first")), collection.state().2);
        refill(&collection);
        assert!(watcher.0.changed().now_or_never().is_some());
        assert_eq!(drained(&collection, &mut watcher), None);
    }
}

#[test]
fn the_field_index_narrows_present_and_past_states() {
    let collection = pods();
    collection.reset(
        [
            ("n/a".into(), pod(1, "first")),
            ("n/z".into(), pod(2, "second")),
        ],
        2,
    );
    let narrowed = |tree: &Tree, revision| collection.narrow(tree, revision, &on("first"));
    assert_eq!(revisions(&narrowed(&collection.tree(), 2)), [("n/a", 1)]);
    bind(&collection, 3, "n/b", "first");
    let past = collection.tree();
    change(&collection, 4, "n/a", None);
    bind(&collection, 5, "n/b", "second");
    bind(&collection, 6, "m/c", "first");
    let unreadable = Object::unreadable(7, "n/d".into(), b"", String::new());
    change(&collection, 7, "n/d", Some(Arc::new(unreadable)));
    assert_eq!(revisions(&narrowed(&past, 3)), [("n/a", 1), ("n/b", 3)]);
    assert_eq!(
        revisions(&narrowed(&collection.tree(), 7)),
        [("m/c", 6), ("n/d", 7)]
    );
    assert_eq!(
        ["m", "n", ""].map(|namespace| collection.indexed("first", namespace).len()),
        [1, 0, 0]
    );
    collection.trim(0);
    assert_eq!(revisions(&narrowed(&past, 3)), revisions(&past));
}

#[test]
fn a_ring_forgets_its_oldest_changes_for_others() {
    let collection = Collection::default();
    for revision in 1..=100 {
        change(&collection, revision, "a", Some(object(revision)));
    }
    let bytes = collection.ring_bytes();
    collection.trim(bytes / 2);
    assert!(collection.ring_bytes() <= bytes / 2);
    assert!(collection.cursor_after(40).is_none());
    assert!(collection.cursor_after(60).is_some());
}

#[test]
fn whoever_falls_behind_is_told() {
    let collection = Collection::default();
    let (_, _, mut cursor) = collection.state();
    for revision in 1..=(RING_EVENTS_MAX as u64 + 5) {
        change(&collection, revision, "a", Some(object(revision)));
    }
    assert!(matches!(collection.pull(&mut cursor, 1), Pulled::Behind));
    assert!(collection.tree_at(3, false).is_none());
    let mut cursor = collection.cursor_after(RING_EVENTS_MAX as u64).unwrap();
    assert_eq!(pulled(&collection, &mut cursor).len(), 5);
    collection.reset([], RING_EVENTS_MAX as u64 + 9);
    assert!(matches!(collection.pull(&mut cursor, 1), Pulled::Behind));
}

#[test]
fn a_pinned_state_outlives_the_ring() {
    let collection = Collection::default();
    change(&collection, 1, "a", Some(object(1)));
    collection.tree_at(1, true).unwrap();
    collection.reset([], 50);
    assert_eq!(
        revisions(&collection.tree_at(1, false).unwrap()),
        [("a", 1)]
    );
}

#[test]
fn a_deletion_reports_the_last_state_at_its_own_revision() {
    let collection = Collection::default();
    let (_, _, mut cursor) = collection.state();
    change(&collection, 1, "a", Some(object(1)));
    change(&collection, 2, "a", None);
    let Pulled::Changes(changes) = collection.pull(&mut cursor, 9) else {
        panic!("behind");
    };
    assert_eq!(changes[1].last.as_ref().unwrap().revision, 2);
}

/// Compares `resume` without a ring with the full history. With `loses_deletions`, the collection is not told of them.
fn resumes_exactly_the_unchanged(seed: u64, loses_deletions: bool) -> bool {
    use seams::{Rng, SeededRng};
    let rng = SeededRng::new(seed);
    let collection = pods();
    collection.reset([], 5);
    let mut nodes = std::collections::BTreeMap::new();
    let mut history = vec![(5, Interest::All)];
    (6..400).all(|revision| {
        let key = format!("n/{}", rng.below(12));
        let node = rng.below(8).to_string();
        let interests = [Interest::Object(key.as_str().into()), on(&node)];
        let since = revision - rng.below(revision.min(20));
        collection.trim(0);
        let is_exact = interests.iter().all(|interest| {
            let mut later = history.iter().filter(|(at, _)| *at > since);
            let has_missed = later.any(|(_, of)| of == interest || *of == Interest::All);
            collection.resume(interest, since).is_none() == has_missed
        });
        let before = nodes.remove(&key);
        if before.is_none() || rng.below(2) == 0 {
            bind(&collection, revision, &key, &node);
            history.push((revision, on(&node)));
            nodes.insert(key.clone(), on(&node));
        } else if !loses_deletions {
            change(&collection, revision, &key, None);
        }
        history.push((revision, Interest::Object(key.into())));
        history.extend(before.map(|node| (revision, node)));
        is_exact
    })
}

#[test]
fn a_watch_resumes_beyond_the_ring_if_it_missed_nothing() {
    for seed in 0..10 {
        assert!(resumes_exactly_the_unchanged(seed, false), "seed {seed}");
        assert!(!resumes_exactly_the_unchanged(seed, true), "seed {seed}");
    }
}

#[test]
fn a_watch_does_not_resume_across_unknown_changes() {
    let collection = pods();
    let resumes = |interest, since| {
        collection.trim(0);
        collection.resume(&interest, since).is_some()
    };
    let last = last_changes::ENTRIES_MAX as u64;
    (1..=last).for_each(|at| bind(&collection, at, &format!("n/{at}"), "busy"));
    assert!(!resumes(Interest::Object("n/2".into()), 1));
    assert!(resumes(Interest::Object("n/2".into()), last - 100));
    assert!(resumes(on("idle"), 1));
    collection.forget_history();
    assert!(!resumes(on("idle"), 1));
    let unreadable = Object::unreadable(last + 1, "n/c".into(), b"", String::new());
    change(&collection, last + 1, "n/c", Some(Arc::new(unreadable)));
    assert!(!resumes(on("idle"), last));
}
