//! Starting a member: open its directory, learn who it is, run Raft, listen.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use seams::{Seams, Tasks};
use tokio::sync::{Mutex, RwLock, Semaphore, watch};
use tower_service::Service;

use super::config::{Config, Start};
use super::disk::sound_copy::Sources;
use super::disk::space;
use super::disk::storage::Storage;
use super::health::{measured, probe};
use super::history::first_revision::Agreement;
use super::history::{epochs, replacement, takeover};
use super::leadership::leader_placement::LeaderPlacement;
use super::leadership::placement::Placements;
use super::lessor::Lessor;
use super::membership::identity::{IDENTITY_FILE, Identity, Retired};
use super::membership::{founding, joining, moves, record};
use super::{Inner, Member, StartError, exists, fatal, upkeep};
use crate::consensus::election::leading;
use crate::consensus::raft::{Consensus, Parts};
use crate::consensus::replication::peer_server::PeerService;
use crate::consensus::storage::databases::Databases;
use crate::consensus::storage::log_store::LogStore;
use crate::consensus::storage::recovery;
use crate::consensus::storage::snapshot::receiving::Inbox;
use crate::consensus::storage::state_machine::StateMachine;
use crate::consensus::transport::peers::{Dial, Peers};
use crate::consensus::transport::{appends, calls, upgrade};
use crate::duties::{self, CONSENSUS};
use crate::engine::{Damage, OpenEngine};
use crate::lineage::{LINEAGE_FILE, Lineage};
use crate::metrics::Metrics;
use crate::pb::peer::peer_server::PeerServer;
use crate::rpc::listen::{Handler, Security, listen};
use crate::rpc::tls::{ClientTls, ServerTls};
use crate::wal::{Wal, WalConfig};
use crate::watch::WatchHub;

/// The directory of the write-ahead log.
pub const WAL_DIR: &str = "wal";
/// The file whose lock keeps a second process away.
pub const LOCK_FILE: &str = "LOCK";
/// The directory of snapshots under way.
pub(super) const SNAPSHOTS_DIR: &str = "snapshots";
/// Within it.
const CACHE_DIR: &str = "watch-cache";

/// What peers ask: above the largest append and the largest batch of proposals.
const PEER_MESSAGE_MAX: usize = 64 << 20;

/// Opens the ports for clients, with tasks of the given owner, and returns their addresses.
pub(crate) type ListenForClients =
    for<'a> fn(
        &'a Member,
        &'a Tasks,
    ) -> BoxFuture<'a, Result<Vec<std::net::SocketAddr>, StartError>>;

/// Starts a member. If that fails, none of its tasks is left.
pub(crate) async fn start(
    config: Config,
    seams: Seams,
    listen_for_clients: ListenForClients,
) -> Result<Member, StartError> {
    let tasks = seams.tasks();
    let log_tasks = tasks.sibling();
    let started = start_with_tasks(
        config,
        seams,
        tasks.clone(),
        log_tasks.clone(),
        listen_for_clients,
    )
    .await;
    if started.is_err() {
        tasks.shutdown().await;
        log_tasks.shutdown().await;
    }
    started
}

