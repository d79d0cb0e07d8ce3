//! The real files of one member at a time are damaged. The others keep taking writes, and it repairs itself.
//!
//! A failed run prints its seed and rounds, and keeps its data and logs. `DAMAGE_SEED` sets the seed, which fixes
//! the choices, but not the files' contents.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, anyhow, ensure};
use chaos::client::Client;
use chaos::cluster::{Cluster, Plan, System};
use chaos::dice::Dice;
use chaos::faults::damage::{Damage, FileKind, Scrubs, TargetFile};
use chaos::ops::{Call, Reply};
use seams::wait::{eventually, within};
use tokio::time::sleep;

use crate::harness::trireme;

const MEMBERS: usize = 3;
const PREFIX: &str = "damage/";
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
/// A member pauses for 200 times as long as its last scrub took, which is minutes on a busy machine.
const SCRUB_TIMEOUT: Duration = Duration::from_mins(10);
/// Each scrape costs a TLS handshake.
const SCRAPE_INTERVAL: Duration = Duration::from_millis(100);

#[tokio::test]
async fn a_member_repairs_its_damaged_files() {
    run(1, 3).await;
}

#[tokio::test]
#[ignore = "many minutes: make soak"]
async fn soak_members_repair_their_damaged_files() {
    run(2, 150).await;
}

async fn run(seed: u64, rounds: usize) {
    let seed = env::var("DAMAGE_SEED").map_or(seed, |text| text.parse().unwrap());
    let dir = tempfile::tempdir().unwrap().keep();
    println!("seed {seed}: data and logs are in {}", dir.display());
    let mut test = Test::start(&dir, seed).await;
    for number in 0..rounds {
        let round = match number {
            0 => Round::HARMFUL,
            _ => Round::draw(&mut test.dice),
        };
        println!("seed {seed}, round {number}: {round:?}");
        test.play(round).await;
    }
    let cluster = test.cluster;
    let dirs = (0..MEMBERS).map(|member| cluster.data(member).join("damaged"));
    let set_aside = dirs.flat_map(fs::read_dir).flatten().count();
    assert!(set_aside > 0, "no member repaired itself");
    let troubles = cluster.troubles();
    assert!(troubles.is_empty(), "{troubles:?}");
    cluster.destroy();
    fs::remove_dir_all(dir).unwrap();
}

/// The member's state when its file is damaged.
#[derive(Debug, Clone, Copy)]
enum State {
    Running,
    Killed,
    Stopped,
}

#[derive(Debug, Clone, Copy)]
struct Round {
    /// The member's place, counted from the leader's.
    after_leader: usize,
    state: State,
    file: FileKind,
    damage: Damage,
}

impl Round {
    /// Needs a repair whatever the seed; a drawn round may hit only obsolete bytes.
    const HARMFUL: Self = Self {
        after_leader: 1,
        state: State::Stopped,
        file: FileKind::Table,
        damage: Damage::ZeroMiddle,
    };

    fn draw(dice: &mut Dice) -> Self {
        use Damage::{Delete, Flip, Misdirect, RollBack, Truncate, Zero};
        use FileKind::{Current, Log, Manifest, Table};
        use State::{Killed, Running, Stopped};
        let file = *dice.pick(&[Log, Table, Manifest, Current]).unwrap();
        let mut damages = vec![Flip, Zero, Misdirect, Truncate, Delete];
        // An SST file is immutable, so it has no earlier contents.
        damages.extend((file != Table).then_some(RollBack));
        Self {
            after_leader: dice.below(MEMBERS),
            state: *dice.pick(&[Running, Killed, Stopped]).unwrap(),
            file,
            damage: *dice.pick(&damages).unwrap(),
        }
    }
}

struct Test {
    cluster: Cluster,
    dice: Dice,
    acknowledged: BTreeMap<String, String>,
}

impl Test {
    async fn start(dir: &Path, seed: u64) -> Self {
        let mut system = System::new(None, Some(&trireme()), None).unwrap();
        if let System::Trireme(_, arguments) = &mut system {
            arguments.push_str(" --corrupt-check-time 1s");
        }
        let plan = Plan::new(system, MEMBERS, dir.to_owned());
        Self {
            cluster: Cluster::start(plan).await.unwrap(),
            dice: Dice::new(seed),
            acknowledged: BTreeMap::new(),
        }
    }

