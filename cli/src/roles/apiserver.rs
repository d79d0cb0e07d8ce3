//! `trireme apiserver`, and the API server within `trireme server`.

mod access;
mod options;
mod self_signed;

use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use apiserver::aggregation::ProxyCertificate;
use apiserver::instance::Api;
use apiserver::start::{CheckpointConfig, Parts};
use apiserver::{server, tls::Tls};
use apiserver_access::admission::ConfigFile;
use apiserver_access::audit;
use apiserver_access::authentication::jwt::PublicKey;
use apiserver_access::outbound::backend::{Backends, KubeletFiles};
use apiserver_access::outbound::kubeconfig;
use apiserver_access::service_account_tokens::{self, Issuer, SigningKey};
use apiserver_protocol::discovery::{Addresses, Build};
use apiserver_storage::encryption::Encryption;
use client::metrics::metrics;
use deploy::config::values::{AuditFormat, AuditMode, Url};
use deploy::config::{self, ApiConfig, ApiServerConfig, Sources};
use node_network::network::default_node_ips;
use raft_store::Store;
use raft_store::remote::{RemoteConfig, RemoteStore};
use raft_store::rpc::tls::{ClientFiles, ClientTls};
use seams::{Seams, Tasks};
use services::keys::{Live, TokenKeys, pending_encryption};
use tokio::time::sleep;

use crate::base::notify;
use crate::base::run::{self, Signals};
use crate::base::runtimes;
use crate::base::telemetry;
use crate::cli::RoleArguments;
use crate::roles::inspections;
pub(crate) use options::{services as service_ranges, tls_policy};

/// How long a webhook may take to answer.
const WEBHOOK_PATIENCE: Duration = Duration::from_secs(30);

/// Runs an API server until it is told to stop.
pub(crate) fn run(arguments: RoleArguments<ApiServerConfig>) -> Result<()> {
    run_from(&arguments.sources(run::environment()))
}

/// As [`run()`], with settings from any sources.
pub(crate) fn run_from(sources: &Sources) -> Result<()> {
    let config: ApiServerConfig = config::load(sources)?;
    let settings = telemetry::Settings::for_api_server(&config);
    run::serving(
        runtimes::for_component("api", config.worker_threads.0)?,
        &settings,
        async {
            telemetry::notices(config::notices::<ApiServerConfig>(sources));
            alone(&config).await
        },
    )
}

async fn alone(config: &ApiServerConfig) -> Result<()> {
    let mut signals = Signals::new()?;
    telemetry::notices(config.standalone.notices());
    self_signed::ensure(config)?;
    let seams = Seams::real();
    let tasks = seams.tasks();
    let store = Arc::new(remote(config, &seams, &tasks)?);
    let serving = start(
        &config.api,
        &config.name,
        store.clone(),
        None,
        None,
        &seams,
        &tasks,
    )
    .await?;
    inspections::add_for_api(serving.api(), &[]);
    notify::ready();
    let newest = config.api.options.newest_minor();
    let signal = tokio::select! {
        signal = signals.next() => signal,
        stopped = crate::roles::format_level::unserved_level(&*store, newest) => return Err(stopped.into()),
    };
    tracing::info!(
        signal,
        "shutting down the API server: closing watches and draining requests"
    );
    notify::stopping();
    let end = async {
        serving.leave().await;
        serving.shutdown().await;
        tasks.shutdown().await;
    };
    signals.drain(Duration::MAX, end).await;
    Ok(())
}

