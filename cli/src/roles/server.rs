//! `trireme server`: a master, which is a member of the store, an API server, controllers and scheduler
//! in one process.

use std::path::Path;
use std::sync::Arc;

use ::apiserver::instance::Placement;
use ::apiserver::start::CheckpointConfig;
use anyhow::Result;
use backups::archive;
use deploy::backup::{Secret, secret_notice};
use deploy::config::{self, ServerConfig, Sources};
use deploy::keys::local::Local;
use deploy::master::change::Directory;
use deploy::master::local_kubeconfig;
use deploy::pki::front_proxy;
use raft_store::member::config as member;
use raft_store::member::{Member, StartError};
use seams::Seams;
use services::certificates;
use services::failover::majority_clock;
use services::keys::Master;
use services::vip::Vip;
use tokio::runtime::Handle;

use crate::base::run::{self, Signals};
use crate::base::runtimes;
use crate::base::telemetry;
use crate::cli::RoleArguments;
use crate::roles::apiserver;
use crate::roles::control_plane::ControlPlane;
use crate::roles::control_plane::machine_provider::WATCHDOG;
use crate::roles::format_level;
use crate::roles::inspections;
use crate::roles::master_inspections;
use crate::roles::own_node;
use crate::roles::reconfigure::{self, Lifecycle, Managed};
use crate::roles::restart::Restart;
use crate::roles::store;
use crate::roles::store_metrics::StoreMetrics;
use crate::roles::takeover;
use crate::roles::trial;

/// Runs a master until it is told to stop.
pub(crate) fn run(arguments: RoleArguments<ServerConfig>) -> Result<()> {
    let lifecycle = Lifecycle::begin()?;
    lifecycle.end(run_once(arguments, &lifecycle))
}

fn run_once(arguments: RoleArguments<ServerConfig>, lifecycle: &Arc<Lifecycle>) -> Result<()> {
    let sources = arguments.sources(run::environment());
    let repaired = Directory::of_process(&sources).map(|directory| directory.repair());
    let (mut config, managed) = lifecycle.load(&sources)?;
    config.api.confines_tenants = managed.is_some();
    let settings = telemetry::Settings::for_master(&config);
    let restart = Restart::new(&config.store.data_dir);
    let workers = config.store.worker_threads.0;
    let store = runtimes::for_store(workers)?;
    let done = run::serving(runtimes::for_component("api", workers)?, &settings, async {
        let file = arguments.config.as_deref();
        let seams = checked_seams(&config, file).await?;
        telemetry::notices(config::notices::<ServerConfig>(&sources));
        telemetry::notices(config::migrate_file::<ServerConfig>(&sources));
        match repaired {
            Some(Ok(true)) => {
                tracing::info!("dropped copies of another master's front proxy files")
            }
            Some(Err(error)) => {
                let error = seams::error_chain(&error);
                tracing::warn!(error, "cannot repair the master's files");
            }
            Some(Ok(false)) | None => {}
        }
        // A master serves everything else without it.
        if let Err(error) = front_proxy::complete(&mut config.api) {
            let error = format!("{:#}", anyhow::Error::from(error));
            tracing::warn!(
                error,
                "cannot create the front proxy's certificate; aggregated APIs will reject requests"
            );
        }
        certificates::follow_settings(&config);
        certificates::renew_before_start(config.api.tls_cert_file.as_deref());
        ensure_secret(&config);
        let keys = Local::of(&config, arguments.config.as_deref());
        let controllers = runtimes::for_component("controllers", workers)?;
        let done = serve(
            &config,
            &sources,
            seams,
            keys,
            managed,
            store.handle(),
            controllers.handle(),
        )
        .await;
        controllers.shutdown_background();
        done.inspect_err(|error| lifecycle.fail(error))
    });
    store.shutdown_timeout(run::LAST_TASKS);
    restart.if_needed(done)
}

/// The master's seams. Fails beside a member that is too old, so that no certificate is replaced that it relies on.
async fn checked_seams(config: &ServerConfig, file: Option<&Path>) -> Result<Seams> {
    let mut seams = run::seams().await?;
    if config.trial {
        trial::isolate(&mut seams);
    }
    match Member::check_peer_releases(&member(config, file), &seams).await {
        Err(error @ StartError::Cluster(_)) => Err(error.into()),
        // The next steps may repair a file, and the member's start reports what is left.
        Ok(()) | Err(_) => Ok(seams),
    }
}

/// Creates the secret of a starting master that an earlier release set up.
fn ensure_secret(config: &ServerConfig) {
    let pki = config
        .store
        .peer_cert_file
        .as_deref()
        .and_then(Path::parent);
    let Some(dir) = pki.and_then(Path::parent) else {
        return;
    };
    if !local_kubeconfig(dir).exists() || Secret::path(dir).exists() {
        return;
    }
    match secret_notice(dir) {
        // A trial takes no backups.
        Ok(_) if config.trial => {}
        Ok(notice) => tracing::warn!("{}", notice.replace('\n', " ")),
        Err(error) => tracing::warn!(
            error = seams::error_chain(&error),
            "cannot create the backup secret"
        ),
    }
}

/// The API server keeps the history that clients ask for, and reads that of the store as it is made: half as much
/// will do there.
fn member(config: &ServerConfig, file: Option<&Path>) -> member::Config {
    let mut member = store::member_config(&config.store);
    member.limits.ring_bytes /= 2;
    member.limits.log_cache_bytes /= 2;
    if let member::Start::Join { learner, .. } = &mut member.start {
        *learner |= config.spares.spare;
    }
    member.record = store::record(&config.store, file);
    // Any master but a read replica may become a spare, and commands on it must keep working.
    member.serve_as_learner = !config.store.learner;
    member.join_limit = format_level::join_limit(config.api.options.newest_minor());
    member
}