async fn start_with_tasks(
    mut config: Config,
    seams: Seams,
    tasks: Tasks,
    log_tasks: Tasks,
    listen_for_clients: ListenForClients,
) -> Result<Member, StartError> {
    let former_clusters =
        super::history::in_place::before_start(&mut config, seams.disk.as_ref()).await?;
    Member::check_peer_releases(&config, &seams).await?;
    let lock = lock_directory(&config, &seams)?;
    probe::start(&seams, &config.data_dir, &tasks);
    let metrics = Metrics::new();
    let security = PeerSecurity::load(&config, &seams, &metrics, &tasks)?;
    let starting = Starting {
        dial: dialer(&seams, security.client),
        peer_security: security.server,
        announcing: tasks.child(),
        config,
        seams,
        tasks,
        log_tasks,
        metrics,
        lock,
    };

    let (disk, data_dir) = (starting.seams.disk.as_ref(), &starting.config.data_dir);
    let mut identity = starting.load_or_create_identity(&former_clusters).await?;
    super::history::in_place::after_join(disk, data_dir)?;
    check_identity(&identity, data_dir)?;
    let mut lineage = load_lineage(&identity, &starting.seams, data_dir)?;
    let is_split = takeover::is_marked_split(disk, data_dir, identity.cluster_id)?;
    let first_revision = starting
        .agree_on_first_revision(&mut identity, &mut lineage)
        .await?;
    let (log, state_machine) = starting.open_storage(&mut identity, first_revision).await?;

    // Otherwise the listener of the agreement would respond.
    if first_revision.is_none() {
        let peers = Peers::new(identity.cluster_id, starting.dial.clone());
        moves::refuse_copy(&starting.config, &identity, &state_machine.mvcc, &peers).await?;
    }

    let quarantined = watch::Sender::new(false);
    let consensus = starting
        .start_consensus(&identity, &log.wal, state_machine, &quarantined, is_split)
        .await?;
    let (security, announcing) = (starting.peer_security.clone(), starting.announcing.clone());
    let inner = starting.assemble(identity, lineage, log, consensus, quarantined);
    // The peer port must be free again.
    announcing.shutdown().await;
    serve(inner, &security, listen_for_clients).await
}

/// Creates the data directory and keeps other processes out of it, for as long as the result lives.
fn lock_directory(config: &Config, seams: &Seams) -> Result<Box<dyn Send + Sync>, StartError> {
    let (disk, data_dir) = (seams.disk.as_ref(), &config.data_dir);
    if !exists(disk, &data_dir.join(IDENTITY_FILE))? {
        // Before anything is written: the directory may be the mount point of a disk that is missing.
        record::check(config, disk)?;
    }
    disk.create_dir_all(data_dir)
        .map_err(|error| StartError::io("create", data_dir, error))?;
    let lock = disk.lock(&data_dir.join(LOCK_FILE)).map_err(|error| {
        StartError::InUse(format!(
            "{} is in use by another process ({error}): stop that one first",
            data_dir.display()
        ))
    })?;
    space::make_room(disk, data_dir, &config.limits)
        .map_err(|error| StartError::io("make room in", data_dir, error))?;
    Ok(lock)
}

/// The state that the steps of a start share.
struct Starting {
    config: Config,
    seams: Seams,
    tasks: Tasks,
    log_tasks: Tasks,
    /// Owns the listener of [`Agreement`], which has the peer port until the member serves.
    announcing: Tasks,
    metrics: Arc<Metrics>,
    peer_security: Security,
    dial: Dial,
    lock: Box<dyn Send + Sync>,
}

/// The open write-ahead log.
struct Log {
    wal: Wal,
    segment_bytes: u64,
    /// Written since the last checkpoint.
    bytes: Arc<AtomicU64>,
}

impl Starting {
    async fn load_or_create_identity(
        &self,
        former_clusters: &[u64],
    ) -> Result<Identity, StartError> {
        let (config, disk) = (&self.config, self.seams.disk.as_ref());
        let data_dir = &config.data_dir;
        if let Some(identity) = Identity::load(disk, data_dir)? {
            if matches!(config.start, Start::Join { .. }) {
                tracing::info!(
                    member = %format_args!("{:x}", identity.member_id),
                    "the data directory is already initialized; ignoring join"
                );
            }
            return Ok(identity);
        }
        let recorded_id = record::member_id(disk, &config.record);
        let rng = self.seams.rng.as_ref();
        let (mut identity, lineage) =
            joining::new_identity(config, former_clusters, recorded_id, rng, &self.dial).await?;
        if seams::Mutant::WipedMasterServesEmpty.is_planted()
            && matches!(config.start, Start::New { .. })
            && config
                .record
                .files
                .iter()
                .any(|path| disk.exists(path).unwrap_or(false))
        {
            // Under the old ID, the real leader would overwrite the empty cluster.
            identity.cluster_id ^= 1;
        }
        if lineage != Lineage::default() {
            lineage
                .save(disk, data_dir, identity.member_id)
                .map_err(|error| StartError::io("write", &data_dir.join(LINEAGE_FILE), error))?;
        }
        identity.save(disk, data_dir)?;
        Ok(identity)
    }

