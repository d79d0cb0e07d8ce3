//! Starting a member: open its directory, learn who it is, run Raft, listen.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use http::{Request, Response};
use hyper::body::Incoming;
use seams::{Seams, Tasks};
use tokio::sync::{Mutex, RwLock, Semaphore, watch};
use tower_service::Service;

use super::config::{Config, RecordConfig, Start};
use super::first_revision::Agreement;
use super::identity::{IDENTITY_FILE, Identity, Retired};
use super::leader_placement::LeaderPlacement;
use super::lessor::Lessor;
use super::options::Options;
use super::placement::{Placement, Placements};
use super::sound_copy::Sources;
use super::storage::Storage;
use super::{
    Inner, Member, StartError, fatal, founding, joining, measured, probe, record, replacement,
    space, takeover, upkeep,
};
use crate::consensus::databases::Databases;
use crate::consensus::log_store::LogStore;
use crate::consensus::peer_server::PeerService;
use crate::consensus::peers::{Dial, Peers};
use crate::consensus::raft::{Consensus, Parts};
use crate::consensus::snapshot::receiving::Inbox;
use crate::consensus::state_machine::StateMachine;
use crate::consensus::{appends, calls, leading, recovery, upgrade};
use crate::engine::{Damage, OpenEngine};
use crate::lineage::{LINEAGE_FILE, Lineage};
use crate::metrics::Metrics;
use crate::pb::peer::peer_server::PeerServer;
use crate::server::listen::{Handler, Security, listen};
use crate::server::tls::{ClientTls, ServerTls};
use crate::server::watch::WatchConfig;
use crate::server::{Server, ServerOptions};
use crate::wal::WalConfig;
use crate::watch::WatchHub;

/// The directory of the write-ahead log.
pub const WAL_DIR: &str = "wal";
/// The file whose lock keeps a second process away.
pub const LOCK_FILE: &str = "LOCK";
/// The directory of snapshots under way.
pub(super) const SNAPSHOTS_DIR: &str = "snapshots";
/// Within it. Earlier releases delete a name with a hyphen at start, so a downgrade leaves nothing behind.
const CACHE_DIR: &str = "watch-cache";

/// What peers ask: above the largest append and the largest batch of proposals.
const PEER_MESSAGE_MAX: usize = 64 << 20;

impl Member {
    /// Starts a member on RocksDB.
    pub async fn start(config: Config, seams: Seams) -> Result<Self, StartError> {
        Self::start_recorded(config, RecordConfig::default(), seams).await
    }

    /// As [`start`](Self::start), with a member record: the member refuses to found a cluster a second time.
    pub async fn start_recorded(
        config: Config,
        record: RecordConfig,
        seams: Seams,
    ) -> Result<Self, StartError> {
        Self::start_placed(config, record, Placement::default(), seams).await
    }

    /// As [`start_recorded`](Self::start_recorded), with a region and a zone, or as a witness.
    pub async fn start_placed(
        config: Config,
        record: RecordConfig,
        placement: Placement,
        seams: Seams,
    ) -> Result<Self, StartError> {
        let options = Options {
            record,
            placement,
            ..Options::default()
        };
        Self::start_with_options(config, options, seams).await
    }

    /// Starts a member on an engine of the caller's choice.
    pub async fn start_with(
        config: Config,
        seams: Seams,
        open_engine: OpenEngine,
    ) -> Result<Self, StartError> {
        let options = Options {
            engine: Some(open_engine),
            ..Options::default()
        };
        Self::start_with_options(config, options, seams).await
    }

    /// Starts a member with any of the optional settings.
    pub async fn start_with_options(
        config: Config,
        options: Options,
        seams: Seams,
    ) -> Result<Self, StartError> {
        let (tasks, log_tasks) = (seams.tasks(), seams.tasks());
        // Boxed, or its depth would exceed the recursion limit of the caller's crate.
        match Box::pin(start(
            config,
            options,
            seams,
            tasks.clone(),
            log_tasks.clone(),
        ))
        .await
        {
            Ok(member) => Ok(member),
            Err(error) => {
                tasks.shutdown().await;
                log_tasks.shutdown().await;
                Err(error)
            }
        }
    }
}

