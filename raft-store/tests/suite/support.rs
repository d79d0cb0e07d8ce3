//! Clusters of real members in this process, for the tests of this crate.
#![allow(
    dead_code,
    unreachable_pub,
    reason = "each test file uses its own part"
)]

use std::time::Duration;

use bytes::Bytes;
use raft_store::consensus::raft::Timings;
use raft_store::member::config::{Config, Start};
use raft_store::member::{Member, StartError};
use raft_store::pb::etcdserverpb::{PutRequest, RangeRequest};
use raft_store::{Result, Store};
use seams::Seams;
pub use seams::wait::eventually;
use tempfile::TempDir;

/// How long a test waits for a state before it fails.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// A cluster on loopback ports and temporary directories, in plain text.
pub struct Cluster {
    pub dir: TempDir,
    pub ports: Vec<u16>,
    pub members: Vec<Option<Member>>,
    tune: Box<dyn Fn(&mut Config) + Send + Sync>,
    world: Box<dyn Fn(&Config) -> Seams + Send + Sync>,
}

/// A port that is this test's own.
pub fn free_port() -> u16 {
    seams::reserve_ports(1).expect("a port")
}

/// Timings with which a busy machine causes no election: about etcd's, and the longest that keep its minimum lease TTL.
/// The shipped ones are tested in simulated time.
pub fn steady_timings() -> Timings {
    Timings {
        heartbeat: Duration::from_millis(100),
        election_min: Duration::from_millis(1000),
        election_max: Duration::from_millis(1300),
        ..Timings::default()
    }
}

impl Cluster {
    /// Starts `size` founding members and waits until there is a leader.
    pub async fn start(size: usize) -> Self {
        Self::start_tuned(size, |_| {}).await
    }

    /// As `start`, with changes to each member's configuration.
    pub async fn start_tuned(
        size: usize,
        tune: impl Fn(&mut Config) + Send + Sync + 'static,
    ) -> Self {
        Self::start_in(size, tune, |_| Seams::real()).await
    }

    /// As `start_tuned`, each time that a member starts in a world of its own.
    pub async fn start_in(
        size: usize,
        tune: impl Fn(&mut Config) + Send + Sync + 'static,
        world: impl Fn(&Config) -> Seams + Send + Sync + 'static,
    ) -> Self {
        let mut cluster = Self {
            dir: tempfile::tempdir().expect("a temporary directory"),
            ports: (0..size).map(|_| free_port()).collect(),
            members: Vec::new(),
            tune: Box::new(tune),
            world: Box::new(world),
        };
        let founders = (0..size).map(|at| cluster.founder(at)).collect::<Vec<_>>();
        let starts = (0..size).map(|at| {
            let start = Start::New {
                members: founders.clone(),
                token: "test".to_owned(),
            };
            cluster.start_member(at, start)
        });
        let started = futures::future::join_all(starts).await;
        cluster.members = started
            .into_iter()
            .map(|member| Some(member.expect("the member starts")))
            .collect();
        cluster.leader().await;
        cluster
    }

    fn founder(&self, at: usize) -> (String, Vec<String>) {
        (format!("m{at}"), vec![self.peer_url(at)])
    }

    pub fn peer_url(&self, at: usize) -> String {
        format!("http://127.0.0.1:{}", self.ports[at])
    }

    async fn start_member(&self, at: usize, start: Start) -> Result<Member, StartError> {
        let config = self.config(at, start);
        let world = (self.world)(&config);
        Member::start(config, world).await
    }

    fn config(&self, at: usize, start: Start) -> Config {
        let name = format!("m{at}");
        let mut config = Config::new(&name, self.dir.path().join(&name), start);
        config.listen_peer = vec![format!("127.0.0.1:{}", self.ports[at])];
        config.listen_client = vec!["127.0.0.1:0".to_owned()];
        config.advertise_peer = vec![self.peer_url(at)];
        config.advertise_client = vec![format!("http://m{at}.test:1")];
        config.timings = steady_timings();
        (self.tune)(&mut config);
        config
    }

