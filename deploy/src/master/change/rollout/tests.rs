//! The rollout on a model of masters that act in random order.

use super::*;

const CHANGE: Version = 7;

#[derive(Default, Clone)]
struct Master {
    process: u64,
    applied: Version,
    candidate: Option<Version>,
    is_off: bool,
    /// The steps until it is ready.
    starting: u8,
    rejects: bool,
    cannot_start: bool,
}

struct Model {
    record: Record,
    masters: Vec<Master>,
    random: u64,
}

impl Model {
    fn new(masters: usize, seed: u64) -> Model {
        let change = Some(Change {
            version: CHANGE,
            keys: ["a".to_string()].into(),
            ..Change::default()
        });
        Model {
            record: Record {
                change,
                ..Record::default()
            },
            masters: vec![Master::default(); masters],
            random: seed,
        }
    }

    fn peers(&self) -> Vec<Peer> {
        let peer = |(id, master): (u64, &Master)| Peer {
            id,
            name: format!("m{id}"),
            is_master: true,
            is_voter: true,
            is_up: !master.is_off,
            is_acknowledging: !master.is_off,
        };
        (0..).zip(&self.masters).map(peer).collect()
    }

    fn run(&mut self, steps: u64) {
        let mut unchanged = Duration::ZERO;
        for _ in 0..steps {
            self.random = self
                .random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let (at, before) = (
                (self.random >> 33) as usize % self.masters.len(),
                self.record.clone(),
            );
            if !self.masters[at].is_off {
                self.step(at, unchanged);
            }
            unchanged = (unchanged + Duration::from_millis(200)) * u32::from(before == self.record);
            let starting = self.masters.iter().filter(|one| one.starting > 0);
            assert!(starting.count() <= 1, "two masters restart at once");
            assert!(
                self.masters
                    .iter()
                    .all(|one| one.applied <= self.record.version())
            );
        }
    }

    fn step(&mut self, at: usize, unchanged: Duration) {
        let (peers, target) = (self.peers(), self.record.target());
        let master = &mut self.masters[at];
        master.starting = master.starting.saturating_sub(1);
        let position = match master.applied == target || master.candidate == Some(target) {
            true => Position::Running,
            false if master.rejects => Position::Failed("no".into()),
            false => Position::NeedsRestart,
        };
        let view = View {
            id: at as u64,
            process: master.process,
            applied: master.applied,
            candidate: master.candidate,
            is_ready: master.starting == 0,
            position,
            peers,
            unchanged,
        };
        let step = plan(&self.record, &view);
        let mut presumed = view;
        for peer in &mut presumed.peers {
            peer.is_acknowledging = true;
        }
        let unchecked = plan(&self.record, &presumed);
        assert!(unchecked == step || unchecked.depends_on_quorum(&self.record));
        match step {
            Step::Wait => {}
            Step::Store(record) => self.record = record,
            Step::Commit => (master.applied, master.candidate) = (self.record.version(), None),
            Step::Restart(candidate) => {
                (master.process, master.starting) = (master.process + 1, 3);
                master.rejects = master.cannot_start;
                master.candidate = candidate.filter(|_| !master.cannot_start);
            }
        }
    }

    /// Runs to the end, and returns the version that all running masters have then.
    fn settle(&mut self) -> Version {
        self.run(1000);
        assert_eq!((&self.record.change, self.record.turn), (&None, None));
        for master in self.masters.iter().filter(|one| !one.is_off) {
            assert_eq!(
                (master.applied, master.candidate),
                (self.record.version(), None)
            );
        }
        self.record.version()
    }

    fn restarts(&self) -> u64 {
        self.masters.iter().map(|one| one.process).sum()
    }
}

#[test]
fn each_master_restarts_once() {
    for seed in 0..20 {
        let mut model = Model::new(1 + seed as usize % 5, seed);
        assert_eq!(model.settle(), CHANGE);
        assert_eq!(model.restarts(), model.masters.len() as u64);
    }
}

#[test]
fn a_rejection_restarts_nobody_and_a_failed_start_rolls_all_back() {
    for seed in 0..20 {
        let mut model = Model::new(3, seed);
        model.masters[2].rejects = true;
        assert_eq!((model.settle(), model.restarts()), (0, 0));
        let mut model = Model::new(3, seed);
        model.masters[2].cannot_start = true;
        assert_eq!(model.settle(), 0);
        assert_eq!(model.record.failed, Some((CHANGE, "m2: no".into())));
    }
}

#[test]
fn masters_agree_after_a_power_cut_at_any_point() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..200 {
        let mut model = Model::new(3 + seed as usize % 3, seed);
        model.run(seed);
        let applied = model.masters[0].applied;
        model.masters[0] = Master {
            process: 100,
            applied,
            is_off: true,
            ..Master::default()
        };
        model.run(seed % 2 * 500);
        model.masters[0].is_off = false;
        outcomes.insert(model.settle());
    }
    assert_eq!(outcomes, [0, CHANGE].into());
}

#[test]
fn no_restart_loses_a_quorum_that_could_be_kept() {
    let mut model = Model::new(3, 0);
    model.masters[0].is_off = true;
    assert_eq!((model.settle(), model.restarts()), (0, 0));
    assert!(
        model
            .record
            .failed
            .unwrap()
            .1
            .contains("quorum (unavailable: m0)")
    );

    let mut peers = Model::new(3, 0).peers();
    peers[0].is_master = false;
    peers[0].is_acknowledging = false;
    assert!(
        restart_blocker(&peers, 1, &BTreeSet::new()).is_some(),
        "a witness votes"
    );
    peers[1].is_voter = false;
    assert_eq!(restart_blocker(&peers, 1, &BTreeSet::new()), None);
}

#[test]
fn allowed_downtime_covers_the_change_and_its_rollback_but_no_other_outage() {
    for seed in 0..20 {
        for (off, cannot_start, version) in [(0, false, CHANGE), (0, true, 0), (1, false, 0)] {
            let mut model = Model::new(3, seed);
            model.record.known_down = [0].into();
            model.masters[off].is_off = true;
            model.masters[2].cannot_start = cannot_start;
            assert_eq!(model.settle(), version);
            model.masters[off].is_off = false;
            assert_eq!(model.settle(), version);
        }
    }
}

#[test]
fn format_1_is_read() {
    let stored = r#"{"committed":{"a":3,"b":5},"change":{"version":9,"keys":["a"],"validated":[1],"ready":[]},
        "turn":{"member":1,"process":2,"candidate":9},"failed":[7,"why"],"readyTimeoutSeconds":120}"#;
    let record: Record = serde_json::from_str(stored).unwrap();
    assert!(record.between(0, 5).into_values().eq([3, 5]));
    assert!(record.between(0, record.target()).into_values().eq([9, 5]));
}

#[test]
fn only_a_new_unforced_change_is_probed() {
    let mut record = Record::default();
    record.committed.insert("backup-target".into(), 1);
    assert_eq!(record.settings_to_probe(1), [""; 0]);
    let keys = ["audit-log-path", "backup-s3-proxy"];
    let change = Change {
        version: 2,
        keys: keys.map(String::from).into(),
        validated: [2].into(),
        ..Change::default()
    };
    record.change = Some(change.clone());
    assert_eq!(record.settings_to_probe(1), keys);
    assert_eq!(record.settings_to_probe(2), [""; 0]);
    record.change = Some(Change {
        forced: true,
        ..change
    });
    assert_eq!(record.settings_to_probe(1), [""; 0]);
}
