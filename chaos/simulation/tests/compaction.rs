//! Automatic compaction, as etcd's `--auto-compaction-mode` has it.

use std::time::Duration;

use raft_store::member::config::AutoCompaction;

use crate::bed::Bed;
use crate::wan::Wan;

/// A sole member, since idle time costs little there.
fn start(mode: AutoCompaction) -> Bed {
    let layout = Bed::builder(1, Wan::uniform(Duration::from_millis(2))).regions(&[0]);
    layout
        .configure(move |_, config| config.auto_compaction = mode)
        .start()
}

fn revision_after_writes(bed: &mut Bed) -> i64 {
    for _ in 0..10 {
        bed.write(0);
    }
    bed.member(0).mvcc().revision()
}

/// Waits for the next compaction, and returns its revision.
fn next_compaction(bed: &mut Bed, limit: Duration) -> i64 {
    let compacted = |bed: &Bed| bed.member(0).mvcc().compact_revision();
    let before = compacted(bed);
    bed.until("a compaction", limit, |bed| compacted(bed) > before);
    compacted(bed)
}

#[test]
fn simulation_periodic_compaction_keeps_the_history_of_one_period() {
    const PERIOD: Duration = Duration::from_secs(10);
    let mut bed = start(AutoCompaction::Periodic(PERIOD));
    let old = revision_after_writes(&mut bed);
    bed.idle(PERIOD / 2);
    let written_at = bed.now();
    let new = revision_after_writes(&mut bed);

    let mut compacted = 0;
    while compacted <= old {
        compacted = next_compaction(&mut bed, PERIOD * 2);
    }
    let age = bed.now() - written_at;
    assert!(compacted <= new, "{compacted}");
    assert!((PERIOD..PERIOD * 5 / 4).contains(&age), "{age:?}");
}

#[test]
fn simulation_compaction_by_revisions_keeps_that_many() {
    let mut bed = start(AutoCompaction::Revisions(3));
    let revision = revision_after_writes(&mut bed);
    let compacted = next_compaction(&mut bed, Duration::from_secs(60));
    assert_eq!(compacted, revision - 3);
}
