//! The certificate by which a node speaks for itself: asked for when it joins, and anew before it ends, as
//! kubelets do it.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::remote::{Config, Remote, Source};
use client::{Identity, errors};
use deploy::files;
use deploy::pki::{NodeKey, Validity};
use kube::Client;
use seams::metrics::Counter;
use seams::{Backoff, Duty, Evidence, Seams, Tasks};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::roles::process::{Process, own_file};

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

/// How long the signature may take.
const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(500);
/// Polls back off to this fraction of the time waited so far: without a signer, all nodes that are due poll.
const PAUSE_DIVISOR: u32 = 10;

/// Between two looks at the clock, which may jump.
const LOOK: Duration = Duration::from_secs(60);
/// Between two attempts to renew, after failures more and more. The alert KubeletClientCertificateRenewalErrors needs a
/// failure in every five minutes.
const RETRY: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(90));

/// Has a key of a node certified, and keeps both in one file.
pub(crate) async fn obtain(key: NodeKey, api: &Client, file: &Path) -> Result<()> {
    let made = submit(&key, api, "").await?;
    let name = made["metadata"]["name"].as_str().unwrap_or_default();
    let certificate = signed(api, &format!("{REQUESTS}/{name}")).await?;
    if Validity::of(file).is_ok_and(|old| old.contains(SystemTime::now())) {
        let kept = std::fs::read(file)
            .and_then(|old| files::replace(&previous(file), &old, files::SECRET));
        kept.with_context(|| format!("cannot keep a copy of {}", file.display()))?;
    }
    Ok(key.keep(&certificate, file)?)
}

/// Fails if the node's name belongs to another machine. Nothing is created.
pub(crate) async fn check_name(key: &NodeKey, api: &Client) -> Result<()> {
    submit(key, api, "?dryRun=All").await.map(drop)
}

async fn submit(key: &NodeKey, api: &Client, query: &str) -> Result<Value> {
    let body = json!({
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"generateName": "node-csr-"},
        "spec": {
            "request": STANDARD.encode(&key.request),
            "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
            "usages": ["digital signature", "client auth"],
        },
    });
    let request = http::Request::post(format!("{REQUESTS}{query}"))
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(serde_json::to_vec(&body)?)?;
    let made = api.request(request).await;
    made.context("cannot request the node's certificate")
}

/// The certificate before the current one. It authenticates the next request if a signer whose clock was ahead issued
/// the current one.
fn previous(file: &Path) -> PathBuf {
    file.with_added_extension("previous")
}

async fn signed(api: &Client, path: &str) -> Result<Vec<u8>> {
    let started = Instant::now();
    loop {
        let request: Value = api
            .request(http::Request::get(path).body(Vec::new())?)
            .await?;
        if let Some(certificate) = request["status"]["certificate"].as_str() {
            return Ok(STANDARD.decode(certificate)?);
        }
        let conditions = request["status"]["conditions"].as_array();
        for condition in conditions.into_iter().flatten() {
            if let Some(kind @ ("Denied" | "Failed")) = condition["type"].as_str() {
                bail!(
                    "the CertificateSigningRequest was rejected ({kind}): {}",
                    condition["message"]
                );
            }
        }
        if started.elapsed() > PATIENCE {
            bail!("{path} was not signed in time: check that a controller manager is running");
        }
        sleep(PAUSE.max(started.elapsed() / PAUSE_DIVISOR)).await;
    }
}

const DUTY: Duty = Duty::new("node-certificate", "renew the node's client certificate")
    .remedy("check its request with `kubectl get csr` before the certificate expires");