fn remote(config: &ApiServerConfig, seams: &Seams, tasks: &Tasks) -> Result<RemoteStore> {
    let endpoints = config.etcd_servers.iter().map(Url::to_string);
    let mut remote = RemoteConfig::new(endpoints);
    if let Some(ca) = &config.etcd_cafile {
        let identity = config
            .etcd_certfile
            .clone()
            .zip(config.etcd_keyfile.clone());
        let files = ClientFiles {
            ca: ca.clone(),
            identity,
            server_name: None,
        };
        let tls = ClientTls::load(files, &*seams.disk)?;
        // Nobody serves a store's metrics here: reloads show in the log.
        tls.watch(
            seams.disk.clone(),
            raft_store::metrics::Metrics::new(),
            tasks,
        );
        remote.tls = Some(tls);
    }
    // The watch cache reconnects by itself, after checking that the store still has the same data.
    Ok(RemoteStore::new(remote, seams, tasks)?.without_watch_resumption())
}

/// A running API server; its tasks end before those of its store.
pub(crate) struct Serving {
    tasks: Tasks,
    api: Arc<Api>,
    encryption: Option<Arc<Encryption>>,
    delay: Duration,
    listener: Option<OwnedFd>,
}

impl Serving {
    /// The server itself, for components of the same process.
    pub(crate) fn api(&self) -> &Arc<Api> {
        &self.api
    }

    /// A duplicate of the listening socket, which keeps it open.
    pub(crate) fn listener(&self) -> Option<OwnedFd> {
        self.listener.as_ref()?.try_clone().ok()
    }

    /// The parts that a key rotation updates.
    pub(crate) fn live(&self, config: &ApiConfig) -> Live {
        Live {
            api: self.api.clone(),
            encryption: self.encryption.clone(),
            config: Arc::new(config.clone()),
            token_keys,
        }
    }

    /// How long [`Self::leave`] takes.
    pub(crate) fn delay(&self) -> Duration {
        self.delay
    }

    /// Lets readiness fail for some time, so that balancers send clients elsewhere; all else goes on.
    pub(crate) async fn leave(&self) {
        self.api.leave();
        sleep(self.delay).await;
    }

    /// Takes no more requests, ends watches and finishes what is under way.
    pub(crate) async fn shutdown(self) {
        drop(self.listener);
        self.api.tasks.shutdown().await;
        self.tasks.shutdown().await;
    }
}

/// Starts an API server over a store. `node_authorities` are those of [`Backends::set_node_authorities`].
pub(crate) async fn start(
    config: &ApiConfig,
    name: &str,
    store: Arc<dyn Store>,
    checkpoint: Option<CheckpointConfig>,
    node_authorities: Option<String>,
    seams: &Seams,
    tasks: &Tasks,
) -> Result<Serving> {
    telemetry::notices(config.notices());
    let tasks = tasks.child();
    let tls = tls(config, seams)?;
    tls.watch(seams.disk.clone(), &tasks);
    let address = config.listen_api_url.authority();
    let listener = seams.net.listen(&address).await;
    let listener = listener.with_context(|| format!("cannot listen on {address}"))?;
    let mut parts = parts(config, name, seams, &tasks)?;
    let encryption = encryption(config, seams, &tasks)?;
    parts.checkpoint = checkpoint;
    parts.encryption.clone_from(&encryption);
    parts.backends.set_node_authorities(node_authorities);
    let api = Api::start(store, parts, seams, &tasks);
    let socket = listener.socket().map(|socket| socket.try_clone_to_owned());
    let socket = socket.transpose()?;
    let bound = server::serve(listener, tls, api.clone())?;
    tracing::info!(%bound, "serving the Kubernetes API");
    let delay = config.shutdown_delay_duration.0;
    Ok(Serving {
        tasks,
        api,
        delay,
        listener: socket,
        encryption,
    })
}

/// The address that the API listens on; for a wildcard, the source address of the default route.
pub(crate) fn machine_ip(config: &ApiConfig) -> Option<IpAddr> {
    let bound = config.listen_api_url.ip().filter(|ip| !ip.is_unspecified());
    bound.or_else(|| default_node_ips().ok()?.first().copied())
}

