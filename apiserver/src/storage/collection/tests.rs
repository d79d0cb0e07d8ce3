//! Snapshots, history and wake-ups of one collection.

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
    let few: Vec<_> = (0..10).map(|_| collection.bell(Interest::All)).collect();
    assert_eq!((write(1, 0), write(2, 0)), (None, None));
    let many: Vec<_> = (0..490).map(|_| collection.bell(Interest::All)).collect();
    assert_eq!(write(3, 50), None);
    let due = start + Duration::from_millis(100);
    assert_eq!(write(4, 51), Some(due));
    assert_eq!(write(5, 99), Some(due));
    assert_eq!(*few[0].borrow(), 3);
    assert_eq!(collection.ring_if_due(due), None);
    assert_eq!((*few[0].borrow(), *many[0].borrow()), (5, 5));
    assert_eq!(collection.ring_if_due(due), None);
}

#[test]
fn whoever_wants_little_is_woken_for_little() {
    let labels = api::resources::resource("", "v1", "pods").unwrap().labels;
    let collection = Collection::default();
    let pod = |revision: u64, node: &str| {
        let json = format!(r#"{{"metadata":{{"name":"a"}},"spec":{{"nodeName":"{node}"}}}}"#);
        Some(Arc::new(Object::new(revision, json)))
    };
    let mut one = collection.bell(Interest::Object("n/a".into()));
    let mut first = collection.bell(Interest::Field(labels, "first".into()));
    let mut second = collection.bell(Interest::Field(labels, "second".into()));
    let mut woken = || {
        let bells = [&mut one, &mut first, &mut second];
        bells.map(|bell| {
            let is_rung = bell.has_changed().unwrap();
            bell.mark_unchanged();
            is_rung
        })
    };
    change(&collection, 1, "n/a", pod(1, "first"));
    assert_eq!(woken(), [true, true, false]);
    change(&collection, 2, "n/b", pod(2, "second"));
    assert_eq!(woken(), [false, false, true]);
    change(&collection, 3, "n/b", pod(3, "first"));
    assert_eq!(woken(), [false, true, true]);
    change(&collection, 4, "n/b", None);
    assert_eq!(woken(), [false, true, false]);
    for revision in 5..2000 {
        change(&collection, revision, "n/c", pod(revision, "third"));
    }
    assert_eq!(woken(), [true; 3]);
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
