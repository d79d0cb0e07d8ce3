//! K1: each connection of an informer carries exactly the logged changes that its selector covers, in order, and
//! no bookmark passes an event. Connections resume where the last one ended, so the same holds for the whole stream.

use serde::Deserialize as _;
use serde_json::Value;

use super::versions::{Versions, difference, object};
use crate::checkers::Report;
use crate::history::{Process, Record};
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::log::{Change, ChangeKind};
use crate::kubernetes::resource::CONFIG_MAPS;
use crate::kubernetes::workloads::config_maps::{Selector, value};
use crate::kubernetes::workloads::informer::{
    CONNECTION, Connection, FINAL_CACHE, FinalCache, Frame,
};
use crate::kubernetes::workloads::watches::NAME;

/// Checks the informers of the workload `watches`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K1 watches");
    evidence.require(&[CONFIG_MAPS], &mut report);
    check_informers(evidence, NAME, &mut report);
    if report.counts["events"] == 0 {
        report.unknown("no informer received an event");
    }
    if evidence.servers > 1 && report.counts["moves"] == 0 {
        report.unknown("no informer resumed on another server");
    }
    report
}

/// Checks the connections and the final caches of a workload's informers.
pub(super) fn check_informers(evidence: &Evidence, workload: &str, report: &mut Report) {
    let versions = Versions::of(evidence, workload);
    let is_own =
        |record: &&Record| matches!(&record.process, Process::Named(name) if name == workload);
    for name in ["events", "moves", "expired", "caches"] {
        report.count(name, 0);
    }
    for record in evidence.notes(CONNECTION).filter(is_own) {
        let Ok(connection) = Connection::deserialize(&record.value) else {
            report.unknown(format!("record {} is malformed", record.index));
            continue;
        };
        report.count("expired", connection.is_expired.into());
        // A stream across a restore belongs to neither log; K3 checks those.
        if connection.epoch == evidence.epoch_at(record.index) {
            check_connection(
                &connection,
                &versions[connection.epoch],
                record.index,
                report,
            );
        }
    }
    for record in evidence.notes(FINAL_CACHE).filter(is_own) {
        let Ok(FinalCache { cache, listed }) = FinalCache::deserialize(&record.value) else {
            report.unknown(format!("record {} is malformed", record.index));
            continue;
        };
        report.count("caches", 1);
        if let Some(difference) = difference(&cache, &listed) {
            report.invalid(
                "diverged-cache",
                &[record.index],
                format!("in an informer's cache at the end, {difference}"),
            );
        }
    }
    if report.counts["caches"] == 0 {
        report.unknown("no informer's cache was compared with a final list");
    }
}

fn check_connection(
    connection: &Connection,
    versions: &Versions<'_>,
    record: u64,
    report: &mut Report,
) {
    let Connection {
        selector,
        server,
        from,
        ..
    } = connection;
    let watch = format!("the watch on server {server} from revision {from}");
    if let Some(initial) = connection
        .initial
        .as_ref()
        .filter(|_| versions.covers(*from, *from))
        && let Some(difference) = difference(initial, &versions.state(*from, selector))
    {
        report.invalid(
            "wrong-initial-state",
            &[record],
            format!("at the start of {watch}, {difference}"),
        );
    }
    let (mut to, mut bookmark) = (*from, None);
    for frame in &connection.frames {
        let (kind, message) = match *frame {
            Frame::Event(_, _, revision, _) if revision > to => {
                (to, bookmark) = (revision, None);
                continue;
            }
            Frame::Bookmark(revision) if revision >= to => {
                (to, bookmark) = (revision, (revision > to).then_some(revision).or(bookmark));
                continue;
            }
            Frame::Event(_, _, revision, _) if bookmark.is_some() => (
                "bookmark-ahead",
                format!("{watch} sent a bookmark of revision {to} before the event at {revision}"),
            ),
            Frame::Event(_, _, revision, _) | Frame::Bookmark(revision) => (
                "revision-went-back",
                format!("{watch} sent revision {revision} after {to}"),
            ),
        };
        return report.invalid(kind, &[record], message);
    }
    if !versions.covers(*from, to) {
        return;
    }
    let mut sent = connection
        .frames
        .iter()
        .filter(|frame| matches!(frame, Frame::Event(..)));
    let mut expected = versions
        .between(*from, to)
        .iter()
        .filter_map(|(change, before)| event(selector, change, *before));
    report.count("moves", connection.has_moved.into());
    loop {
        let (kind, message) = match (sent.next(), expected.next()) {
            (None, None) => return,
            (Some(sent), Some(expected)) if *sent == expected => {
                report.count("events", 1);
                continue;
            }
            (sent, Some(expected))
                if sent.is_none_or(|sent| revision(sent) > revision(&expected)) =>
            {
                (
                    "missed-event",
                    format!("{watch} reached revision {to} without sending {expected:?}"),
                )
            }
            (sent, expected) => (
                "wrong-event",
                format!("{watch} sent {sent:?} where the log has {expected:?}"),
            ),
        };
        return report.invalid(kind, &[record], message);
    }
}