/// Loads all that [`start`] loads, and serves nothing.
pub(super) fn validate(config: &ApiConfig, name: &str, seams: &Seams, tasks: &Tasks) -> Result<()> {
    tls(config, seams)?;
    parts(config, name, seams, tasks)?;
    encryption(config, seams, tasks).map(drop)
}

fn tls(config: &ApiConfig, seams: &Seams) -> Result<Tls> {
    let (Some(cert), Some(key)) = (&config.tls_cert_file, &config.tls_private_key_file) else {
        return Err(anyhow!(
            "tls-cert-file and tls-private-key-file are not set"
        ));
    };
    Tls::load_with(cert, key, tls_policy(&config.options.common), &*seams.disk)
        .with_context(|| format!("cannot use {} and {}", cert.display(), key.display()))
}

fn read(path: &Path, seams: &Seams) -> Result<Vec<u8>> {
    let bytes = seams.disk.read_text(path).map(String::into_bytes);
    bytes.with_context(|| format!("cannot read {}", path.display()))
}

fn wrong(path: &Path, why: String) -> anyhow::Error {
    anyhow!("{}: {why}", path.display())
}

fn parts(config: &ApiConfig, name: &str, seams: &Seams, tasks: &Tasks) -> Result<Parts> {
    let advertised = config.advertise_api_urls.first();
    let address = advertised.unwrap_or(&config.listen_api_url).authority();
    let issuer = issuer(config, &address, seams)?;
    let admission = admission(config, seams)?;
    let authorization = access::authorization(config, seams)?;
    Ok(Parts {
        name: name.to_string(),
        authentication: access::authentication(
            config,
            &authorization,
            issuer.as_ref(),
            seams,
            tasks,
        )?,
        authorization,
        issuer,
        addresses: Addresses {
            default: address,
            rules: Vec::new(),
        },
        backends: backends(config, seams)?,
        proxy_certificate: proxy_certificate(config, seams)?,
        webhook_credentials: admission.webhook_credentials,
        services: options::services(config)?,
        build: build(),
        newest_minor: config.options.newest_minor(),
        settings: config::listed(config),
        goaway_chance: config.goaway_chance,
        compaction_interval: config.etcd_compaction_interval.0,
        checkpoint: None,
        encryption: None,
        seats: config.max_requests_inflight + config.max_mutating_requests_inflight,
        memory_limit: config.memory_limit.bytes(),
        audit: audit(config, seams)?,
        more_metrics: |out| metrics().write(out),
        options: options::api(config, admission.pod_security, admission.manifests),
    })
}

/// The configuration of the admission plugins.
fn admission(config: &ApiConfig, seams: &Seams) -> Result<ConfigFile> {
    let Some(path) = &config.admission_control_config_file else {
        return Ok(ConfigFile::default());
    };
    ConfigFile::load(path, &*seams.disk).map_err(|why| wrong(path, why))
}

/// Who issues tokens of service accounts, if there is a key.
fn issuer(config: &ApiConfig, address: &str, seams: &Seams) -> Result<Option<Arc<Issuer>>> {
    let Some((signing, others)) = token_keys(config, seams)? else {
        return Ok(None);
    };
    let tokens = &config.options.tokens;
    let longest = tokens.service_account_max_token_expiration.0.as_secs();
    let settings = service_account_tokens::Config {
        issuer: tokens.issuer().into(),
        api_audiences: tokens.audiences(),
        max_expiration_seconds: i64::try_from(longest).ok(),
        extends_expiration: tokens.service_account_extend_token_expiration,
        jwks_uri: tokens
            .service_account_jwks_uri
            .clone()
            .filter(|uri| !uri.is_empty()),
        external_address: address.to_string(),
    };
    Ok(Some(Arc::new(Issuer::new(settings, signing, others))))
}

