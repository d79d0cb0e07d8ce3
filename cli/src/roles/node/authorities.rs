//! A joined node follows the rotation of the cluster's authorities: it updates its trust and its client certificate,
//! tells the agent, and confirms on its Node. It obeys only a bundle that an authority it trusts has signed.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::remote::{Config, Remote, Source};
use client::{Identity, errors};
use deploy::join::discovery::Pin;
use deploy::keys::trust_bundle::{SignedBundle, TrustBundle};
use deploy::keys::{AUTHORITIES, GENERATION_ANNOTATION, TRUST_ANNOTATION};
use deploy::kubeconfig;
use deploy::pki::NodeKey;
use deploy::pki::rotation::is_issued_by;
use http::header::CONTENT_TYPE;
use kube::Client;
use node_base::config::{ClusterKeys, KeyUpdates};
use seams::{Backoff, Duty, Evidence, Seams, Tasks};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::{agent, certificate};
use crate::roles::process::{Process, own_file};

/// Between polls. Nodes may read the ConfigMap only once a rotation has created it, so they cannot watch it.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// The API client has read changed certificate files after this time.
const RELOAD_DELAY: Duration = Duration::from_secs(6);
/// Above the wait for a certificate.
const TURN_TIMEOUT: Duration = Duration::from_secs(180);

/// A node whose certificate `trireme join` obtained.
#[derive(Clone)]
pub(super) struct Follower {
    node: String,
    kubeconfig: PathBuf,
    /// Its certificate and key.
    certificate: PathBuf,
    /// `client-ca-file`, which is the operator's to update.
    client_ca_file: Option<PathBuf>,
    updates: KeyUpdates,
    api: Client,
    remote: Remote,
    seams: Seams,
    tasks: Tasks,
}

impl Follower {
    /// `None` if the kubeconfig has other credentials.
    pub(super) fn new(
        node: &str,
        kubeconfig: &Path,
        client_ca_file: Option<&Path>,
        process: &Process,
    ) -> Result<Option<Follower>> {
        let config = Config::kubeconfig(kubeconfig, None, &*process.seams.disk)?;
        let Some(certificate) = own_file(&config).filter(|_| config.ca.is_some()) else {
            return Ok(None);
        };
        Ok(Some(Follower {
            node: node.into(),
            kubeconfig: kubeconfig.into(),
            certificate: certificate.into(),
            client_ca_file: client_ca_file.map(Into::into),
            updates: KeyUpdates::default(),
            api: process.access.client(&Identity::Component, None),
            remote: process.remote.clone(),
            seams: process.seams.clone(),
            tasks: process.tasks.clone(),
        }))
    }