    /// `None` unless this is the first start of a member that was restored by itself.
    async fn agree_on_first_revision(
        &self,
        identity: &mut Identity,
        lineage: &mut Lineage,
    ) -> Result<Option<i64>, StartError> {
        let Some(start) = lineage.deferred.filter(|_| !identity.has_log) else {
            return Ok(None);
        };
        let agreement = Agreement {
            config: &self.config,
            seams: &self.seams,
            identity,
            peers: Peers::new(identity.cluster_id, self.dial.clone()),
            security: &self.peer_security,
            tasks: &self.announcing,
        };
        let (revision, cluster_id) = agreement.reach(lineage, start).await?;
        // `open_storage` saves it, once the database has the revision.
        identity.cluster_id = cluster_id;
        Ok(Some(revision))
    }

    /// Opens the log and the database, and repairs them from a peer if it must.
    async fn open_storage(
        &self,
        identity: &mut Identity,
        first_revision: Option<i64>,
    ) -> Result<(Log, StateMachine), StartError> {
        let (config, seams, tasks) = (&self.config, &self.seams, &self.tasks);
        let (disk, data_dir) = (&seams.disk, &config.data_dir);
        let databases = Databases::new(data_dir, disk.clone());
        let snapshots = data_dir.join(SNAPSHOTS_DIR);
        databases
            .repair_pointer()
            .and_then(|()| databases.sweep())
            .and_then(|()| sweep_snapshots(seams, &snapshots))
            .map_err(|error| StartError::io("clean up", data_dir, error))?;
        let free = disk
            .free_bytes(data_dir)
            .map_err(|error| StartError::io("look at", data_dir, error))?;
        let segment_bytes = space::segment_bytes(&config.limits, free);
        let bytes = Arc::new(AtomicU64::new(0));
        let damage = Damage::default();
        let open_engine = measured::measured(
            config.open_engine(),
            self.metrics.clone(),
            seams.clock.clone(),
            damage.clone(),
        );
        let state_machine = |mvcc| {
            let mut state_machine = StateMachine::new(
                mvcc,
                open_engine.clone(),
                disk.clone(),
                tasks.clone(),
                databases.clone(),
                snapshots.clone(),
                self.metrics.clone(),
            );
            state_machine.damage = damage.clone();
            #[cfg(feature = "mutants")]
            {
                state_machine.purges_before_flush = config.mutants.purge_before_flush;
            }
            state_machine
        };
        let storage = Storage {
            config,
            identity,
            first_revision,
            databases: &databases,
            wal_config: WalConfig {
                segment_bytes,
                ..wal_config(config, &self.metrics, &bytes)
            },
            log_tasks: &self.log_tasks,
            sources: self.repair_sources(identity, open_engine.clone()),
            state_machine: &state_machine,
        };
        let (wal, state_machine) = Box::pin(storage.open()).await?;
        let receipts = wal.clone().sync_receipts(tasks.clone());
        duties::keep(tasks, CONSENSUS.of("log receipts"), receipts);
        if !identity.has_log {
            identity.has_log = true;
            identity.save(disk.as_ref(), data_dir)?;
        }
        tracing::info!(
            name = config.name,
            member = %format_args!("{:x}", identity.member_id),
            cluster = %format_args!("{:x}", identity.cluster_id),
            log = ?wal.last().map(|at| at.to_string()),
            applied = ?state_machine.mvcc.applied().map(|at| at.to_string()),
            revision = state_machine.mvcc.revision(),
            "opened the data directory"
        );
        let log = Log {
            wal,
            segment_bytes,
            bytes,
        };
        Ok((log, state_machine))
    }

    fn repair_sources(&self, identity: &Identity, open_engine: OpenEngine) -> Sources {
        let peer_urls = record::known_peer_urls(&self.config, identity, self.seams.disk.as_ref());
        Sources {
            cluster_id: identity.cluster_id,
            own_id: identity.member_id,
            peer_urls: peer_urls.into_iter().collect(),
            peers: Peers::new(identity.cluster_id, self.dial.clone()),
            wal: None,
            applied: None,
            snapshots: self.config.data_dir.join(SNAPSHOTS_DIR),
            open_engine,
            seams: self.seams.clone(),
            tasks: self.tasks.clone(),
        }
    }