/// The key that signs service account tokens and those that verify them, as the files have them now.
fn token_keys(config: &ApiConfig, seams: &Seams) -> Result<Option<TokenKeys>> {
    let Some(path) = config.signing_key_file() else {
        return Ok(None);
    };
    let pem = read(path, seams)?;
    let signing = SigningKey::from_pem(&pem).map_err(|why| wrong(path, why))?;
    let mut others = PublicKey::from_pem(&pem).unwrap_or_default();
    others.extend(options::verifying_keys(config, seams)?);
    Ok(Some((signing, others)))
}

/// What is encrypted at rest.
fn encryption(config: &ApiConfig, seams: &Seams, tasks: &Tasks) -> Result<Option<Arc<Encryption>>> {
    let Some(path) = &config.encryption_provider_config else {
        return pending_encryption(config, seams, tasks);
    };
    let loaded = Encryption::load(path.clone(), seams, tasks);
    Ok(Some(loaded.map_err(|why| anyhow!("{why}"))?))
}

/// What is recorded of requests.
fn audit(config: &ApiConfig, seams: &Seams) -> Result<Option<audit::Config>> {
    let Some(path) = &config.audit_policy_file else {
        return Ok(None);
    };
    let policy = audit::policy::Policy::parse(&read(path, seams)?);
    let policy = policy.map_err(|why| wrong(path, why))?;
    let log = config
        .audit_log_path
        .clone()
        .map(|path| audit::log::Config {
            path,
            max_megabytes: config.audit_log_maxsize.0,
            max_backups: config.audit_log_maxbackup,
            max_days: config.audit_log_maxage.0,
            mode: match config.audit_log_mode {
                AuditMode::Batch => audit::log::Mode::Batch,
                AuditMode::Blocking => audit::log::Mode::Blocking,
                AuditMode::BlockingStrict => audit::log::Mode::BlockingStrict,
            },
            is_legacy: config.audit_log_format == AuditFormat::Legacy,
        });
    let webhook = match &config.audit_webhook_config_file {
        None => None,
        Some(path) => {
            let (client, url) = kubeconfig::client(path, WEBHOOK_PATIENCE, seams)
                .map_err(|why| anyhow!("{why}"))?;
            Some(audit::webhook::Config {
                client,
                url,
                batch_size: config.audit_webhook_batch_max_size.get().into(),
                batch_wait: config.audit_webhook_batch_max_wait.0,
            })
        }
    };
    let is_anywhere = log.is_some() || webhook.is_some();
    Ok(is_anywhere.then_some(audit::Config {
        policy,
        log,
        webhook,
    }))
}

/// The client certificate for aggregated API servers.
fn proxy_certificate(config: &ApiConfig, seams: &Seams) -> Result<ProxyCertificate> {
    let certificate = config.proxy_client_cert_file.clone();
    let Some((certificate, key)) = certificate.zip(config.proxy_client_key_file.clone()) else {
        return Ok(ProxyCertificate::default());
    };
    ProxyCertificate::load(certificate, key, &*seams.disk)
        .map_err(|why| anyhow!("proxy-client-cert-file: {why}"))
}

/// How kubelets are reached.
fn backends(config: &ApiConfig, seams: &Seams) -> Result<Arc<Backends>> {
    let certificate = config.kubelet_client_certificate.clone();
    let files = KubeletFiles {
        client: certificate.zip(config.kubelet_client_key.clone()),
        authority: config.kubelet_certificate_authority.clone(),
    };
    let types = config.kubelet_preferred_address_types.clone();
    Backends::load(files, types, seams)
        .map_err(|why| anyhow!("cannot load the kubelet client certificates: {why}"))
}

/// What was built, of `VERSION (COMMIT DATE)`.
pub(super) fn build() -> Build {
    let long = crate::embedded::version();
    let inner = long.split_once('(').map_or("", |(_, rest)| rest);
    let inner = inner.trim_end_matches(')');
    let (commit, date) = inner.rsplit_once(' ').unwrap_or((inner, ""));
    Build {
        commit,
        date,
        ..Build::default()
    }
}
