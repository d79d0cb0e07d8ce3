//! The archive never joins two histories.

use std::path::Path;

use seams::{Rng, SeededRng};

use super::node::{Node, directory, files, strip_tag};
use super::*;

#[tokio::test]
async fn a_rolled_back_master_begins_one_archive_and_its_peers_follow() {
    // The archive is ahead of the member, their hashes differ, or the member's is compacted.
    for (writes, compacts) in [(1, false), (4, false), (4, true)] {
        let (_dir, target) = directory();
        let mut before = Node::found(&target).await;
        before.put("/undone/1").await;
        let undone = before.put_segment("/undone/2").await;
        let mut after = before.fork(1).await;
        for number in 0..writes {
            after.put(&format!("/kept/{number}")).await;
        }
        if compacts {
            after.compact().await;
        }
        let mut peer = after.fork(after.writes.len()).await;
        after.archive().await;
        peer.put_segment("/last").await;
        assert_eq!((after.began.len(), peer.began.len()), (1, 0));
        assert_eq!(peer.context.generation, 1);
        peer.assert_is_latest().await;
        let earlier = restore(
            &before.context.timeline.root,
            Point::Revision(undone),
            &secret("1"),
        )
        .await;
        assert_eq!(earlier.unwrap().keys, before.keys());
    }
}

#[tokio::test]
async fn a_backup_of_an_undone_history_is_not_continued() {
    let (_dir, target) = directory();
    let mut before = Node::found(&target).await;
    before.put("/undone").await;
    before.back_up().await;
    let mut after = before.fork(1).await;
    after.put("/kept/1").await;
    after.put_segment("/kept/2").await;
    assert_has(&after.began[0], ".json holds another history");
    after.assert_is_latest().await;
}

#[tokio::test]
async fn a_replay_checks_the_link_from_the_backup_and_between_segments() {
    for backs_up in [true, false] {
        let (_dir, target) = directory();
        let mut one = Node::found(&target).await;
        let mut other = one.fork(1).await;
        let segment = one.context.timeline.segments.path(&segment_name(1));
        // The target withholds what one side wrote until the other has written too.
        one.put("/one").await;
        let withheld = if backs_up {
            let record = one.back_up().await;
            one.record(&record)
        } else {
            one.archive().await;
            segment.into()
        };
        let bytes = fs::read(&withheld).unwrap();
        fs::remove_file(&withheld).unwrap();
        other.put("/other/1").await;
        if !backs_up {
            other.archive().await;
        }
        other.put_segment("/other/2").await;
        fs::write(&withheld, bytes).unwrap();
        assert_has(&other.latest_error().await, "continues another history");
    }
}

#[tokio::test]
async fn a_replay_fails_at_a_hash_that_was_compacted() {
    let (_dir, target) = directory();
    let mut one = Node::found(&target).await;
    let mut other = one.fork(1).await;
    one.put("/one").await;
    one.back_up().await;
    for key in ["/other/1", "/other/2", "/other/3"] {
        other.put(key).await;
    }
    other.compact().await;
    other.archive().await;
    assert_has(&other.latest_error().await, "may continue another history");
    other.back_up().await;
    other.assert_is_latest().await;
}

#[tokio::test]
async fn a_master_that_lagged_or_has_compacted_continues() {
    let (_dir, target) = directory();
    let mut writer = Node::found(&target).await;
    let mut lagging = writer.fork(1).await;
    lagging.archive().await;
    for key in ["/a", "/b", "/c"] {
        writer.put_segment(key).await;
        lagging.put(key).await;
    }
    lagging.compact().await;
    lagging.put_segment("/d").await;
    // Up to a revision that is not archived yet.
    for key in ["/e", "/f"] {
        lagging.put(key).await;
    }
    lagging.mark();
    lagging.compact().await;
    lagging.archive().await;
    assert_eq!((lagging.began.len(), lagging.context.generation), (0, 0));
    lagging.assert_is_latest().await;
}

#[tokio::test]
async fn a_gap_begins_a_new_archive_and_earlier_points_stay() {
    let (_dir, target) = directory();
    let mut node = Node::found(&target).await;
    let (before, keys) = (node.put_segment("/a").await, node.keys());
    let lost = node.put("/b").await;
    let revision = node.put("/c").await;
    node.mark();
    node.compact().await;
    node.setup.member.mvcc().ring().reset(revision);
    node.archive().await;
    let after = node.put_segment("/d").await;
    assert_has(&node.began[0], "has compacted");
    node.assert_is_latest().await;
    let at = async |revision| restore(&target, Point::Revision(revision), &secret("1")).await;
    assert_eq!(at(before).await.unwrap().keys, keys);
    assert_has(&at(lost).await.unwrap_err().to_string(), "no cluster in");
    let windows = list(&target)
        .await
        .unwrap()
        .into_iter()
        .flat_map(|one| one.windows);
    let windows = windows.map(|one| (one.from.revision, one.to.revision));
    assert_eq!(
        Vec::from_iter(windows),
        [(before - 1, before), (revision, after)]
    );
}