    pub fn member(&self, at: usize) -> &Member {
        self.members[at].as_ref().expect("the member runs")
    }

    pub fn running(&self) -> impl Iterator<Item = (usize, &Member)> {
        let members = self.members.iter().enumerate();
        members.filter_map(|(at, member)| Some((at, member.as_ref()?)))
    }

    /// Stops a member in good order.
    pub async fn stop(&mut self, at: usize) {
        let member = self.members[at].take().expect("the member runs");
        member.shutdown().await;
    }

    /// Starts a stopped member on its old directory.
    pub async fn restart(&mut self, at: usize) {
        self.try_restart(at).await.expect("the member starts");
    }

    /// As `restart`, but the member may refuse.
    pub async fn try_restart(&mut self, at: usize) -> Result<(), StartError> {
        let start = Start::New {
            members: (0..self.ports.len()).map(|at| self.founder(at)).collect(),
            token: "test".to_owned(),
        };
        self.members[at] = Some(self.start_member(at, start).await?);
        Ok(())
    }

    /// Starts a stopped member as a new one that joins the others. Returns its new ID.
    pub async fn rejoin(&mut self, at: usize) -> u64 {
        let others = (0..self.ports.len()).filter(|other| *other != at);
        let peers = others.map(|other| self.peer_url(other)).collect();
        let learner = false;
        let started = self.launch(at, Start::Join { peers, learner }).await;
        started.expect("the member starts");
        self.member(at).id()
    }

    /// Starts a further member that joins the running ones. Returns its place.
    pub async fn join(&mut self, learner: bool) -> usize {
        self.try_join(learner).await.expect("the member starts")
    }

    /// As `join`, but the cluster may refuse.
    pub async fn try_join(&mut self, learner: bool) -> Result<usize, StartError> {
        self.ports.push(free_port());
        self.members.push(None);
        let at = self.ports.len() - 1;
        let peers = (0..at).map(|at| self.peer_url(at)).collect();
        self.launch(at, Start::Join { peers, learner }).await?;
        Ok(at)
    }

    async fn launch(&mut self, at: usize, start: Start) -> Result<(), StartError> {
        self.members[at] = Some(self.start_member(at, start).await?);
        Ok(())
    }

    /// Waits until all running members agree on a running leader; returns its place.
    pub async fn leader(&self) -> usize {
        eventually("a leader that all members know", || async {
            let mut known = self.running().map(|(_, member)| member.leader());
            let first = known.next()??;
            if !known.all(|leader| leader == Some(first)) {
                return None;
            }
            self.running()
                .find(|(_, member)| member.id() == first)
                .map(|(at, _)| at)
        })
        .await
    }

    /// Waits until all running members have the same revision and hash.
    pub async fn converge(&self) {
        eventually("members with the same state", || async {
            let states: Vec<_> = self
                .running()
                .map(|(_, member)| member.mvcc().hash(0).map(|at| (at.revision, at.hash)))
                .collect::<Result<_>>()
                .ok()?;
            states
                .windows(2)
                .all(|pair| pair[0] == pair[1])
                .then_some(())
        })
        .await;
    }
}

pub async fn put(store: &impl Store, key: &str, value: &str) -> Result<i64> {
    let request = PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        ..Default::default()
    };
    let response = store.put(request, Bytes::new()).await?;
    Ok(response.header.map_or(0, |header| header.revision))
}

pub async fn get(store: &impl Store, key: &str) -> Result<Option<String>> {
    let request = RangeRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        ..Default::default()
    };
    let response = store.range(request).await?;
    let kv = response.kvs.into_iter().next();
    Ok(kv.map(|kv| String::from_utf8_lossy(&kv.value).into_owned()))
}

/// Waits until a member has stopped by itself; yields why.
pub async fn stopped(member: &Member) -> String {
    eventually("the member to stop by itself", || async {
        member.failure().map(str::to_owned)
    })
    .await
}