/// The executable's size tells apart builds of one commit.
fn checkpoint(member: &Member) -> CheckpointConfig {
    let size = std::fs::metadata("/proc/self/exe").map_or(0, |file| file.len());
    CheckpointConfig {
        member: member.clone(),
        build: format!("{} {size}", crate::embedded::version()),
    }
}

async fn serve(
    config: &ServerConfig,
    sources: &Sources,
    seams: Seams,
    keys: Option<Local>,
    managed: Option<Arc<Managed>>,
    store_runtime: &Handle,
    controllers_runtime: &Handle,
) -> Result<()> {
    let mut signals = Signals::new()?;
    let file = sources.file.as_deref();
    let mut member = member(config, file);
    member.countersigning = keys.as_ref().and_then(Local::countersigning);
    takeover::configure(&mut member, config, file, &seams)?;
    let starting = store::start(member, seams.clone(), &mut signals);
    let Some(member) = runtimes::within(store_runtime, starting).await? else {
        return Ok(());
    };
    let _metrics = StoreMetrics::publish(&member);
    let tasks = member.tasks().sibling();
    let keys = keys.map(|local| Master::new(local, &member, &seams, &tasks));
    let has_joined = matches!(member.config().start, member::Start::Join { .. });
    if let Some(keys) = keys.as_ref().filter(|_| has_joined) {
        tokio::select! {
            () = keys.catch_up() => {}
            told = store::until_told(&member, &mut signals) => {
                member.shutdown().await;
                return told;
            }
        }
    }
    let backups = archive::Service::start(
        &config.backup,
        file,
        run::environment(),
        &member,
        services::keys::last_rotation,
        &tasks,
    );
    let backups = match backups {
        Ok(backups) => backups,
        Err(error) => {
            member.shutdown().await;
            return Err(error.into());
        }
    };
    certificates::publish_expiry(config);
    certificates::renew(config.api.tls_cert_file.as_deref(), &seams, &tasks);
    let node_authorities = match &keys {
        Some(keys) => keys.node_authorities().await,
        None => None,
    };
    let serving = apiserver::start(
        &config.api,
        &config.store.name,
        Arc::new(member.clone()),
        Some(checkpoint(&member)),
        node_authorities,
        &majority_clock::correct(&seams, &member),
        &tasks,
    )
    .await;
    let serving = match serving {
        Ok(serving) => serving,
        Err(error) => {
            member.shutdown().await;
            return Err(error);
        }
    };
    serving
        .api()
        .member
        .get_or_init(|| Arc::new(member.clone()));
    serving.api().placement.get_or_init(|| Placement {
        zone: config.store.zone.clone(),
        virtual_ip: config.vip.vip,
        machine_ip: apiserver::machine_ip(&config.api),
        is_read_replica: config.store.learner,
    });
    let control_plane = ControlPlane::start(
        config,
        serving.api(),
        &member,
        controllers_runtime,
        &seams,
        &tasks,
    );
    let control_plane = match control_plane {
        Ok(control_plane) => control_plane,
        Err(error) => {
            serving.shutdown().await;
            member.shutdown().await;
            return Err(error);
        }
    };
    own_node::start(file, member.clone(), serving.api(), &seams, &tasks);
    let vip = Vip::start(
        config,
        &member,
        serving.api(),
        serving.listener(),
        &WATCHDOG,
        &tasks,
    );
    services::kubelet_client::start(&config.api, serving.api());
    services::store_duties::start(&member, &tasks);
    inspections::add_for_api(
        serving.api(),
        &config.control_plane.controllers.cluster_cidr,
    );
    master_inspections::add(serving.api(), config, sources, &member);
    if let Some(backups) = &backups {
        inspections::add_reporter(serving.api(), "the backups", backups.reporter());
    }
    services::spares::start(config, &member, &tasks);
    services::join::start(&config.api, serving.api(), &member);
    services::restore::start(serving.api(), &member);
    services::pod_security::start(serving.api(), &member);
    services::upgrade::follow_as_master(config, serving.api(), &member);
    if let Some(keys) = keys {
        keys.follow(serving.live(&config.api));
    }
    if let Some(managed) = managed.clone() {
        services::settings::follow(managed, &member, serving.api(), &tasks);
    }
    let newest = config.api.options.newest_minor();
    let is_pinned = newest < api::minor::Minor::NEWEST;
    tokio::select! {
        told = store::until_told(&member, &mut signals) => told?,
        stopped = format_level::unserved_level(&member, newest), if is_pinned => return Err(stopped.into()),
        () = reconfigure::requested(managed.as_deref()) => {}
    }
    let bound = config.store.shutdown_timeout.0 + serving.delay();
    let drain = async {
        // The store's leadership goes first: whoever takes over the rest writes there.
        member.hand_over().await;
        control_plane.shutdown().await;
        serving.leave().await;
        // Requests that are under way need the store.
        match vip {
            Some(vip) => vip.hand_over(serving.shutdown()).await,
            None => serving.shutdown().await,
        }
        if let Some(backups) = backups {
            backups.shutdown().await;
        }
        member.shutdown().await;
        tasks.shutdown().await;
    };
    signals.drain(bound, drain).await;
    Ok(())
}
