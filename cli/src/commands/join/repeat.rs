//! Decides whether a machine on which `join` runs again is still part of the cluster.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::errors;
use client::remote::{Config, Source};
use deploy::join::discovery::{Found, Pin};
use deploy::keys::authorities::API_CERTIFICATE;
use deploy::pki::Validity;
use tokio::time::timeout;

use crate::commands::discovery::{Discovery, get};
use crate::commands::receipt::{NODE_RECEIPT, Receipt, Repetition};

/// How long a node tries to learn whether it is locked out. A repetition succeeds without the cluster.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Fails unless another secret or URL leads to the cluster of the member in `dir`.
pub(super) async fn ensure_same_cluster(
    discovery: &Discovery,
    dir: &Path,
    earlier: &Receipt,
) -> Result<()> {
    let mut ours = earlier.pins.clone();
    if ours.is_empty() {
        let path = dir.join("pki").join(API_CERTIFICATE);
        let pem =
            seams::read_text(&path).with_context(|| format!("cannot read {}", path.display()))?;
        ours = pins(pem.as_bytes());
    }
    let found = discovery.retry(async |found| Ok(found)).await?;
    ensure!(
        shares_authority(&ours, &found),
        "a master of another cluster already exists in {}: run `trireme reset` first",
        dir.display()
    );
    Ok(())
}

/// Fails if the node in `dir` belongs to another cluster, whose pods it would delete. A first master that is reinstalled
/// with `init` founds an empty cluster with the same URL and secret.
pub(super) fn ensure_node_stays(discovery: &Discovery, dir: &Path, cluster: &str) -> Result<()> {
    let earlier = Receipt::read(&dir.join(NODE_RECEIPT))?.and_then(|receipt| receipt.cluster);
    ensure!(
        earlier.is_none_or(|earlier| earlier == cluster),
        "{} is not the cluster that this node joined: check whether `trireme init` founded a new one there, \
         or run `trireme reset` to move this node",
        discovery.server
    );
    Ok(())
}

/// Whether this command has joined the node in `dir` before, and its credentials are not known to be useless.
pub(super) async fn is_joined(
    discovery: &Discovery,
    dir: &Path,
    receipt: &Receipt,
) -> Result<bool> {
    let Some(earlier) = Receipt::read(&dir.join(NODE_RECEIPT))? else {
        return Ok(false);
    };
    let seams = &discovery.seams;
    // Joining again repairs missing, damaged and expired credentials.
    let is_valid = Validity::of(&dir.join(deploy::node::CERTIFICATE))
        .is_ok_and(|validity| validity.until > seams.clock.wall());
    let own = Config::kubeconfig(&dir.join(deploy::node::KUBECONFIG), None, &*seams.disk);
    let Some(own) = own.ok().filter(|_| is_valid) else {
        return Ok(false);
    };
    let is_accepted = async |found: Found| is_accepted(discovery, &own, &found).await;
    match receipt.compare(&earlier) {
        Repetition::Same => {
            let probe = async { is_accepted(discovery.find().await?).await };
            Ok(!matches!(
                timeout(PROBE_TIMEOUT, probe).await,
                Ok(Ok(false))
            ))
        }
        Repetition::OtherAccess => discovery.retry(is_accepted).await,
        Repetition::Differs(_) => Ok(false),
    }
}

/// Whether the node and the cluster still trust each other, which they do not after a rotation that the node missed, or
/// once another machine has its name.
pub(super) async fn is_accepted(
    discovery: &Discovery,
    own: &Config,
    found: &Found,
) -> Result<bool> {
    if let Some(Source::Bytes(authority)) = &own.ca
        && !shares_authority(&pins(authority), found)
    {
        return Ok(false);
    }
    let api = discovery.connect(&Config {
        servers: vec![discovery.server.clone()],
        ..own.clone()
    })?;
    match get(&api, "/api").await {
        Ok(_) => Ok(true),
        Err(error)
            if errors::status(&error).is_some_and(|status| matches!(status.code, 401 | 403)) =>
        {
            Ok(false)
        }
        Err(error) => Err(error).context("cannot check the node's certificate"),
    }
}

pub(super) fn pins(authority: &[u8]) -> Vec<String> {
    Pin::of(authority).iter().map(Pin::to_string).collect()
}

fn shares_authority(ours: &[String], found: &Found) -> bool {
    pins(&found.authority).iter().any(|pin| ours.contains(pin))
}
