//! The store member of a master that is reset: its place in the cluster, and its data.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use deploy::config::StoreConfig;
use deploy::config::values::Url;
use futures::future::{join_all, select_ok};
use raft_store::backup::boundary::{IDENTITY_FILE, LOCK_FILE, WAL_DIR};
use raft_store::backup::recover;
use raft_store::member::{Identity, is_store_file};
use raft_store::pb::etcdserverpb;
use raft_store::wal::{Wal, WalConfig};
use seams::{Backoff, Seams};
use tokio::time::{Instant, sleep};

use super::{delete, entries, list};
use crate::base::client::Client;
use crate::base::output::{complain, say};
use crate::base::this_master::ThisMaster;
use crate::cli::{Connection, NetworkChecks};
use crate::commands::preflight;

/// How long a removed member may take to notice it and exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a removal is retried while other voters do not respond.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(15);
/// Peers count a member that has stopped as connected until their next probe has failed, which takes up to 4 s.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(10);
const REMOVE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The kind of the log records that hold a membership.
const MEMBERSHIP_KIND: u8 = 2;
const READ_BYTES: usize = 4 << 20;

/// A member with data on this machine.
pub(super) struct Member {
    /// The master's directory.
    dir: PathBuf,
    data_dir: PathBuf,
    /// The store's entries in it, when the plan was made.
    pub(super) files: Vec<PathBuf>,
    cluster: Cluster,
}

enum Cluster {
    /// The other members could not be asked.
    Unknown,
    /// It is not a member: it never joined, or was removed.
    None,
    /// It is the only member.
    Alone,
    /// The other members are spares, read replicas or still joining.
    OnlyVoter,
    /// The member with this ID is on another machine: it has moved, or this directory is a copy.
    Elsewhere { id: u64, urls: Vec<String> },
    /// It has this ID among other voters.
    Shared {
        client: Box<Client>,
        id: u64,
        others: Vec<String>,
    },
}

impl Member {
    /// The member in the data directory, if there is one. `is_named` tells that `--data-dir` chose the directory.
    pub(super) fn find(dir: &Path, store: &StoreConfig, is_named: bool) -> Result<Option<Member>> {
        let data_dir = store.data_dir.clone();
        let data = data_files(&data_dir)?;
        let files = Vec::from_iter(data.iter().filter(|path| is_store_file(path)).cloned());
        // An earlier reset may have left the operator's own files.
        if data.is_empty() || (files.is_empty() && !is_named) {
            return Ok(None);
        }
        // A wrong --data-dir must not cost anything else.
        if ![IDENTITY_FILE, LOCK_FILE, WAL_DIR]
            .iter()
            .any(|name| data.contains(&data_dir.join(name)))
            || dir.starts_with(&data_dir)
        {
            bail!(
                "{} is not a store's own data directory: empty it yourself, if you mean to",
                data_dir.display()
            );
        }
        Ok(Some(Member {
            dir: dir.to_path_buf(),
            data_dir,
            files,
            cluster: Cluster::Unknown,
        }))
    }

    /// Finds out whether it has a cluster to leave.
    pub(super) async fn find_cluster(&mut self) -> Result<()> {
        let found = self.cluster().await;
        self.cluster = found.context("cannot tell the other masters that this one leaves")?;
        Ok(())
    }

