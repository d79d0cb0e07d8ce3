//! The kinds of stores that API servers run on, and how parts of them fail.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use raft_store::Store;
use raft_store::remote::{RemoteConfig, RemoteStore};
use seams::Seams;
use tokio::time::{Instant, sleep};

use self::debian::Etcd;
use self::support::{Cluster, free_port};
use super::cable::Cable;
use crate::testing::{Lie, Lossy, OneMember, PATIENCE, eventually};

#[path = "../../../raft-store/tests/suite/debian.rs"]
mod debian;
#[path = "../../../raft-store/tests/suite/support.rs"]
pub(super) mod support;

/// Members of a cluster, and API servers over any store.
pub(super) const SIZE: usize = 3;

/// A store of some kind.
pub(super) enum Stores {
    /// One member in memory, in the process of all API servers.
    Memory(OneMember),
    /// Three members on RocksDB, each in the process of its API server.
    Embedded(Members),
    /// Three members that API servers reach over gRPC.
    Remote(Members),
    /// Debian's etcd.
    Etcd(Etcd),
    /// One member in memory, which deceives one of the API servers.
    Lying(OneMember, Lie),
}

impl Stores {
    /// Debian's etcd.
    pub(super) async fn etcd() -> Self {
        let started = Seams::real().tasks().blocking(|| Etcd::start(&[]));
        Self::Etcd(started.await)
    }

    /// The store as one of the API servers reaches it.
    pub(super) fn at(&self, server: usize) -> Arc<dyn Store> {
        match self {
            Self::Memory(one) => Arc::new(one.member.clone()),
            Self::Embedded(members) => Arc::new(members.cluster.member(server).clone()),
            Self::Remote(members) => remote(members.ports.map(|port| format!("127.0.0.1:{port}"))),
            Self::Etcd(etcd) => remote([etcd.endpoint.clone()]),
            Self::Lying(one, lie) => {
                let lie = (server == 1).then_some(*lie);
                Arc::new(Lossy::lying(Arc::new(one.member.clone()), lie))
            }
        }
    }

    /// The members, if there are several.
    pub(super) fn members(&mut self) -> Option<&mut Members> {
        match self {
            Self::Embedded(members) | Self::Remote(members) => Some(members),
            Self::Memory(_) | Self::Etcd(_) | Self::Lying(..) => None,
        }
    }
}

pub(super) fn remote(endpoints: impl IntoIterator<Item = String>) -> Arc<dyn Store> {
    let seams = Seams::real();
    let store = RemoteStore::new(RemoteConfig::new(endpoints), &seams, &seams.tasks());
    Arc::new(store.unwrap().without_watch_resumption())
}

/// A cluster whose members can be cut off.
pub(super) struct Members {
    cluster: Cluster,
    /// Where clients reach them.
    ports: [u16; SIZE],
    cables: Arc<Mutex<[Cable; SIZE]>>,
}

impl Members {
    pub(super) async fn start() -> Self {
        let ports = [(); SIZE].map(|()| free_port());
        let cables = Arc::new(Mutex::new([(); SIZE].map(|()| Cable::new())));
        let laid = cables.clone();
        let place = |name: &str| (0..SIZE).find(|at| name == format!("m{at}")).unwrap();
        let cluster = Cluster::start_in(
            SIZE,
            move |config| {
                let port = ports[place(&config.name)];
                config.listen_client = vec![format!("127.0.0.1:{port}")];
                config.limits.log_segment_bytes = 4 << 20;
                config.limits.reserve_bytes = 0;
            },
            move |config| {
                let cable = Cable::new();
                laid.lock().unwrap()[place(&config.name)] = cable.clone();
                Seams {
                    net: Arc::new(cable),
                    ..Seams::real()
                }
            },
        );
        Self {
            cluster: cluster.await,
            ports,
            cables,
        }
    }

    /// Cuts a member off from the others and from its clients. It does not know.
    pub(super) fn cut(&self, at: usize) {
        self.cables.lock().unwrap()[at].cut();
    }

    /// Starts a member anew, and waits until all know who leads.
    pub(super) async fn restart(&mut self, at: usize) {
        self.cluster.stop(at).await;
        let deadline = Instant::now() + PATIENCE;
        // Its directory is free once everybody has let go of it.
        while let Err(error) = self.cluster.try_restart(at).await {
            assert!(Instant::now() < deadline, "{error}");
            sleep(Duration::from_millis(20)).await;
        }
        self.cluster.leader().await;
    }

    /// Lets another member lead.
    pub(super) async fn move_leader(&self) {
        eventually("another member leads", || async {
            let leader = self.cluster.leader().await;
            let next = self.cluster.member((leader + 1) % SIZE).id();
            self.cluster.member(leader).move_leader(next).await.ok()
        })
        .await;
    }
}
