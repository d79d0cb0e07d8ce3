//! Obtains the serving certificate by CertificateSigningRequest, stores it and renews it.
//!
//! The key of an open request is stored too, and names the request. So a cluster that does not
//! approve sees one request per node, however often the agent retries or restarts.
//!
//! The Node's annotation is set only after an issued certificate is stored and served, and the
//! agent never returns to a self-signed one while it runs.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use client::View;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::Api;
use kube::api::PostParams;
use node_base::config::{ClusterKeys, Config};
use node_base::context::Context;
use node_base::files::if_exists;
use node_base::metrics::{SERVING_EXPIRY, SERVING_RENEWAL_ERRORS};
use rcgen::KeyPair;
use ring::digest::{SHA256, digest};
use seams::{Backoff, Disk, Duty, Evidence};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::certificate::{self, CertificateError, Issued, Resolver};

/// Makes API servers verify this node's certificate.
pub(super) const VERIFIED_ANNOTATION: &str = "trireme.io/verified-serving-certificate";
/// The generation of the cluster's keys under which the served certificate was issued.
const GENERATION_ANNOTATION: &str = "trireme.io/serving-key-generation";
const CURRENT_FILE: &str = "kubelet-serving.pem";
const NEXT_KEY_FILE: &str = "kubelet-serving-next.key";

/// Between checks of the expiry: the wall clock may jump.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Between polls of an open request, and after failures.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(60));
/// Between renewals whose result is not yet valid. If this node's clock is behind, every result looks so.
const EARLY_BACKOFF: Backoff = Backoff::new(CHECK_INTERVAL, Duration::from_secs(3600));
const API_TIMEOUT: Duration = Duration::from_secs(30);
/// An open request is no failure, since a cluster need not approve any.
pub(super) const DUTY: Duty = Duty::new("serving-certificate", "obtain a serving certificate")
    .every(CHECK_INTERVAL)
    .quiet();

#[derive(Debug, thiserror::Error)]
enum RenewalError {
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error("cannot access the pki directory: {0}")]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Api(#[from] kube::Error),
    #[error("the API server did not respond")]
    Timeout,
    #[error("CertificateSigningRequest {name} is {condition}; delete it to request again")]
    Rejected { name: String, condition: String },
}

pub(super) struct Renewal {
    ctx: Context,
    resolver: Arc<Resolver>,
    /// `None` while the self-signed certificate is served.
    issued: Option<Issued>,
    /// The addresses that `issued` is known to name.
    addresses: Vec<IpAddr>,
    /// The cluster's keys when `issued` was requested.
    keys: ClusterKeys,
    /// The part of the lifetime after which to renew; random, so that nodes do not renew together.
    due_percent: i64,
    /// The earliest renewal of a certificate that is not yet valid.
    early_retry_at: Instant,
    early_backoff: Backoff,
    annotations: watch::Sender<BTreeMap<String, String>>,
}

impl Renewal {
    /// Starts with the stored certificate if it is usable, else with a self-signed one.
    pub(super) async fn load(ctx: &Context) -> Result<Self, CertificateError> {
        let (keys, config) = (ctx.config.keys(), current_config(ctx));
        let issued = stored_certificate(ctx, &config, &keys)
            .await
            .unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot use the stored serving certificate");
                None
            });
        let key = match &issued {
            Some(issued) => issued.key.clone(),
            None => certificate::self_signed(&config)?,
        };
        let renewal = Self {
            ctx: ctx.clone(),
            resolver: Arc::new(Resolver::new(key)),
            addresses: match &issued {
                Some(issued) if issued.has_addresses => config.node_ips,
                _ => Vec::new(),
            },
            issued,
            keys,
            due_percent: 70 + ctx.seams.rng.below(20) as i64,
            early_retry_at: Instant::now(),
            early_backoff: EARLY_BACKOFF,
            annotations: watch::Sender::default(),
        };
        renewal.publish();
        Ok(renewal)
    }

    pub(super) fn resolver(&self) -> Arc<Resolver> {
        self.resolver.clone()
    }

    pub(super) fn annotations(&self) -> watch::Receiver<BTreeMap<String, String>> {
        self.annotations.subscribe()
    }

    pub(super) async fn run(mut self, evidence: Evidence) {
        let mut backoff = Backoff::new(BACKOFF.0, BACKOFF.1);
        let mut addresses = self.ctx.addresses.subscribe();
        loop {
            let rotated = self.ctx.config.key_updates.changed();
            let result = match self.is_due() {
                true => self.renew().await,
                false => Ok(true),
            };
            self.publish();
            let has_expired = self
                .issued
                .as_ref()
                .is_some_and(|issued| !issued.is_valid(self.ctx.now()));
            match &result {
                // Masters go on verifying it, so logs and exec fail.
                Ok(false) if has_expired => evidence
                    .failed("the last one is not valid, and nobody has approved the request"),
                result => evidence.record(result),
            }
            SERVING_RENEWAL_ERRORS
                .of(&[])
                .inc_by(result.is_err().into());
            if matches!(result, Ok(true)) {
                backoff.reset();
                tokio::select! {
                    () = sleep(self.ctx.seams.clock.until_tick(CHECK_INTERVAL)) => {}
                    () = rotated => {}
                    Ok(()) = addresses.changed() => {}
                }
            } else {
                sleep(backoff.next(&*self.ctx.seams.rng)).await;
            }
        }
    }

    fn is_due(&self) -> bool {
        let is_due = |issued: &Issued| {
            issued.is_due(self.ctx.now(), self.due_percent)
                || (issued.is_early(self.ctx.now()) && Instant::now() >= self.early_retry_at)
        };
        self.addresses != self.ctx.node_ips()
            || self.keys != self.ctx.config.keys()
            || self.issued.as_ref().is_none_or(is_due)
    }

    /// The announcement is never withdrawn: while the node lacks a valid certificate, masters must not accept just any.
    fn publish(&self) {
        *seams::lock(&SERVING_EXPIRY) = self.issued.as_ref().map(|issued| issued.not_after);
        let is_valid = |issued: &Issued| issued.is_valid(self.ctx.now());
        if !self.issued.as_ref().is_some_and(is_valid) {
            return;
        }
        self.annotations.send_if_modified(|annotations| {
            let old = annotations.clone();
            annotations.insert(VERIFIED_ANNOTATION.into(), "true".into());
            if !self.keys.generation.is_empty() {
                annotations.insert(GENERATION_ANNOTATION.into(), self.keys.generation.clone());
            }
            old != *annotations
        });
    }

    /// Takes one step. Returns false while the request is open.
    async fn renew(&mut self) -> Result<bool, RenewalError> {
        let ctx = &self.ctx;
        let key = next_key(ctx).await?;
        let keys = ctx.config.keys();
        let config = current_config(ctx);
        let request = certificate::request(&config, &key, &keys.generation)?;
        let chain = timeout(API_TIMEOUT, submit(ctx, &request)).await;
        let Some(chain) = chain.map_err(|_| RenewalError::Timeout)?? else {
            return Ok(false);
        };
        let (cluster, key) = (cluster_line(&keys), key.serialize_pem());
        let pem = [cluster.as_bytes(), key.as_bytes(), &chain].concat();
        let issued = Issued::parse(&pem, &config, ctx.now())?;
        write(ctx, CURRENT_FILE, pem).await?;
        with_file(ctx, NEXT_KEY_FILE, |disk, path| disk.remove_file(&path)).await?;
        match issued.is_early(ctx.now()) {
            true => self.early_retry_at = Instant::now() + self.early_backoff.next(&*ctx.seams.rng),
            false => self.early_backoff.reset(),
        }
        self.resolver.replace(issued.key.clone());
        (self.issued, self.addresses, self.keys) = (Some(issued), config.node_ips, keys);
        tracing::info!(request = request.name(), "serving a new certificate");
        Ok(true)
    }
}