    async fn start_consensus(
        &self,
        identity: &Identity,
        wal: &Wal,
        state_machine: StateMachine,
        quarantined: &watch::Sender<bool>,
        is_split: bool,
    ) -> Result<Consensus, StartError> {
        let config = &self.config;
        let consensus = Consensus::start(Parts {
            id: identity.member_id,
            cluster_id: identity.cluster_id,
            log: LogStore::new(wal.clone()),
            mvcc: state_machine.mvcc.clone(),
            state_machine,
            peers: Peers::new(identity.cluster_id, self.dial.clone())
                .counted(self.metrics.clone(), identity.member_id)
                .with_traffic(
                    config.placement.region.as_deref(),
                    config.snapshot_rate_limit,
                ),
            metrics: self.metrics.clone(),
            timings: config.timings.clone(),
            log_entries_kept: config.limits.log_entries_kept,
            tasks: self.tasks.clone(),
            quarantined: quarantined.subscribe(),
            #[cfg(feature = "mutants")]
            mutants: config.mutants,
        })
        .await?;
        consensus.split.store(is_split, Ordering::Release);
        consensus.set_witness(config.placement.witness);
        if config.adaptive_election_timeout {
            consensus.election_timeout.adapt();
        }
        fatal::watch(
            &consensus,
            wal,
            &config.data_dir,
            &self.tasks,
            &self.log_tasks,
        );
        Ok(consensus)
    }

    fn assemble(
        self,
        identity: Identity,
        lineage: Lineage,
        log: Log,
        consensus: Consensus,
        quarantined: watch::Sender<bool>,
    ) -> Inner {
        let (config, seams, tasks) = (self.config, self.seams, self.tasks);
        let mvcc = consensus.mvcc.clone();
        let hub = WatchHub::new(mvcc.ring().clone(), Arc::new(mvcc.clone()), &tasks);
        #[cfg(feature = "mutants")]
        hub.plant(config.mutants.watch);
        Inner {
            leader: leading::follow(&consensus, &self.metrics, &tasks),
            recovered: recovery::follow(&consensus, &tasks),
            identity,
            release: Default::default(),
            epochs: epochs::State::new(&lineage),
            target: Default::default(),
            bridge: Default::default(),
            takeover: takeover::State::new(config.takeover),
            splits: Default::default(),
            impairments: Default::default(),
            majority_clock: Default::default(),
            leader_placement: LeaderPlacement::new(config.leader_regions.clone()),
            placements: Placements::load(
                config.placement.clone(),
                seams.disk.as_ref(),
                &config.data_dir,
            ),
            config,
            seams,
            serving: tasks.child(),
            tasks,
            log_tasks: self.log_tasks,
            consensus,
            mvcc,
            wal: log.wal,
            segment_bytes: log.segment_bytes,
            log_bytes: log.bytes,
            hub,
            lessor: Lessor::default(),
            metrics: self.metrics,
            peer_urls_told: AtomicBool::new(false),
            membership_gate: Mutex::default(),
            lease_gate: RwLock::default(),
            quarantined,
            checkpoint_wanted: AtomicU64::new(0),
            damaged_copies: Default::default(),
            damaged_peers: Default::default(),
            progress: Default::default(),
            failure_kind: OnceLock::new(),
            disk_short: AtomicBool::new(false),
            paused: AtomicBool::new(false),
            headroom: Default::default(),
            long_ranges: Arc::new(Semaphore::new(super::store::LONG_RANGES_MAX)),
            uncached_reads: Arc::new(Semaphore::new(super::store::UNCACHED_READS_MAX)),
            peer_addresses: Vec::new(),
            client_addresses: OnceLock::new(),
            _lock: self.lock,
        }
    }
}