#[tokio::test]
async fn the_changes_of_both_histories_are_visited_and_called_incomplete() {
    let (_dir, target) = directory();
    let mut before = Node::found(&target).await;
    before.put("/undone").await;
    before.put_segment("/undone").await;
    let mut after = before.fork(1).await;
    after.archive().await;
    after.put_segment("/kept").await;
    let mut seen = Vec::new();
    let visit = async |change: Change| seen.push(change.entry.key);
    let is_complete = history(&target, &secret("1"), 2, |_| true, visit).await;
    assert!(!is_complete.unwrap());
    assert_eq!(seen, ["/undone", "/undone", "/kept"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_master_reports_its_new_archive_and_a_running_peer_follows() {
    let (_dir, target) = directory();
    let mut first = Node::found(&target).await;
    first.put_segment("/a").await;
    let second = first.fork(2).await;
    let running = first.run();
    first.wait_for(|report| report.revision == Some(2)).await;
    // The idle peer has read the last segment before this.
    fs::write(
        first.context.timeline.segments.path(&segment_name(1)),
        "damaged",
    )
    .unwrap();
    let beginning = second.run();
    for node in [&second, &first] {
        node.wait_for(|report| report.revision == Some(3)).await;
    }
    assert_has(
        &second.setup.status.report().warnings.concat(),
        "began a new archive",
    );
    assert_eq!(first.setup.status.report().warnings, [""; 0]);
    assert_eq!(list(&target).await.unwrap().len(), 2);
    running.shutdown().await;
    beginning.shutdown().await;
}

/// Two masters that write, roll back, split and compact, and a target that is tampered with.
struct World {
    rng: SeededRng,
    nodes: Vec<Node>,
    /// Every state that a member has had.
    existed: Vec<Vec<KeyValue>>,
    /// Objects that were taken from the target, and may return.
    withheld: Vec<(PathBuf, Vec<u8>)>,
}

impl World {
    fn pick(&self, count: usize) -> usize {
        self.rng.below(count as u64) as usize
    }

    async fn write(&mut self, node: usize, count: usize) {
        for _ in 0..count {
            let key = format!("/{}", self.existed.len());
            self.nodes[node].put(&key).await;
            self.existed.push(self.nodes[node].keys());
        }
    }

    async fn step(&mut self, dir: &Path) {
        let node = self.pick(2);
        match self.pick(12) {
            0..4 => {
                self.write(node, 1 + self.pick(3)).await;
                self.nodes[node].archive().await;
            }
            4 => {
                self.write(node, 1).await;
                self.nodes[node].back_up().await;
            }
            5..8 => {
                let origin = &self.nodes[self.pick(2)];
                let count = origin.writes.len().saturating_sub(self.pick(4)).max(1);
                self.nodes[node] = origin.fork(count).await;
                self.write(node, self.pick(6)).await;
                if self.pick(2) == 0 {
                    self.nodes[node].compact().await;
                }
                self.nodes[node].choose().await;
                self.nodes[node].archive().await;
            }
            8 => {
                self.write(node, 2).await;
                self.nodes[node].compact().await;
                let mvcc = self.nodes[node].setup.member.mvcc();
                mvcc.ring().reset(mvcc.revision());
            }
            _ => self.tamper(dir, node),
        }
    }

    fn tamper(&mut self, dir: &Path, node: usize) {
        let all = files(dir);
        let own = dir.join(&self.nodes[node].context.name);
        let last = all.iter().rfind(|path| path.starts_with(&own));
        let any = &all[self.pick(all.len())];
        match (self.pick(5), last) {
            (0, _) if any.extension().is_some_and(|kind| kind == "json") => strip_tag(any),
            (0 | 1, _) => {
                let mut bytes = fs::read(any).unwrap();
                let at = self.pick(bytes.len());
                bytes[at] ^= 1;
                fs::write(any, bytes).unwrap();
            }
            (2 | 3, Some(last)) => {
                self.withheld.push((last.clone(), fs::read(last).unwrap()));
                fs::remove_file(last).unwrap();
            }
            _ => {
                for (path, bytes) in self.withheld.drain(..) {
                    fs::write(path, bytes).unwrap();
                }
            }
        }
    }
}

async fn run_seed(seed: u64) {
    let (dir, target) = directory();
    let first = Node::found(&target).await;
    let mut world = World {
        rng: SeededRng::new(seed),
        existed: vec![first.keys()],
        nodes: vec![first.fork(1).await, first],
        withheld: Vec::new(),
    };
    let mut restored = 0;
    for step in 0..25 {
        world.step(dir.path()).await;
        let revision = 2 + world.pick(world.nodes[0].writes.len()) as i64;
        let mut requests = vec![
            (target.clone(), Point::Latest),
            (target.clone(), Point::Revision(revision)),
        ];
        requests.extend(
            world
                .nodes
                .iter()
                .map(|node| (node.context.timeline.root.clone(), Point::Latest)),
        );
        for (source, point) in requests {
            if let Ok(state) = restore(&source, point, &secret("1")).await {
                let keys = Vec::from_iter(state.keys.iter().map(|kv| &kv.key));
                assert!(
                    world.existed.contains(&state.keys),
                    "seed {seed}, step {step}, {point:?} of {source}: {keys:?}"
                );
                restored += 1;
            }
        }
    }
    assert!(restored > 10, "seed {seed} restored {restored} states");
    // Once one master is left, its next backup makes its state the latest.
    let survivor = &mut world.nodes[0];
    survivor.put_segment("/last").await;
    survivor.back_up().await;
    assert_eq!(
        survivor.latest().await.map_err(|error| error.to_string()),
        Ok(survivor.keys()),
        "seed {seed}"
    );
}

#[tokio::test]
async fn every_restore_yields_a_state_that_existed() {
    for seed in 0..2 {
        run_seed(seed).await;
    }
}

#[tokio::test]
#[ignore = "minutes: make soak"]
async fn soak_every_restore_yields_a_state_that_existed() {
    for seed in 2..32 {
        run_seed(seed).await;
    }
}