/// The settings, with the addresses that the node has now.
fn current_config(ctx: &Context) -> Config {
    Config {
        node_ips: ctx.node_ips(),
        ..Config::clone(&ctx.config)
    }
}

/// Creates the request unless it exists. Returns the chain once it is issued.
async fn submit(
    ctx: &Context,
    request: &CertificateSigningRequest,
) -> Result<Option<Vec<u8>>, RenewalError> {
    let requests: Api<CertificateSigningRequest> = Api::all(ctx.client.clone());
    let name = request.name();
    let Some(found) = requests.get_opt(name).await? else {
        requests.create(&PostParams::default(), request).await?;
        tracing::info!(request = name, "requested a serving certificate");
        return Ok(None);
    };
    let status = found.status.unwrap_or_default();
    let mut conditions = status.conditions.into_iter().flatten();
    if let Some(rejection) = conditions.find(|one| matches!(&*one.type_, "Denied" | "Failed")) {
        let message = rejection.message.unwrap_or_default();
        return Err(RenewalError::Rejected {
            name: name.into(),
            condition: format!("{} ({message})", rejection.type_),
        });
    }
    let chain = status.certificate.map(|chain| chain.0);
    Ok(chain.filter(|chain| !chain.is_empty()))
}

async fn stored_certificate(
    ctx: &Context,
    config: &Config,
    keys: &ClusterKeys,
) -> Result<Option<Issued>, RenewalError> {
    let Some(pem) = read(ctx, CURRENT_FILE).await? else {
        return Ok(None);
    };
    if !pem.starts_with(cluster_line(keys).as_bytes()) {
        return Err(
            CertificateError::Unusable("is from another cluster, or predates a rotation").into(),
        );
    }
    Ok(Some(Issued::parse(&pem, config, ctx.now())?))
}

/// The first line of the stored file. A node that joins another cluster must not announce a
/// certificate which that cluster cannot verify.
fn cluster_line(keys: &ClusterKeys) -> String {
    let hash = digest(
        &SHA256,
        &[&keys.client_ca, keys.generation.as_bytes()].concat(),
    );
    format!("Client CA SHA-256: {}\n", hex::encode(hash))
}

/// The key of the open request, or a new one.
async fn next_key(ctx: &Context) -> Result<KeyPair, RenewalError> {
    let stored = read(ctx, NEXT_KEY_FILE).await?;
    let stored = stored.and_then(|pem| KeyPair::from_pem(str::from_utf8(&pem).ok()?).ok());
    if let Some(key) = stored {
        return Ok(key);
    }
    let key = KeyPair::generate().map_err(CertificateError::from)?;
    write(ctx, NEXT_KEY_FILE, key.serialize_pem().into_bytes()).await?;
    Ok(key)
}

async fn read(ctx: &Context, name: &str) -> io::Result<Option<Vec<u8>>> {
    if_exists(with_file(ctx, name, |disk, path| disk.read(&path)).await)
}

async fn write(ctx: &Context, name: &str, contents: Vec<u8>) -> io::Result<()> {
    let write = move |disk: &dyn Disk, path: PathBuf| {
        disk.create_dir_all(&seams::disk::parent(&path))?;
        disk.write_atomic(&path, &contents)
    };
    with_file(ctx, name, write).await
}

async fn with_file<T: Send + 'static>(
    ctx: &Context,
    name: &str,
    work: impl FnOnce(&dyn Disk, PathBuf) -> T + Send + 'static,
) -> T {
    let disk = ctx.seams.disk.clone();
    let path = ctx.config.root_dir.join("pki").join(name);
    ctx.tasks.blocking(move || work(&*disk, path)).await
}