/// Listens for peers and clients, founds the cluster if it is new, and starts the background tasks.
async fn serve(
    mut inner: Inner,
    peer_security: &Security,
    listen_for_clients: ListenForClients,
) -> Result<Member, StartError> {
    let slot = Arc::new(OnceLock::new());
    let admitted = Arc::new(AtomicBool::new(false));
    inner.peer_addresses = listen_for_peers(&inner, peer_security, slot.clone(), &admitted).await?;
    let member = Member(Arc::new(inner), None);
    // From here on peers are answered.
    let _ = slot.set(member.clone());
    // As etcd, before it may have to wait for its peers: whoever asks is told that it is not ready.
    let addresses = listen_for_clients(&member, &member.0.serving).await?;
    let _ = member.0.client_addresses.set(addresses);
    if let Err(error) = founding::found(&member, &admitted).await {
        member.consensus().shutdown().await;
        return Err(error);
    }
    record::keep(&member).await;
    upkeep::start(&member);
    Ok(member)
}

/// Fails if the identity is damaged or has ended.
fn check_identity(identity: &Identity, data_dir: &Path) -> Result<(), StartError> {
    let founders = &identity.founders;
    if !founders.is_empty() && founders.iter().all(|one| one.id != identity.member_id) {
        return Err(StartError::Directory(format!(
            "{} is damaged: its member_id is not among its founders. Correct it, or replace this member",
            data_dir.join(IDENTITY_FILE).display()
        )));
    }
    match identity.ended(data_dir) {
        None => Ok(()),
        Some(why) if identity.retired == Some(Retired::Removed) => Err(StartError::Removed(why)),
        Some(why) => Err(StartError::Directory(why)),
    }
}

/// Reads the lineage, and fails if the member's cluster was recovered without it.
fn load_lineage(
    identity: &Identity,
    seams: &Seams,
    data_dir: &Path,
) -> Result<Lineage, StartError> {
    let path = data_dir.join(LINEAGE_FILE);
    let loaded = Lineage::load(seams.disk.as_ref(), data_dir, identity.member_id);
    let mut lineage = loaded.map_err(|error| match error.kind() {
        std::io::ErrorKind::InvalidData => {
            StartError::Directory(format!("{}: {error}", path.display()))
        }
        _ => StartError::io("read", &path, error),
    })?;
    if let Some(successor) = lineage.replaced_by {
        let why = replacement::recovered_without(identity, data_dir, successor);
        return Err(StartError::Directory(why));
    }
    if let Some(start) = lineage.deferred.as_mut().filter(|_| identity.has_log) {
        // An older release may have started it, with the revision that the restore wrote.
        start.agreed.get_or_insert(start.provisional_revision);
    }
    Ok(lineage)
}

/// TLS between members.
struct PeerSecurity {
    server: Security,
    client: Option<ClientTls>,
}

impl PeerSecurity {
    fn load(
        config: &Config,
        seams: &Seams,
        metrics: &Arc<Metrics>,
        tasks: &Tasks,
    ) -> Result<Self, StartError> {
        let disk = seams.disk.clone();
        let Some(files) = &config.peer_tls else {
            return Ok(Self {
                server: plain(seams),
                client: None,
            });
        };
        let server = ServerTls::load(files.server.clone(), disk.as_ref())?;
        server.watch(disk.clone(), metrics.clone(), tasks);
        let client = ClientTls::load(files.client.clone(), disk.as_ref())?;
        client.watch(disk, metrics.clone(), tasks);
        Ok(Self {
            server: Security::Tls(server),
            client: Some(client),
        })
    }
}

/// Plain text is for loopback; a simulated network has none.
pub(crate) fn plain(seams: &Seams) -> Security {
    match seams.threads {
        seams::Threads::Real => Security::PlainLoopback,
        seams::Threads::Simulated => Security::PlainAnywhere,
    }
}

