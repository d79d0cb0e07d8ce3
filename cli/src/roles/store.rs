//! `trireme store`: one member of the store, from its settings to its graceful end.

use std::convert::Infallible;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use deploy::config::values::{ElectionTimeout, Url};
use deploy::config::{self, AutoCompaction, Sources, StandaloneStoreConfig, StoreConfig};
use raft_store::consensus::raft::Timings;
use raft_store::member::config as member;
use raft_store::member::{FailureKind, Member, Placement};
use raft_store::rpc::tls::{ClientFiles, ServerFiles};
use seams::Seams;

use crate::base::exit::{Said, Stopped};
use crate::base::notify;
use crate::base::run::{self, Signals};
use crate::base::runtimes;
use crate::base::telemetry;
use crate::cli::RoleArguments;
use crate::roles::restart::{self, Restart};

/// The size of the preallocated WAL segments of a store for tests, of which many run side by side.
const TEST_SEGMENT_BYTES: u64 = 4 << 20;

/// Runs a member until it is told to stop.
pub(crate) fn run(arguments: RoleArguments<StandaloneStoreConfig>) -> Result<()> {
    run_from(&arguments.sources(run::environment()))
}

/// As [`run()`], with settings from any sources.
pub(crate) fn run_from(sources: &Sources) -> Result<()> {
    let config: StandaloneStoreConfig = config::load(sources)?;
    let mut member = member_config(&config.store);
    if config.is_for_tests() {
        member.limits.log_segment_bytes = TEST_SEGMENT_BYTES;
    }
    member.record = record(&config.store, sources.file.as_deref());
    member.always_require_client_certificate = config.always_requires_client_certificate();
    let (notices, config) = (config.notices(), config.store);
    let settings = telemetry::Settings::for_store(&config);
    let restart = Restart::new(&config.data_dir);
    let done = run::serving(
        runtimes::for_store(config.worker_threads.0)?,
        &settings,
        async {
            telemetry::notices(notices);
            serve(&config, sources, member).await.map_err(|error| {
                // Why a member stopped by itself was logged when it did.
                match error.is::<Stopped>() {
                    true => Said::mark(error),
                    false => error,
                }
            })
        },
    );
    restart.if_needed(done)
}

async fn serve(config: &StoreConfig, sources: &Sources, member: member::Config) -> Result<()> {
    let mut signals = Signals::new()?;
    if !config.join.is_empty() && !config.initial_cluster.is_empty() {
        tracing::info!("join is set: ignoring initial-cluster");
    }
    let seams = run::seams().await?;
    let Some(member) = start(member, seams, &mut signals).await? else {
        return Ok(());
    };
    // Only now: a member that refuses to start beside an old one leaves its files as they are.
    telemetry::notices(config::migrate_file::<StandaloneStoreConfig>(sources));
    remove_watch_cache(&config.data_dir);
    if notify::is_service() {
        services::upgrade::follow_as_store(config, &member);
    }
    until_told(&member, &mut signals).await?;
    let bound = config.shutdown_timeout.0;
    signals.drain(bound, member.shutdown()).await;
    Ok(())
}

/// A former master's checkpoint would keep objects after their deletion or encryption.
fn remove_watch_cache(data_dir: &Path) {
    let dir = raft_store::member::start::cache_dir(data_dir);
    if let Err(error) = std::fs::remove_dir_all(&dir)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(%error, dir = %dir.display(), "cannot delete the watch cache checkpoint");
    }
}

/// Starts a member; none if the process was told to stop before it had started.
pub(crate) async fn start(
    config: member::Config,
    seams: Seams,
    signals: &mut Signals,
) -> Result<Option<Member>> {
    tracing::info!(
        version = crate::embedded::version(),
        name = config.name,
        "starting"
    );
    tokio::select! {
        started = Member::start(config, seams) => {
            let member = started.context("the store member did not start")?;
            crate::roles::format_level::start(&member);
            Ok(Some(member))
        }
        signal = signals.next() => {
            tracing::info!(signal, "stopped before the member had started");
            Ok(None)
        }
    }
}

/// Says when a member is ready, and waits until the process is told to stop or to restart.
///
/// # Errors
///
/// If the member ends by itself.
pub(crate) async fn until_told(member: &Member, signals: &mut Signals) -> Result<()> {
    let ready = async {
        if member.wait_recovered().await {
            notify::ready();
        }
        std::future::pending::<Infallible>().await
    };
    let signal = tokio::select! {
        signal = signals.next() => signal,
        () = restart::requested(member) => return Ok(()),
        never = ready => match never {},
        // Its own tasks end only when something broke, such as the disk under the log.
        () = member.tasks().cancelled() => {
            let kind = member.failure_kind();
            return Err(anyhow::Error::new(Stopped {
                kind,
                needs_restart: member.needs_restart() && kind == FailureKind::Passing,
                reason: member.failure().unwrap_or_default().to_owned(),
            }));
        }
    };
    tracing::info!(signal, "stopping: transferring leadership, then draining");
    notify::stopping();
    Ok(())
}