async fn start(
    mut config: Config,
    options: Options,
    seams: Seams,
    tasks: Tasks,
    log_tasks: Tasks,
) -> Result<Member, StartError> {
    let former_clusters = super::in_place::before_start(&mut config, seams.disk.as_ref()).await?;
    let open_engine = options.open_engine(&config);
    let (record, placement) = (options.record.clone(), options.placement.clone());
    let data_dir = config.data_dir.clone();
    let disk = seams.disk.clone();
    if !disk.exists(&data_dir.join(IDENTITY_FILE)) {
        // Before anything is written: the directory may be the mount point of a disk that is missing.
        record::check(&config, &record, disk.as_ref())?;
    }
    disk.create_dir_all(&data_dir)
        .map_err(|error| StartError::io("create", &data_dir, error))?;
    let lock_path = data_dir.join(LOCK_FILE);
    let lock = disk.lock(&lock_path).map_err(|error| {
        StartError::InUse(format!(
            "{} is in use by another process ({error}): stop that one first",
            data_dir.display()
        ))
    })?;
    space::make_room(disk.as_ref(), &data_dir, &config.limits)
        .map_err(|error| StartError::io("make room in", &data_dir, error))?;
    probe::start(&seams, &data_dir, &tasks);

    let metrics = Metrics::new();
    let damage = Damage::default();
    let open_engine = measured::measured(
        open_engine,
        metrics.clone(),
        seams.clock.clone(),
        damage.clone(),
    );
    let security = PeerSecurity::load(&config, &seams, &metrics, &tasks)?;
    let dial = dialer(&seams, security.client.clone());
    let mut identity = match Identity::load(disk.as_ref(), &data_dir)? {
        Some(identity) => {
            if matches!(config.start, Start::Join { .. }) {
                tracing::info!(
                    member = %format_args!("{:x}", identity.member_id),
                    "the data directory is already initialized; ignoring join"
                );
            }
            identity
        }
        None => {
            let limit = options.join_limit.as_ref();
            let recorded_id = record::member_id(disk.as_ref(), &record);
            let rng = seams.rng.as_ref();
            let (mut identity, lineage) =
                joining::new_identity(&config, limit, &former_clusters, recorded_id, rng, &dial)
                    .await?;
            if seams::Mutant::WipedMasterServesEmpty.is_planted()
                && matches!(config.start, Start::New { .. })
                && record.files.iter().any(|path| disk.exists(path))
            {
                // Under the old ID, the real leader would overwrite the empty cluster.
                identity.cluster_id ^= 1;
            }
            if lineage != Lineage::default() {
                let saved = lineage.save(disk.as_ref(), &data_dir, identity.member_id);
                saved.map_err(|error| {
                    StartError::io("write", &data_dir.join(LINEAGE_FILE), error)
                })?;
            }
            identity.save(disk.as_ref(), &data_dir)?;
            identity
        }
    };

    super::in_place::after_join(disk.as_ref(), &data_dir)?;

    if !identity.founders.is_empty()
        && identity
            .founders
            .iter()
            .all(|one| one.id != identity.member_id)
    {
        let path = data_dir.join(IDENTITY_FILE);
        return Err(StartError::Directory(format!(
            "{} is damaged: its member_id is not among its founders. Correct it, or replace this member",
            path.display()
        )));
    }
    if let Some(why) = identity.ended(&data_dir) {
        return Err(match identity.retired {
            Some(Retired::Removed) => StartError::Removed(why),
            _ => StartError::Directory(why),
        });
    }

    let mut lineage = load_lineage(&identity, &seams, &data_dir)?;
    let is_split = takeover::is_marked_split(disk.as_ref(), &data_dir, identity.cluster_id)?;
    let announcing = tasks.child();
    let mut first_revision = None;
    if let Some(start) = lineage.deferred.filter(|_| !identity.has_log) {
        let agreement = Agreement {
            config: &config,
            seams: &seams,
            identity: &identity,
            peers: Peers::new(identity.cluster_id, dial.clone()),
            security: &security.server,
            tasks: &announcing,
        };
        let (revision, cluster_id) = agreement.reach(&mut lineage, start).await?;
        // Saved below, once the database has the revision.
        (first_revision, identity.cluster_id) = (Some(revision), cluster_id);
    }

    let databases = Databases::new(&data_dir, disk.clone());
    let io = |action, error| StartError::io(action, &data_dir, error);
    databases
        .repair_pointer()
        .and_then(|()| databases.sweep())
        .map_err(|error| io("clean up", error))?;
    let snapshots = data_dir.join(SNAPSHOTS_DIR);
    sweep_snapshots(&seams, &snapshots).map_err(|error| io("clean up", error))?;
    let log_bytes = Arc::new(AtomicU64::new(0));
    let free = disk
        .free_bytes(&data_dir)
        .map_err(|error| io("look at", error))?;
    let segment_bytes = space::segment_bytes(&config.limits, free);
    let wal_config = WalConfig {
        segment_bytes,
        ..wal_config(&config, &metrics, &log_bytes)
    };
    let sources = Sources {
        cluster_id: identity.cluster_id,
        own_id: identity.member_id,
        peer_urls: record::known_peer_urls(&config, &record, &identity, disk.as_ref())
            .into_iter()
            .collect(),
        peers: Peers::new(identity.cluster_id, dial.clone()),
        wal: None,
        applied: None,
        snapshots: snapshots.clone(),
        open_engine: open_engine.clone(),
        seams: seams.clone(),
        tasks: tasks.clone(),
    };
    let state_machine = |mvcc| {
        let mut state_machine = StateMachine::new(
            mvcc,
            open_engine.clone(),
            disk.clone(),
            tasks.clone(),
            databases.clone(),
            snapshots.clone(),
            metrics.clone(),
        );
        state_machine.damage = damage.clone();
        #[cfg(feature = "mutants")]
        {
            state_machine.purges_before_flush = config.mutants.purge_before_flush;
        }
        state_machine
    };
    let storage = Storage {
        config: &config,
        identity: &identity,
        first_revision,
        databases: &databases,
        wal_config,
        log_tasks: &log_tasks,
        sources,
        state_machine: &state_machine,
    };
    let (wal, state_machine) = Box::pin(storage.open()).await?;
    let mvcc = state_machine.mvcc.clone();
    let receipts = wal.clone().sync_receipts(tasks.clone());
    tasks.core(
        "log receipts",
        tasks.token().run_until_cancelled_owned(receipts),
    );
    if !identity.has_log {
        identity.has_log = true;
        identity.save(disk.as_ref(), &data_dir)?;
    }
    tracing::info!(
        name = config.name,
        member = %format_args!("{:x}", identity.member_id),
        cluster = %format_args!("{:x}", identity.cluster_id),
        log = ?wal.last().map(|at| at.to_string()),
        applied = ?mvcc.applied().map(|at| at.to_string()),
        revision = mvcc.revision(),
        "opened the data directory"
    );

    let quarantined = watch::Sender::new(false);
    let consensus = Consensus::start(Parts {
        id: identity.member_id,
        cluster_id: identity.cluster_id,
        log: LogStore::new(wal.clone()),
        state_machine,
        mvcc: mvcc.clone(),
        peers: Peers::new(identity.cluster_id, dial)
            .counted(metrics.clone(), identity.member_id)
            .with_traffic(placement.region.as_deref(), options.snapshot_rate_limit),
        metrics: metrics.clone(),
        timings: config.timings.clone(),
        log_entries_kept: config.limits.log_entries_kept,
        tasks: tasks.clone(),
        quarantined: quarantined.subscribe(),
        #[cfg(feature = "mutants")]
        mutants: config.mutants,
    })
    .await?;

    consensus.split.store(is_split, Ordering::Release);
    consensus.set_witness(placement.witness);
    if options.adaptive_election_timeout {
        consensus.election_timeout.adapt();
    }
    fatal::watch(&consensus, &wal, &data_dir, &tasks, &log_tasks);
    let hub = WatchHub::new(mvcc.ring().clone(), Arc::new(mvcc.clone()), &tasks);
    #[cfg(feature = "mutants")]
    hub.plant(config.mutants.watch);
    let leader = leading::follow(&consensus, &metrics, &tasks);
    let recovered = recovery::follow(&consensus, &tasks);
    let mut inner = Inner {
        identity,
        release: super::release::State::new(&options),
        lineage,
        bridge: Default::default(),
        takeover: takeover::State::new(options.takeover_authority.clone()),
        splits: Default::default(),
        impairments: Default::default(),
        majority_clock: Default::default(),
        config,
        record,
        serve_as_learner: options.serve_as_learner,
        leader_placement: LeaderPlacement::new(options.leader_regions.clone()),
        placements: Placements::load(placement, disk.as_ref(), &data_dir),
        seams,
        serving: tasks.child(),
        tasks,
        log_tasks,
        consensus,
        mvcc,
        wal,
        segment_bytes,
        log_bytes,
        hub,
        lessor: Lessor::default(),
        metrics,
        peer_urls_told: AtomicBool::new(false),
        membership_gate: Mutex::default(),
        lease_gate: RwLock::default(),
        recovered,
        leader,
        quarantined,
        checkpoint_wanted: AtomicU64::new(0),
        damaged_copies: Default::default(),
        damaged_peers: Default::default(),
        stalled: Default::default(),
        failure_kind: OnceLock::new(),
        disk_short: AtomicBool::new(false),
        paused: AtomicBool::new(false),
        long_ranges: Arc::new(Semaphore::new(super::store::LONG_RANGES_MAX)),
        uncached_reads: Arc::new(Semaphore::new(super::store::UNCACHED_READS_MAX)),
        peer_addresses: Vec::new(),
        client_addresses: OnceLock::new(),
        _lock: lock,
    };
    let slot = Arc::new(OnceLock::new());
    let admitted = Arc::new(AtomicBool::new(false));
    announcing.shutdown().await;
    inner.peer_addresses =
        listen_for_peers(&inner, &security, slot.clone(), snapshots, &admitted).await?;
    let member = Member(Arc::new(inner), None);
    // From here on peers are answered.
    let _ = slot.set(member.clone());
    // As etcd, before it may have to wait for its peers: whoever asks is told that it is not ready.
    let addresses = listen_for_clients(&member, &options).await?;
    let _ = member.0.client_addresses.set(addresses);
    if let Err(error) = founding::found(&member, &admitted).await {
        member.consensus().shutdown().await;
        return Err(error);
    }
    record::keep(&member).await;
    upkeep::start(&member);
    Ok(member)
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
fn dialer(seams: &Seams, tls: Option<ClientTls>) -> Dial {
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
    security: &PeerSecurity,
    member: Arc<OnceLock<Member>>,
    snapshots: std::path::PathBuf,
    admitted: &Arc<AtomicBool>,
) -> Result<Vec<std::net::SocketAddr>, StartError> {
    let service = PeerService::new(
        inner.consensus.clone(),
        inner.identity.cluster_id,
        Arc::new(super::peering::Late(member)),
        inner.tasks.clone(),
        Inbox::new(
            snapshots.join("incoming"),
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
            security.server.clone(),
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

async fn listen_for_clients(
    member: &Member,
    options: &Options,
) -> Result<Vec<std::net::SocketAddr>, StartError> {
    let config = member.config();
    let seams = member.seams();
    let security = match &config.client_tls {
        None => plain(seams),
        Some(files) => {
            let tls = ServerTls::load(files.clone(), seams.disk.as_ref())?;
            tls.watch(
                seams.disk.clone(),
                member.metrics().clone(),
                &member.0.serving,
            );
            Security::Tls(tls)
        }
    };
    let server_options = ServerOptions {
        max_request_bytes: config.limits.request_bytes,
        watch: WatchConfig {
            progress_interval: config.watch_progress_interval,
            leader_grace: config.watch_leaderless_grace,
            ..WatchConfig::default()
        },
    };
    let server = Server::new(
        member.clone(),
        member.metrics().clone(),
        seams.clone(),
        member.0.serving.clone(),
        server_options,
    )
    .always_require_certificate(options.always_require_client_certificate);
    if let Some(settings) = &options.countersigning {
        server.countersign_tokens(settings)?;
    }
    let io = |address: &str, error| StartError::io("listen on", Path::new(address), error);
    let mut addresses = Vec::new();
    for address in &config.listen_client {
        let bound = server.listen(address, security.clone()).await;
        addresses.push(bound.map_err(|error| io(address, error))?);
    }
    for address in &config.listen_metrics {
        let bound = server.listen_http(address, plain(seams)).await;
        bound.map_err(|error| io(address, error))?;
    }
    Ok(addresses)
}
