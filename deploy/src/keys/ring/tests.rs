//! The state machine against masters that stall, join and leave at random.

use seams::{Rng, SeededRng};

use super::*;
use crate::keys::keyring::Material;

fn key(number: u64) -> KeyId {
    Material::from([("n".to_string(), number.to_string())]).id()
}

fn first() -> Ring {
    Ring::of(vec![key(0)], Some(key(0)))
}

/// The ring that a master has installed, and its report.
struct Master(Ring, Report);

struct Cluster {
    ring: Ring,
    revision: i64,
    masters: Vec<Master>,
    /// Who holds which key, whatever they have reported.
    holdings: Vec<BTreeSet<KeyId>>,
}

impl Cluster {
    fn store(&mut self, ring: Ring) {
        (self.ring, self.revision) = (ring, self.revision + 1);
    }

    /// One turn of a master. Returns whether it has installed the ring.
    fn follow(&mut self, at: usize, from: usize) -> bool {
        let offered = self.holdings[from].clone();
        self.holdings[at].extend(offered);
        let held = self.holdings[at].clone();
        let acknowledged = self.ring.keys.iter().all(|id| held.contains(id));
        if acknowledged && !self.ring.keys.is_empty() {
            self.masters[at].0 = self.ring.clone();
        }
        self.masters[at].1 = Report {
            revision: self.revision,
            found: self.ring.keys.is_empty().then(first),
            acknowledged,
            held,
            ..Report::default()
        };
        acknowledged
    }

    fn reports(&self) -> Vec<Option<&Report>> {
        let reports = self.masters.iter().map(|master| &master.1);
        reports
            .map(|one| (one.revision == self.revision).then_some(one))
            .collect()
    }

    fn assert_compatible(&self, seed: u64) {
        for Master(user, _) in &self.masters {
            for used in user.active.iter().chain(&user.serving) {
                let is_trusted = self.masters.iter().all(|one| one.0.keys.contains(used));
                assert!(is_trusted, "seed {seed}: {:?}", self.ring);
            }
        }
    }
}

#[test]
fn every_master_trusts_the_keys_that_any_other_uses() {
    let (mut retirements, mut regenerations) = (0, 0);
    for seed in 0..200 {
        let rng = SeededRng::new(seed);
        let mut cluster = Cluster {
            ring: Ring::default(),
            revision: 1,
            masters: (0..3).map(|_| Master(first(), Report::default())).collect(),
            holdings: vec![[key(0)].into(); 3],
        };
        for step in 1..1000 {
            let any = || usize::try_from(rng.below(cluster.masters.len() as u64)).unwrap();
            let (at, other, ring) = (any(), any(), cluster.ring.clone());
            let is_settled = |one: &Option<&Report>| one.is_some_and(|one| one.acknowledged);
            let is_idle = ring.phase == Phase::Idle;
            match rng.below(20) {
                0 if is_idle => cluster.store(ring.rotating()),
                1..4 if is_idle && ring.keys.len() > 1 => {
                    if cluster.reports().iter().all(is_settled) {
                        cluster.store(ring.retiring());
                    }
                }
                // A master joins with the oldest keys, and serves once it has caught up.
                4 if cluster.masters.len() < 5 => {
                    cluster.masters.push(Master(first(), Report::default()));
                    cluster.holdings.push([key(0)].into());
                    if !cluster.follow(cluster.masters.len() - 1, other) {
                        cluster.masters.pop();
                        cluster.holdings.pop();
                    }
                }
                5 if cluster.masters.len() > 2 => {
                    cluster.masters.remove(at);
                    cluster.holdings.remove(at);
                }
                6..11 => match ring.plan(&cluster.reports()) {
                    Plan::Wait => {}
                    Plan::Generate(base) => {
                        cluster.holdings[at].insert(key(step));
                        cluster.store(base.with_key(key(step)));
                    }
                    Plan::Advance(next) => {
                        retirements += usize::from(ring.phase == Phase::Drop);
                        cluster.store(next);
                    }
                    Plan::Revert(next) => {
                        regenerations += 1;
                        cluster.store(next);
                    }
                },
                _ => drop(cluster.follow(at, other)),
            }
            cluster.assert_compatible(seed);
        }
    }
    assert!(
        retirements > 100 && regenerations > 10,
        "{retirements}, {regenerations}"
    );
}

#[test]
fn a_refusal_or_differing_keys_end_a_rotation_before_it_changes_anything() {
    let report = |name: &str, found| Report {
        name: name.into(),
        acknowledged: true,
        found: Some(Ring::of(vec![key(found)], Some(key(found)))),
        ..Report::default()
    };
    let refused = |reports: &[Option<&Report>]| match Ring::default().rotating().plan(reports) {
        Plan::Revert(ring) if ring.phase == Phase::Idle && ring.keys.is_empty() => ring.refused,
        other => panic!("{other:?}"),
    };
    let why = refused(&[Some(&report("a", 0)), Some(&report("b", 1))]);
    assert_eq!(why.unwrap(), "masters a and b hold different keys");
    let own = Report {
        refusal: Some("it has its own".into()),
        ..report("b", 0)
    };
    let why = refused(&[None, Some(&own)]);
    assert_eq!(why.unwrap(), "master b cannot take part: it has its own");
}

#[test]
fn a_ring_of_format_1_is_read() {
    let stored = r#"{"phase":"switch","since":7,"keys":["a","b"],"active":"b","serving":"a","refused":null}"#;
    let ring: Ring = serde_json::from_str(stored).unwrap();
    let ordered: Vec<String> = ring.ordered().map(ToString::to_string).collect();
    assert_eq!(
        (ring.phase, ordered),
        (Phase::Switch, vec!["b".into(), "a".into()])
    );
}