    /// Follows until the process stops. Returns the channel for the agent, with the stored keys in it.
    pub(super) fn start(self) -> Result<KeyUpdates> {
        let stored = match self.seams.disk.read(&self.generation_file()) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            stored => stored
                .with_context(|| format!("cannot read {}", self.generation_file().display()))?,
        };
        self.tell_agent(&String::from_utf8_lossy(&stored))?;
        let updates = self.updates.clone();
        let duty = Duty::new("authorities", "follow the cluster's authorities");
        self.tasks
            .clone()
            .keep(duty, move |_, evidence| self.clone().run(evidence));
        Ok(updates)
    }

    async fn run(self, evidence: Evidence) {
        let mut backoff = Backoff::new(BACKOFF.0, BACKOFF.1);
        let mut confirmed: Option<TrustBundle> = None;
        loop {
            let started = Instant::now();
            let result = timeout(TURN_TIMEOUT, self.turn(&mut confirmed)).await;
            match result.context("the API did not respond").flatten() {
                Ok(()) => {
                    evidence.succeeded();
                    backoff.reset();
                    let interval = self.seams.rng.jitter(POLL_INTERVAL);
                    // A retirement needs the confirmation, whose loss no renewal reveals.
                    let is_rotating = confirmed
                        .as_ref()
                        .is_some_and(|bundle| Pin::of(bundle.authorities.as_bytes()).len() > 1);
                    let polled = (!is_rotating).then_some(started);
                    self.remote.wait_to_poll(polled, interval).await;
                }
                Err(error) => {
                    evidence.failed(error);
                    sleep(backoff.next(&*self.seams.rng)).await;
                }
            }
        }
    }

    /// `confirmed` is the bundle that this node has completely followed.
    async fn turn(&self, confirmed: &mut Option<TrustBundle>) -> Result<()> {
        let request = http::Request::get(AUTHORITIES).body(Vec::new())?;
        let data = match self.api.request::<Value>(request).await {
            Ok(mut map) => map["data"].take(),
            Err(error) if errors::is_not_found(&error) || errors::is_forbidden(&error) => {
                // Normal if the authorities were never rotated.
                ensure!(
                    confirmed.is_none(),
                    "keeping the current authorities: {AUTHORITIES} or its role was deleted"
                );
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };
        let bundle = self
            .trust(serde_json::from_value(data).unwrap_or_default())
            .await?;
        let signer = bundle.active.as_str();
        let generation = bundle.generation.as_str();
        let is_new = confirmed.as_ref() != Some(&bundle);
        self.renew(signer).await?;
        if is_new {
            let (disk, file, stored) = (
                self.seams.disk.clone(),
                self.generation_file(),
                generation.to_string(),
            );
            self.tasks
                .blocking(move || disk.write_atomic(&file, stored.as_bytes()))
                .await?;
        }
        let trusted = Pin::of(&self.tell_agent(generation)?);
        let has_signer = Pin::of(signer.as_bytes())
            .iter()
            .all(|pin| trusted.contains(pin));
        ensure!(
            has_signer,
            "client-ca-file lacks the cluster's new CA: add ca.crt of {AUTHORITIES}"
        );
        let trusted = Pin::of(bundle.authorities.as_bytes()).len().to_string();
        let confirmation = json!({GENERATION_ANNOTATION: generation, TRUST_ANNOTATION: trusted});
        if is_new {
            sleep(RELOAD_DELAY).await;
            self.confirm(&confirmation).await?;
            tracing::info!(
                generation,
                "updated the node's trust and client certificate"
            );
            *confirmed = Some(bundle);
        } else if !self.is_confirmed(&confirmation).await? {
            self.confirm(&confirmation).await?;
        }
        Ok(())
    }

    /// Verifies a bundle, and replaces the kubeconfig's authorities with it.
    async fn trust(&self, signed: SignedBundle) -> Result<TrustBundle> {
        let current = match Config::kubeconfig(&self.kubeconfig, None, &*self.seams.disk)?.ca {
            Some(Source::File(path)) => self.seams.disk.read_text(&path)?.into_bytes(),
            Some(Source::Bytes(pem)) => pem,
            None => Vec::new(),
        };
        let bundle = signed.verify(
            &current,
            self.seams.disk.read_text(&self.certificate)?.as_bytes(),
        );
        let bundle = bundle
            .with_context(|| format!("keeping the current authorities: rejected {AUTHORITIES}"))?;
        let authorities = bundle.authorities.clone().into_bytes();
        api::tls::Authorities::from_pem(&authorities).map_err(anyhow::Error::msg)?;
        let path = self.kubeconfig.clone();
        self.tasks
            .blocking(move || kubeconfig::set_authority(&path, &authorities))
            .await?;
        Ok(bundle)
    }

    async fn renew(&self, signer: &str) -> Result<()> {
        let is_current = || {
            anyhow::Ok(is_issued_by(
                self.seams.disk.read_text(&self.certificate)?.as_bytes(),
                signer.as_bytes(),
            ))
        };
        if !is_current()? {
            let key = NodeKey::generate(&self.node)?;
            certificate::obtain(key, &self.api, &self.certificate).await?;
            ensure!(
                is_current()?,
                "the new client certificate is from another CA"
            );
        }
        Ok(())
    }

    /// Returns the client CA that the agent now has.
    fn tell_agent(&self, generation: &str) -> Result<Vec<u8>> {
        let client_ca = agent::client_ca(
            self.client_ca_file.as_deref(),
            &self.kubeconfig,
            &*self.seams.disk,
        )?;
        self.updates.set(ClusterKeys {
            client_ca: client_ca.clone(),
            generation: generation.into(),
        });
        Ok(client_ca)
    }

    /// A restore, or a deletion of the Node, loses the confirmation.
    async fn is_confirmed(&self, confirmation: &Value) -> Result<bool> {
        let path = format!("/api/v1/nodes/{}?resourceVersion=0", self.node);
        let node = self
            .api
            .request::<Value>(http::Request::get(path).body(Vec::new())?)
            .await;
        let node = node.context("cannot read the Node")?;
        let has = |key: &&str| node["metadata"]["annotations"][key] == confirmation[key];
        Ok([GENERATION_ANNOTATION, TRUST_ANNOTATION].iter().all(has))
    }

    async fn confirm(&self, confirmation: &Value) -> Result<()> {
        let patch = json!({"metadata": {"annotations": confirmation}});
        let request = http::Request::patch(format!("/api/v1/nodes/{}", self.node))
            .header(CONTENT_TYPE, "application/merge-patch+json")
            .body(serde_json::to_vec(&patch)?)?;
        let patched = self.api.request::<Value>(request).await;
        patched.map(drop).context("cannot annotate the Node")
    }

    /// Keeps the generation across restarts, which would otherwise renew every token.
    fn generation_file(&self) -> PathBuf {
        self.certificate.with_extension("generation")
    }
}