/// The member's own configuration.
pub(crate) fn member_config(config: &StoreConfig) -> member::Config {
    let shares = config.memory_shares();
    member::Config {
        listen_peer: config.listen_peer_urls.iter().map(Url::authority).collect(),
        listen_client: config
            .listen_client_urls
            .iter()
            .map(Url::authority)
            .collect(),
        listen_metrics: config
            .listen_metrics_urls
            .iter()
            .map(Url::authority)
            .collect(),
        advertise_peer: texts(&config.initial_advertise_peer_urls),
        advertise_client: texts(&config.advertise_client_urls),
        timings: Timings {
            heartbeat: config.heartbeat_interval.0,
            election_min: config.election_timeout_min(),
            election_max: config.least_election_timeout().0,
            ..Timings::default()
        },
        client_tls: client_tls(config),
        peer_tls: peer_tls(config),
        limits: member::Limits {
            quota_bytes: config.quota_backend_bytes.0,
            engine_bytes: as_usize(shares.engine),
            ring_bytes: as_usize(shares.events),
            log_cache_bytes: as_usize(shares.log),
            request_bytes: as_usize(config.max_request_bytes.0),
            txn_ops: config.max_txn_ops,
            reserve_bytes: config.reserve_bytes.0,
            ..member::Limits::default()
        },
        auto_compaction: match config.auto_compaction() {
            Ok(Some(AutoCompaction::Periodic(span))) => member::AutoCompaction::Periodic(span),
            Ok(Some(AutoCompaction::Revision(n))) => member::AutoCompaction::Revisions(n),
            // A retention that cannot be read was refused when the settings were loaded.
            Ok(None) | Err(_) => member::AutoCompaction::Off,
        },
        watch_progress_interval: config.watch_progress_notify_interval.0,
        hash_check_interval: config.corrupt_check_time.0,
        placement: placement(config),
        snapshot_rate_limit: Some(config.snapshot_rate_limit.0),
        leader_regions: config.leader_regions.clone(),
        adaptive_election_timeout: config.election_timeout == ElectionTimeout::Auto,
        ..member::Config::new(&config.name, &config.data_dir, origin(config))
    }
}

/// Where the member runs, and whether it is a witness.
pub(crate) fn placement(config: &StoreConfig) -> Placement {
    let label = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    Placement {
        region: label(&config.region),
        zone: label(&config.zone),
        witness: config.witness,
    }
}

/// The member record lies with the configuration `file`, which outlives the data's disk. If that is read-only, or there
/// is no file, it lies beside the data directory.
pub(crate) fn record(config: &StoreConfig, file: Option<&Path>) -> member::RecordConfig {
    if let Some(named) = &config.member_file {
        return member::RecordConfig {
            files: vec![named.clone()],
            ..member::RecordConfig::default()
        };
    }
    // A pipe or /dev/stdin has no directory.
    let file = file.filter(|file| file.is_file() && file.parent() != Some(Path::new("/dev")));
    let name = StoreConfig::member_file_name(&config.name);
    let beside_file = file.map(|file| file.with_file_name(name));
    let beside_file = beside_file.filter(|path| !path.starts_with(&config.data_dir));
    member::RecordConfig {
        files: beside_file
            .into_iter()
            .chain(beside(&config.data_dir))
            .collect(),
        is_trial: config.insecure && file.is_none(),
        may_be_missing: file.is_some(),
    }
}

fn beside(data_dir: &Path) -> Option<PathBuf> {
    let dir = std::path::absolute(data_dir).ok()?;
    let mut name = dir.file_name()?.to_owned();
    name.push(".member");
    Some(dir.with_file_name(name))
}

fn origin(config: &StoreConfig) -> member::Start {
    if !config.join.is_empty() {
        return member::Start::Join {
            peers: texts(&config.join),
            learner: config.learner,
        };
    }
    let mut members: Vec<(String, Vec<String>)> = Vec::new();
    for founder in &config.initial_cluster {
        let url = founder.url.to_string();
        match members.iter_mut().find(|(name, _)| *name == founder.name) {
            Some((_, urls)) => urls.push(url),
            None => members.push((founder.name.clone(), vec![url])),
        }
    }
    member::Start::New {
        members,
        token: config.initial_cluster_token.clone(),
    }
}

fn client_tls(config: &StoreConfig) -> Option<ServerFiles> {
    if config.insecure {
        return None;
    }
    Some(ServerFiles {
        cert: config.cert_file.clone()?,
        key: config.key_file.clone()?,
        client_ca: config.trusted_ca_file.clone(),
        client_cert_optional: false,
    })
}

fn peer_tls(config: &StoreConfig) -> Option<member::PeerTls> {
    if config.insecure {
        return None;
    }
    let (cert, key) = (
        config.peer_cert_file.clone()?,
        config.peer_key_file.clone()?,
    );
    let ca = config.peer_trusted_ca_file.clone()?;
    Some(member::PeerTls {
        client: ClientFiles {
            ca: ca.clone(),
            identity: Some((cert.clone(), key.clone())),
            server_name: None,
        },
        server: ServerFiles {
            cert,
            key,
            client_ca: Some(ca),
            client_cert_optional: false,
        },
    })
}