/// Renews the certificate that a node's own kubeconfig names until the tasks end, if it is one that
/// [`obtain`] keeps. Clients read the file again by themselves.
pub(crate) fn renew(node: &str, kubeconfig: &Path, process: &Process) -> Result<()> {
    let seams = process.seams.clone();
    let config = Config::kubeconfig(kubeconfig, None, &*seams.disk)?;
    let Some(file) = own_file(&config).map(Path::to_path_buf) else {
        return Ok(());
    };
    super::enrolment::start(node, &file, process);
    let renewal = Renewal {
        node: node.into(),
        api: process.access.client(&Identity::Component, None),
        // Nodes that joined together do not come back together.
        share: 0.7 + 0.2 * seams.rng.below(1000) as f64 / 1000.0,
        failures: super::certificate_metrics::publish(file.clone(), &seams),
        file,
        kubeconfig: kubeconfig.to_path_buf(),
        tasks: process.tasks.clone(),
        seams,
    };
    let stop = process.tasks.token();
    process.tasks.core(DUTY, |evidence| async move {
        stop.run_until_cancelled(renewal.run(evidence)).await;
    });
    Ok(())
}

struct Renewal {
    node: String,
    api: Client,
    file: PathBuf,
    kubeconfig: PathBuf,
    tasks: Tasks,
    /// The part of its life after which a certificate is renewed.
    share: f64,
    failures: Counter,
    seams: Seams,
}

impl Renewal {
    async fn run(self, evidence: Evidence) {
        let mut backoff = Backoff::new(RETRY.0, RETRY.1);
        loop {
            let wait = match evidence.attempt(self.turn()).await {
                Ok(wait) => {
                    backoff.reset();
                    wait
                }
                Err(_) => {
                    self.failures.inc();
                    backoff.next(&*self.seams.rng)
                }
            };
            sleep(wait).await;
        }
    }

    /// Renews the certificate if that is due; yields when to look again.
    async fn turn(&self) -> Result<Duration> {
        let validity = Validity::of(&self.file)?;
        // If the API accepts it, this machine's clock is behind.
        if self.seams.clock.wall() < validity.from && self.is_rejected().await {
            self.replace_early().await?;
            return Ok(RETRY.0);
        }
        let due = due(&validity, self.share);
        if let Ok(left) = due.duration_since(self.seams.clock.wall()) {
            return Ok(left.clamp(PAUSE, LOOK));
        }
        obtain(NodeKey::generate(&self.node)?, &self.api, &self.file).await?;
        tracing::info!("renewed the node's client certificate");
        // One that lives for minutes may be due at once.
        Ok(RETRY.0)
    }

    async fn is_rejected(&self) -> bool {
        let response = timeout(PATIENCE, self.api.list_core_api_versions()).await;
        let Ok(Err(error)) = response else {
            return false;
        };
        errors::status(&error).is_some_and(|status| status.code == 401)
    }

    /// Replaces a certificate that is not yet valid.
    async fn replace_early(&self) -> Result<()> {
        let tasks = self.tasks.child();
        let obtained = async {
            let source = || Source::File(previous(&self.file));
            let config = Config {
                certificate: Some((source(), source())),
                ..Config::kubeconfig(&self.kubeconfig, None, &*self.seams.disk)?
            };
            let access = Remote::access("trireme", &config, &self.seams, &tasks)?;
            let api = access.client(&Identity::Component, None);
            obtain(NodeKey::generate(&self.node)?, &api, &self.file).await
        };
        let obtained = obtained.await;
        tasks.shutdown().await;
        obtained.context(
            "it is not yet valid, and the previous one failed too; if this lasts, join again",
        )?;
        ensure!(
            Validity::of(&self.file)?.contains(self.seams.clock.wall()),
            "the new one is not valid either: check the clocks of the masters and of this node"
        );
        tracing::info!("replaced a client certificate that was not yet valid");
        Ok(())
    }
}

fn due(validity: &Validity, share: f64) -> SystemTime {
    let life = validity.until.duration_since(validity.from);
    validity.from + life.unwrap_or_default().mul_f64(share)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_late_in_its_life() {
        let at = |days: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(days * 24 * 3600);
        let year = Validity {
            from: at(100),
            until: at(200),
        };
        assert_eq!(due(&year, 0.75), at(175));
    }
}