    async fn cluster(&self) -> Result<Cluster> {
        let path = self.data_dir.join(IDENTITY_FILE);
        let identity: Identity = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Cluster::None),
            json => serde_json::from_slice(&json?)
                .with_context(|| format!("cannot read {}", path.display()))?,
        };
        if identity.retired == Some(raft_store::member::membership::identity::Retired::Removed) {
            return Ok(Cluster::None);
        }
        if deploy::master::is_witness(&self.dir) {
            bail!(
                "a witness has no credentials for that: run `trireme member remove {:x}` on a master, and let the witness run until it exits. Do not remove it if it has moved to another machine",
                identity.member_id
            );
        }
        let client = match self.lock()? {
            None => client_while_running(&ThisMaster::open(&self.dir)?).await?,
            Some(lock) => {
                drop(lock);
                let peers = self.recorded_peers()?;
                if peers.is_empty() {
                    return Ok(Cluster::Alone);
                }
                client_of_peers(&ThisMaster::open(&self.dir)?, &peers).await?
            }
        };
        let members = client.members().await?;
        let (mut own, others): (Vec<etcdserverpb::Member>, Vec<_>) = members
            .into_iter()
            .partition(|member| member.id == identity.member_id);
        let Some(own) = own.pop() else {
            return Ok(Cluster::None);
        };
        Ok(if others.is_empty() {
            Cluster::Alone
        } else if others.iter().all(|other| other.is_learner) {
            Cluster::OnlyVoter
        } else if self.is_elsewhere(&own, &others, &client).await? {
            Cluster::Elsewhere {
                id: own.id,
                urls: own.peer_ur_ls,
            }
        } else {
            Cluster::Shared {
                client: Box::new(client.of_all(&others)?),
                id: own.id,
                others: others
                    .into_iter()
                    .map(|other| other.name)
                    .filter(|name| !name.is_empty())
                    .collect(),
            }
        })
    }

    /// Whether it does not run here, and is listed at another address or responds to its peers nevertheless, as the
    /// original of a clone does.
    async fn is_elsewhere(
        &self,
        listed: &etcdserverpb::Member,
        others: &[etcdserverpb::Member],
        client: &Client,
    ) -> Result<bool> {
        let master = ThisMaster::open(&self.dir)?;
        let own_urls = &master.config.store.initial_advertise_peer_urls;
        // It must not start here meanwhile, or it would be the one that responds.
        let Some(_lock) = self.lock()? else {
            ensure_no_clone(own_urls)?;
            return Ok(false);
        };
        let is_listed = |url: &Url| listed.peer_ur_ls.contains(&url.to_string());
        if !own_urls.iter().any(is_listed) {
            return Ok(true);
        }
        let deadline = Instant::now() + CONTACT_TIMEOUT;
        while is_in_contact(listed.id, others, client).await? {
            if Instant::now() >= deadline {
                return Ok(true);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }

    /// The peer URLs of the other members, from the log of the stopped member.
    fn recorded_peers(&self) -> Result<Vec<String>> {
        let seams = Seams::real();
        let files = crate::commands::backup::stopped_directories(&seams);
        let dirs = std::slice::from_ref(&self.data_dir);
        let plan = recover::plan(dirs, &seams, &*files.format, &files)?;
        let mut members = plan.absent.clone();
        let own = &plan.candidates[plan.chosen];
        // After a crash the applied state is older than the log, which may hold later memberships.
        let (log, _) =
            Wal::open_to_read(&self.data_dir.join(WAL_DIR), &seams, WalConfig::default())?;
        let mut next = own.standing.applied.map_or(0, |applied| applied.index + 1);
        let end = log.last().map_or(0, |last| last.index + 1);
        while next < end {
            let records = log.read(next, end, READ_BYTES)?;
            next = records
                .last()
                .context("the Raft log ends early")?
                .position
                .index
                + 1;
            if let Some(record) = records
                .iter()
                .rfind(|record| record.kind == MEMBERSHIP_KIND)
            {
                members = files
                    .format
                    .decode_membership(&record.payload)
                    .map_err(|why| anyhow!(why))?;
            }
        }
        members.retain(|member| member.id != own.identity.member_id);
        Ok(members
            .into_iter()
            .flat_map(|member| member.peer_urls)
            .collect())
    }

    pub(super) fn steps(&self) -> Vec<String> {
        let data = format!("delete the store's data in {}", self.data_dir.display());
        match &self.cluster {
            Cluster::Unknown => vec![
                "leave this master in its cluster's members, if it has one: unless it runs on another machine, run `trireme member remove` on another master".into(),
                format!("{data}, which may be the last copy"),
            ],
            Cluster::None => vec![data],
            Cluster::Alone => vec![format!("{data}. This is the only master: THE CLUSTER AND ALL ITS OBJECTS ARE LOST")],
            Cluster::OnlyVoter => vec![format!(
                "{data}. This is the only master that votes: THE CLUSTER AND ALL ITS OBJECTS ARE LOST. To keep \
                 them, first give another master a vote with `trireme member promote`"
            )],
            Cluster::Elsewhere { id, urls } => vec![
                format!(
                    "keep member {id:x} in its cluster: it is listed at {}, so this machine may have only a copy. If it \
                     is gone there, run `trireme member remove {id:x}` on another master",
                    urls.join(", ")
                ),
                data,
            ],
            Cluster::Shared { others, .. } => {
                vec![format!("remove this master from its cluster, which continues with {}", others.join(", ")), data]
            }
        }
    }

    /// Removes it from its cluster, which rejects that if it would lose quorum.
    pub(super) async fn leave(&self) -> Result<()> {
        let Cluster::Shared { client, id, .. } = &self.cluster else {
            return Ok(());
        };
        let Err(error) = remove(client, *id).await else {
            return Ok(());
        };
        // The member may have exited before it responded.
        match client.members().await {
            Ok(members) if members.iter().all(|member| member.id != *id) => Ok(()),
            _ => Err(error).context(
                "cannot remove this master from its cluster (`trireme status` shows who is down)",
            ),
        }
    }

    /// Deletes the store's files, but not their directory, which may be a mount point. A member that has left exits by itself.
    pub(super) async fn delete_data(&self) -> Result<()> {
        let has_left = matches!(self.cluster, Cluster::Shared { .. });
        let deadline = Instant::now() + EXIT_TIMEOUT;
        let _lock = loop {
            match self.lock()? {
                Some(lock) => break lock,
                None if has_left && Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                None => bail!("the master is still running: stop it, and run this again"),
            }
        };
        // The identity goes first, so that what an interruption leaves is no member; the lock file marks it as ours.
        let lock_file = self.data_dir.join(LOCK_FILE);
        delete(&self.data_dir.join(IDENTITY_FILE))?;
        let (own, others): (Vec<_>, Vec<_>) = data_files(&self.data_dir)?
            .into_iter()
            .partition(|path| is_store_file(path));
        if !others.is_empty() {
            say(&format!(
                "These are not the store's and were kept; move them away before you use the directory again: {}",
                list(&others)
            ));
        }
        for path in own.iter().filter(|path| **path != lock_file) {
            delete_while_closing(path).await?;
        }
        delete(&lock_file)
    }

    /// The lock of the data directory; `None` while the member runs.
    fn lock(&self) -> Result<Option<Box<dyn Send + Sync>>> {
        let path = self.data_dir.join(LOCK_FILE);
        match Seams::real().disk.lock(&path) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            lock => lock
                .map(Some)
                .with_context(|| format!("cannot lock {}", path.display())),
        }
    }
}

