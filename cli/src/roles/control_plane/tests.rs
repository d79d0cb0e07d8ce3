//! What masters conclude from their store members: three real ones on loopback.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use apiserver::testing::{Server, until};
use client::{Elector, Identity, Leadership, election};
use futures::future::try_join_all;
use raft_store::member::config::Start;
use raft_store::member::{ClockStatus, Config, Member};
use seams::{Clock, RealClock, Seams, lock};
use services::failover::majority_clock;
use tempfile::TempDir;
use tokio::time::Instant;

use super::{SCHEDULER, exited, in_process, locality};

const HOUR: Duration = Duration::from_hours(1);

/// Ahead of the machine's.
#[derive(Default)]
struct SkewedClock(Mutex<Duration>);

impl Clock for SkewedClock {
    fn now(&self) -> Instant {
        RealClock.now()
    }

    fn wall(&self) -> SystemTime {
        RealClock.wall() + *lock(&self.0)
    }
}

struct Store {
    members: Vec<Member>,
    /// Of the first member, `m0`.
    clock: Arc<SkewedClock>,
    _dir: TempDir,
}

impl Store {
    async fn start() -> Self {
        let (dir, base) = (TempDir::new().unwrap(), seams::reserve_ports(3).unwrap());
        let clock = Arc::<SkewedClock>::default();
        let founder = |at| {
            (
                format!("m{at}"),
                vec![format!("http://127.0.0.1:{}", base + at)],
            )
        };
        let members = (0..3).map(|at| {
            let (name, urls) = founder(at);
            let start = Start::New {
                members: (0..3).map(founder).collect(),
                token: "test".into(),
            };
            let mut config = Config::new(&name, dir.path().join(&name), start);
            config.listen_peer = vec![format!("127.0.0.1:{}", base + at)];
            config.advertise_peer = urls;
            config.limits.log_segment_bytes = 4 << 20;
            config.limits.reserve_bytes = 0;
            let mut seams = Seams::real();
            if at == 0 {
                seams.clock = clock.clone();
            }
            Member::start(config, seams)
        });
        let members = try_join_all(members).await.unwrap();
        for member in &members {
            until("the member serves", || async {
                member.read_barrier().await.is_ok() && member.clock_status() == ClockStatus::Trusted
            })
            .await;
        }
        Self {
            members,
            clock,
            _dir: dir,
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        for member in &self.members {
            member.tasks().cancel();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_healthy_master_takes_the_lease_of_an_impaired_one() {
    let (store, server) = (Store::start().await, Server::start().await);
    let compete = |member: &Member| {
        let (tasks, client) = (
            server.tasks.clone(),
            in_process(SCHEDULER, &server.api).client(&Identity::Component, None),
        );
        // It never expires, so only a hand-over moves it.
        let config = election::Config {
            lease_duration: HOUR,
            ..election::Config::new(SCHEDULER, member.name())
        };
        let elector = Elector::new(config, &client, None, member.seams(), &tasks);
        let elector = Arc::new(elector.replacing(Some(locality::replaceable(member, &tasks))));
        let running = elector.clone();
        server.tasks.spawn("elector", async move {
            let evidence = tasks.declare(seams::Duty::new("election", "lead"));
            running
                .run(&tasks, &evidence, |_: Leadership| std::future::pending())
                .await
        });
        elector
    };
    let first = compete(&store.members[0]);
    until("m0 leads", || async {
        first.leader().as_deref() == Some("m0")
    })
    .await;
    compete(&store.members[1]);
    *lock(&store.clock.0) = HOUR;
    until("m1 leads", || async {
        first.leader().as_deref() == Some("m1")
    })
    .await;
    assert!(store.members[0].is_impaired());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_verified_clock_shows_the_time_of_the_majority_through_every_step() {
    let store = Store::start().await;
    let member = &store.members[0];
    let clock = majority_clock::correct(member.seams(), member).clock;
    for skew in [HOUR, Duration::ZERO] {
        *lock(&store.clock.0) = skew;
        until("the clock is compared", || async {
            let status = member.clock_status();
            if status == ClockStatus::Unverified {
                return false;
            }
            let error = clock.wall().duration_since(RealClock.wall());
            assert!(
                error.unwrap_or_else(|behind| behind.duration()) < HOUR / 60,
                "{status:?}"
            );
            (status == ClockStatus::Trusted) == skew.is_zero()
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_master_has_exited_only_while_its_port_is_closed() {
    let store = Store::start().await;
    let (stopped, survivor) = (&store.members[0], &store.members[1]);
    let exited = exited::watch(survivor, survivor.tasks());
    stopped.shutdown().await;
    until("m0 has exited", || async { exited.borrow().contains("m0") }).await;
    let address = stopped.peer_addresses()[0].to_string();
    let _stalled = Seams::real().net.listen(&address).await.unwrap();
    until("m0 only stalls", || async {
        exited.borrow().is_empty() && survivor.silent_watch().borrow().contains("m0")
    })
    .await;
}