fn texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

fn as_usize(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use deploy::config::Settings;

    fn founding() -> StoreConfig {
        let mut config = StoreConfig {
            name: "a".into(),
            initial_cluster: [
                "a=https://10.0.0.1:2380",
                "a=https://[::1]:2380",
                "b=https://10.0.0.2:2380",
            ]
            .map(|text| text.parse().unwrap())
            .to_vec(),
            cert_file: Some("c".into()),
            key_file: Some("k".into()),
            trusted_ca_file: Some("ca".into()),
            peer_cert_file: Some("pc".into()),
            peer_key_file: Some("pk".into()),
            peer_trusted_ca_file: Some("pca".into()),
            ..StoreConfig::default()
        };
        config.resolve();
        config
    }

    #[test]
    fn settings_reach_the_member() {
        let member = member_config(&founding());
        assert_eq!(member.listen_client, ["127.0.0.1:2379"]);
        assert_eq!(member.advertise_peer, ["https://127.0.0.1:2380"]);
        let member::Start::New { members, token } = &member.start else {
            panic!("{:?}", member.start);
        };
        assert_eq!(members.len(), 2);
        assert_eq!(
            members[0].1,
            ["https://10.0.0.1:2380", "https://[::1]:2380"]
        );
        assert_eq!(token, "trireme");
        assert_eq!(member.client_tls.unwrap().client_ca, Some("ca".into()));
        let peer = member.peer_tls.unwrap();
        assert_eq!(peer.client.identity, Some(("pc".into(), "pk".into())));
        assert_eq!(peer.server.client_ca, Some("pca".into()));
    }

    #[test]
    fn only_the_default_election_timeout_adapts() {
        let adapts = |config| member_config(config).adaptive_election_timeout;
        let (default, mut explicit) = (founding(), founding());
        explicit.election_timeout = "450ms".parse().unwrap();
        assert_eq!((adapts(&default), adapts(&explicit)), (true, false));
    }

    #[test]
    fn the_defaults_are_those_of_the_member() {
        let ours = member_config(&founding());
        let start = member::Start::Join {
            peers: Vec::new(),
            learner: false,
        };
        let theirs = member::Config::new("a", "x", start);
        // A member by itself is livelier and keeps more: what the simulation needs, and etcd's clients.
        let mut timings = theirs.timings.clone();
        timings.heartbeat *= 3;
        timings.election_min = timings.election_min * 9 / 4;
        timings.election_max = timings.election_max * 3 / 2;
        assert_eq!(format!("{:?}", ours.timings), format!("{timings:?}"));
        let mut limits = theirs.limits.clone();
        for bytes in [
            &mut limits.engine_bytes,
            &mut limits.ring_bytes,
            &mut limits.log_cache_bytes,
        ] {
            *bytes /= 2;
        }
        assert_eq!(format!("{:?}", ours.limits), format!("{limits:?}"));
        assert_eq!(ours.auto_compaction, theirs.auto_compaction);
        assert_eq!(ours.watch_progress_interval, theirs.watch_progress_interval);
        assert_eq!(ours.hash_check_interval, theirs.hash_check_interval);
    }

    #[test]
    fn the_record_lies_outside_the_data_directory() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let config = StoreConfig {
            data_dir: "/var/lib/a/".into(),
            ..founding()
        };
        let beside_data = PathBuf::from("/var/lib/a.member");
        let found = record(&config, Some(file.path()));
        assert_eq!(
            found.files,
            [file.path().with_file_name("a.member"), beside_data.clone()]
        );
        assert!(found.may_be_missing && !found.is_trial);
        let insecure = StoreConfig {
            insecure: true,
            ..config
        };
        let found = record(&insecure, None);
        assert!(found.is_trial && found.files == [beside_data]);
    }

    #[test]
    fn joining_and_plain_text() {
        let config = StoreConfig {
            join: vec!["http://127.0.0.1:1".parse().unwrap()],
            learner: true,
            insecure: true,
            ..founding()
        };
        let member = member_config(&config);
        assert!(member.client_tls.is_none() && member.peer_tls.is_none());
        let member::Start::Join { peers, learner } = member.start else {
            panic!("{:?}", member.start);
        };
        assert!(learner && peers == ["http://127.0.0.1:1"]);
    }

    #[test]
    fn only_the_watch_cache_is_removed_and_it_may_be_absent() {
        let data = tempfile::tempdir().unwrap();
        let cache = raft_store::member::start::cache_dir(data.path());
        let snapshot = cache.with_file_name("snapshot");
        std::fs::create_dir_all(&cache).unwrap();
        std::fs::write(cache.join("checkpoint"), "objects").unwrap();
        std::fs::write(&snapshot, "keys").unwrap();
        for _ in 0..2 {
            remove_watch_cache(data.path());
            assert!(!cache.exists());
            assert!(snapshot.exists());
        }
    }
}