/// Whether any of the other members reaches the one with this ID. This machine may be cut off from it.
async fn is_in_contact(id: u64, others: &[etcdserverpb::Member], client: &Client) -> Result<bool> {
    let urls = others.iter().flat_map(|other| &other.client_ur_ls);
    let views =
        urls.map(async |url| anyhow::Ok(client.of_one(url)?.impatient()?.store.topology().await?));
    let views = Vec::from_iter(join_all(views).await.into_iter().flatten().flatten());
    ensure!(
        !views.is_empty(),
        "none of them tells whether it runs elsewhere"
    );
    let id = format!("{id:016x}");
    let mut seen = views.iter().flat_map(|view| &view.members);
    Ok(seen.any(|member| member.id == id && member.connected))
}

/// While it runs, a clone looks like a master behind NAT.
fn ensure_no_clone(own_urls: &[Url]) -> Result<()> {
    let strict = NetworkChecks {
        skip_network_checks: false,
    };
    let is_local = |url: &Url| preflight::ensure_local("its address", &url.host, strict).is_ok();
    ensure!(
        own_urls.iter().any(is_local),
        "the master's address is not this machine's, so it may be a clone: stop it first"
    );
    Ok(())
}

/// The member's records outside the master's directory.
pub(super) fn records(store: &StoreConfig) -> Vec<PathBuf> {
    crate::roles::store::record(store, None).files
}

/// An exiting member may release its lock before RocksDB has closed, which can still create a file.
async fn delete_while_closing(path: &Path) -> Result<()> {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    let has_new_file = |error: &std::io::Error| error.kind() == ErrorKind::DirectoryNotEmpty;
    loop {
        match delete(path) {
            Err(error)
                if error.downcast_ref().is_some_and(has_new_file) && Instant::now() < deadline =>
            {
                sleep(POLL_INTERVAL).await
            }
            result => return result,
        }
    }
}

/// The leader gives each voter about a second to respond, so it takes a busy one for dead.
async fn remove(client: &Client, id: u64) -> Result<(), raft_store::Error> {
    use raft_store::Error::{NotEnoughStartedMembers, Unhealthy};
    let (deadline, mut backoff) = (Instant::now() + REMOVE_TIMEOUT, REMOVE_BACKOFF);
    loop {
        match client.store.member_remove(id).await {
            Err(NotEnoughStartedMembers | Unhealthy) if Instant::now() < deadline => {
                complain("too few of the other masters respond; retrying");
                sleep(backoff.next_exact()).await;
            }
            result => return result.map(drop),
        }
    }
}

/// A read replica does not list the members, so the masters that it joined are asked.
async fn client_while_running(master: &ThisMaster) -> Result<Client> {
    let store = &master.config.store;
    if !store.learner || store.join.is_empty() {
        return Client::new(&master.connection());
    }
    let peers = Vec::from_iter(store.join.iter().map(Url::to_string));
    client_of_peers(master, &peers).await
}

/// Connects to a peer that lists the members. `peers` is not empty.
///
/// The log has no client URLs, so the other members are assumed to use this master's client port.
async fn client_of_peers(master: &ThisMaster, peers: &[String]) -> Result<Client> {
    let own = master.config.store.advertise_client_urls.first();
    let port = own.context("this master has no client URL")?.port;
    let attempts = peers.iter().map(|peer| {
        Box::pin(async move {
            let url: Url = peer.parse().map_err(|why: String| anyhow!(why))?;
            let client = Client::new(&Connection {
                endpoints: vec![url.with_port(port).to_string()],
                ..master.connection()
            })?;
            client.members().await?;
            anyhow::Ok(client)
        })
    });
    Ok(select_ok(attempts).await?.0)
}

fn data_files(data_dir: &Path) -> Result<Vec<PathBuf>> {
    let mut files = entries(data_dir)?;
    files.retain(|path| !path.ends_with("lost+found"));
    Ok(files)
}