/// How peers are reached: by URL, over the network seam, with TLS where it is configured.
pub(super) fn dialer(seams: &Seams, tls: Option<ClientTls>) -> Dial {
    let net = seams.net.clone();
    Arc::new(move |url: String| {
        let (net, tls) = (net.clone(), tls.clone());
        Box::pin(async move {
            let peer: seams::Endpoint = url.parse().map_err(std::io::Error::other)?;
            let stream = net.connect(&peer.authority()).await?;
            match (peer.secure, tls) {
                (true, Some(tls)) => tls.connect(&peer.host, stream).await,
                (false, None) => Ok(stream),
                (true, None) => Err(std::io::Error::other(format!(
                    "{url} requires TLS, but this member has no peer certificates"
                ))),
                _ => Err(std::io::Error::other(format!(
                    "{url} is plain text, but this member speaks TLS to its peers"
                ))),
            }
        })
    })
}

/// A directory for data that is derived from the store's. A restart keeps it, and no backup includes it.
pub fn cache_dir(data_dir: &Path) -> PathBuf {
    data_dir.join(SNAPSHOTS_DIR).join(CACHE_DIR)
}

/// Throws away what an earlier run left of complete snapshots, which have numbers; partial ones are kept for
/// resumption.
fn sweep_snapshots(seams: &Seams, dir: &Path) -> std::io::Result<()> {
    seams.disk.create_dir_all(dir)?;
    for name in seams.disk.read_dir(dir)? {
        if name.contains('-') && name != CACHE_DIR {
            seams.disk.remove_dir_all(&dir.join(name))?;
        }
    }
    Ok(())
}

fn wal_config(config: &Config, metrics: &Arc<Metrics>, log_bytes: &Arc<AtomicU64>) -> WalConfig {
    let (metrics, log_bytes) = (metrics.clone(), log_bytes.clone());
    WalConfig {
        cache_bytes: config.limits.log_cache_bytes,
        on_sync: Some(Arc::new(move |report| {
            metrics.wal_fsync.observe_duration(report.sync);
            metrics.wal_write.observe_duration(report.write);
            metrics
                .wal_written_bytes
                .inc_by(i64::try_from(report.bytes).unwrap_or(i64::MAX));
            log_bytes.fetch_add(report.bytes as u64, Ordering::Relaxed);
        })),
        #[cfg(feature = "mutants")]
        mutants: config.mutants.wal,
        ..WalConfig::default()
    }
}

/// Answers peers; until the member is complete, they are told to come again.
#[derive(Clone)]
struct PeerHandler {
    upgrades: PeerService,
    service: PeerServer<PeerService>,
}

impl Handler for PeerHandler {
    type Body = tonic::body::Body;

    async fn handle(mut self, request: Request<Incoming>) -> Response<Self::Body> {
        if upgrade::is_requested(&request, calls::PROTOCOL) {
            return self.upgrades.take_calls(request, PEER_MESSAGE_MAX);
        }
        if upgrade::is_requested(&request, appends::PROTOCOL) {
            return self.upgrades.take_appends(request, PEER_MESSAGE_MAX);
        }
        let Ok(response) = self.service.call(request.map(tonic::body::Body::new)).await;
        response
    }
}

async fn listen_for_peers(
    inner: &Inner,
    security: &Security,
    member: Arc<OnceLock<Member>>,
    admitted: &Arc<AtomicBool>,
) -> Result<Vec<std::net::SocketAddr>, StartError> {
    let service = PeerService::new(
        inner.consensus.clone(),
        inner.identity.cluster_id,
        Arc::new(super::peering::Late(member)),
        inner.tasks.clone(),
        Inbox::new(
            inner.config.data_dir.join(SNAPSHOTS_DIR).join("incoming"),
            inner.seams.disk.clone(),
            inner.tasks.clone(),
        ),
        admitted.clone(),
    );
    let handler = PeerHandler {
        upgrades: service.clone(),
        service: PeerServer::new(service).max_decoding_message_size(PEER_MESSAGE_MAX),
    };
    let mut addresses = Vec::new();
    for address in &inner.config.listen_peer {
        let bound = listen(
            address,
            security.clone(),
            inner.seams.net.as_ref(),
            &inner.tasks,
            handler.clone(),
        )
        .await
        .map_err(|error| StartError::io("listen on", Path::new(address), error))?;
        addresses.push(bound);
    }
    Ok(addresses)
}