    async fn play(&mut self, round: Round) {
        let leader = eventually("a member leads", || self.cluster.leader()).await;
        let member = (leader + round.after_leader) % MEMBERS;
        self.write(member).await;
        let file = self.pick_file(member, round.file).await;
        self.write(member).await;
        if round.file == FileKind::Current && round.damage == Damage::RollBack {
            self.restart(member).await;
        }
        match round.state {
            State::Running => {}
            State::Killed => self.cluster.service(member).kill(),
            State::Stopped => self.cluster.service(member).stop(WAIT_TIMEOUT).unwrap(),
        }
        file.damage(round.damage, &mut self.dice).unwrap();
        self.cluster.start_member(member).unwrap();
        for step in 1..MEMBERS {
            self.write((member + step) % MEMBERS).await;
        }
        self.check_keys(member).await;
        self.wait_for_scrubs(member).await;
        for member in 0..MEMBERS {
            self.check_keys(member).await;
        }
        within(WAIT_TIMEOUT, || self.compare_hashes()).await;
    }

    /// Makes RocksDB write SST files and a new CURRENT.
    async fn restart(&mut self, member: usize) {
        self.cluster.service(member).stop(WAIT_TIMEOUT).unwrap();
        self.cluster.start_member(member).unwrap();
        self.cluster.wait_serving().await.unwrap();
    }

    async fn pick_file(&mut self, member: usize, kind: FileKind) -> TargetFile {
        let data = self.cluster.data(member);
        if kind.files(self.cluster.system(), &data).unwrap().is_empty() {
            self.restart(member).await;
        }
        let seed = self.dice.bits();
        // A compaction may delete the file before it is opened.
        let open = || async {
            let files = kind.files(self.cluster.system(), &data)?;
            let path = Dice::new(seed).pick(&files).context("such a file exists")?;
            println!("  {}", path.display());
            anyhow::Ok(TargetFile::open(path)?)
        };
        within(WAIT_TIMEOUT, open).await
    }

    async fn call(&self, member: usize, call: &Call) -> Result<Reply> {
        let mut client = Client::new(self.cluster.target(member), CALL_TIMEOUT);
        match client.call(call).await {
            Ok(answer) => Ok(answer.reply),
            Err(failure) => Err(anyhow!("member {member} serves: {failure:?}")),
        }
    }

    /// Puts a few blocks of random data under new keys.
    async fn write(&mut self, member: usize) {
        for _ in 0..4 {
            let key = format!("{PREFIX}{}", self.acknowledged.len());
            let words = (0..128).map(|_| format!("{:016x}", self.dice.bits()));
            let value = String::from_iter(words);
            let put = Call::Put {
                key: key.clone(),
                value: value.clone(),
                lease: 0,
            };
            within(WAIT_TIMEOUT, || self.call(member, &put)).await;
            self.acknowledged.insert(key, value);
        }
    }

    /// A member may reject reads for a while, but its first response must be right.
    async fn check_keys(&self, member: usize) {
        let list = Call::List {
            prefix: PREFIX.into(),
            serializable: false,
            revision: 0,
        };
        let Reply::Items(items) = within(WAIT_TIMEOUT, || self.call(member, &list)).await else {
            panic!("a list returns items");
        };
        let found = BTreeMap::from_iter(items.into_iter().map(|item| (item.key, item.value)));
        for (key, value) in &self.acknowledged {
            assert_eq!(found.get(key), Some(value), "{key} on member {member}");
        }
    }

    async fn compare_hashes(&self) -> Result<()> {
        let mut hashes = Vec::new();
        for member in 0..MEMBERS {
            hashes.push(self.call(member, &Call::Hash { revision: 0 }).await?);
        }
        let agree = hashes.iter().all(|hash| *hash == hashes[0]);
        ensure!(agree, "the hashes agree: {hashes:?}");
        Ok(())
    }

    /// Waits for two scrubs, since the first may have begun before the damage.
    async fn wait_for_scrubs(&self, member: usize) {
        // The counter restarts at 0 if the process re-executes itself.
        let lowest = Cell::new(f64::INFINITY);
        let scrubbed = || async {
            sleep(SCRAPE_INTERVAL).await;
            let Scrubs { scrubs, is_whole } = Scrubs::read(&self.cluster.target(member)).await?;
            if !is_whole || scrubs < lowest.get() {
                lowest.set(scrubs);
            }
            ensure!(is_whole, "member {member} is repaired");
            let completed = (scrubs - lowest.get()) as u64;
            ensure!(completed >= 2, "member {member} completes two scrubs");
            anyhow::Ok(())
        };
        within(SCRUB_TIMEOUT, scrubbed).await;
    }
}