fn revision(frame: &Frame) -> i64 {
    let (Frame::Event(_, _, revision, _) | Frame::Bookmark(revision)) = frame;
    *revision
}

/// The event that a change is to a selector. An object that leaves the selection is deleted, in its last state.
fn event(selector: &Selector, change: &Change, before: Option<&Value>) -> Option<Frame> {
    let is_selected = |object: &&Value| selector.matches(object);
    let (kind, object) = match (
        before.filter(is_selected),
        object(change).filter(is_selected),
    ) {
        (None, None) => return None,
        (None, Some(now)) => (ChangeKind::Added, now),
        (Some(_), Some(now)) => (ChangeKind::Modified, now),
        (Some(before), None) => (ChangeKind::Deleted, before),
    };
    Some(Frame::Event(
        kind,
        change.name.clone(),
        change.revision,
        value(object).to_owned(),
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::Canned;
    use crate::kubernetes::workloads::config_maps::{Contents, config_map};

    /// A red object is created, changed and turned blue; `edit` changes what an informer of red objects saw.
    fn judge(edit: impl FnOnce(&mut Canned, &mut Connection, &mut FinalCache)) -> Report {
        let mut canned = Canned::new();
        let from = canned.revision;
        let mut put = |value: &str, color: &str| {
            let mut object = config_map(NAME, "a", value);
            object["metadata"]["labels"]["color"] = color.into();
            canned.put(CONFIG_MAPS, object)
        };
        let frame =
            |kind, revision, value: &str| Frame::Event(kind, "a".into(), revision, value.into());
        let frames = vec![
            frame(ChangeKind::Added, put("1", "red"), "1"),
            frame(ChangeKind::Modified, put("2", "red"), "2"),
            frame(ChangeKind::Deleted, put("3", "blue"), "2"),
            Frame::Bookmark(put("4", "blue")),
        ];
        let initial = Some(Contents::new());
        let mut connection = Connection {
            selector: Selector::Red,
            has_moved: true,
            from,
            initial,
            frames,
            ..Connection::default()
        };
        let mut last = FinalCache::default();
        edit(&mut canned, &mut connection, &mut last);
        canned.note_of(NAME, CONNECTION, json!(connection));
        canned.note_of(NAME, FINAL_CACHE, json!(last));
        check(&canned.evidence())
    }

    #[test]
    fn a_faithful_stream_is_valid() {
        let report = judge(|_, _, _| {});
        assert_eq!(
            (report.verdict, report.counts["events"]),
            (Verdict::Valid, 3)
        );
    }

    #[test]
    fn every_dropped_or_repeated_event_is_found() {
        for at in 0..3 {
            assert!(judge(|_, watch, _| _ = watch.frames.remove(at)).has("missed-event"));
            let repeat = |_: &mut Canned, watch: &mut Connection, _: &mut FinalCache| {
                watch.frames.insert(at, watch.frames[at].clone())
            };
            assert!(judge(repeat).has("revision-went-back"));
        }
    }

    #[test]
    fn wrong_frames_and_states_are_found() {
        assert!(judge(|_, watch, _| watch.frames.swap(2, 3)).has("bookmark-ahead"));
        assert!(judge(|_, watch, _| watch.selector = Selector::All).has("wrong-event"));
        let stale = || Contents::from([("a".to_owned(), (1, "1".to_owned()))]);
        assert!(judge(|_, watch, _| watch.initial = Some(stale())).has("wrong-initial-state"));
        assert!(judge(|_, _, last| last.cache = stale()).has("diverged-cache"));
    }

    #[test]
    fn a_gap_or_a_run_without_a_move_is_unknown() {
        assert_eq!(
            judge(|canned, _, _| _ = canned.gap(CONFIG_MAPS)).verdict,
            Verdict::Unknown
        );
        assert_eq!(
            judge(|_, watch, _| watch.has_moved = false).verdict,
            Verdict::Unknown
        );
    }
}
