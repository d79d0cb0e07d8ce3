//! Checks, for a repeated `init` or `join`, that the master or witness on this machine still belongs to its cluster.
//!
//! Only evidence is an error, since a repetition succeeds while the cluster is down.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use client::remote::shown::member_certificate;
use deploy::config::StoreConfig;
use deploy::config::values::Url;
use deploy::keys::authorities::API_CERTIFICATE;
use deploy::master;
use deploy::pki::rotation::is_der_issued_by;
use futures::future::select_ok;
use raft_store::member::Identity;
use raft_store::member::membership::identity::Retired;
use seams::{RealDisk, RealNet};
use tokio::time::timeout;

use crate::base::client::Client;
use crate::base::output::{chain, complain};
use crate::base::this_master::ThisMaster;

/// Enough for one lost SYN and a handshake between continents.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Evidence against the membership.
enum Finding {
    Removed,
    /// The server at this URL has other authorities.
    OtherCluster(Url),
}

/// Checks the member in `dir`. Without the `server` of a `join`, only its own data is read.
pub(super) async fn ensure(dir: &Path, server: Option<&Url>) -> Result<()> {
    match find(dir, server).await {
        Ok(None) => {}
        Ok(Some(Finding::Removed)) => bail!(
            "this machine was removed from its cluster: run `trireme reset`, and then `trireme join`"
        ),
        Ok(Some(Finding::OtherCluster(url))) => bail!(
            "{url} is not the cluster that this machine joined, or this machine missed a rotation of the \
             authorities. If `trireme init` founded a new cluster there by mistake, reset that machine. To move this \
             one, run `trireme reset` here, which may delete the last copy of the former cluster's data"
        ),
        Err(error) => complain(&format!(
            "warning: cannot confirm that this machine is still a member: {}",
            chain(&error)
        )),
    }
    Ok(())
}

async fn find(dir: &Path, server: Option<&Url>) -> Result<Option<Finding>> {
    let this = (!master::is_witness(dir))
        .then(|| ThisMaster::open(dir))
        .transpose()?;
    let store = match &this {
        Some(this) => this.config.store.clone(),
        None => master::witness_settings(dir)?,
    };
    let identity = Identity::load(&RealDisk, &store.data_dir)?;
    if identity
        .as_ref()
        .is_some_and(|own| own.retired == Some(Retired::Removed))
    {
        return Ok(Some(Finding::Removed));
    }
    let Some(server) = server else {
        return Ok(None);
    };
    // A witness has only the peers' CA, and `init --authorities` may have kept the API's.
    let peer = store.join.iter().find(|peer| peer.host == server.host);
    let peer = peer.zip(store.peer_trusted_ca_file.clone());
    let api = this
        .as_ref()
        .map(|_| (server, dir.join("pki").join(API_CERTIFICATE)));
    for (url, authorities) in api.into_iter().chain(peer) {
        if has_other_issuer(url, &authorities).await? {
            return Ok(Some(Finding::OtherCluster(server.clone())));
        }
    }
    // A witness has no credentials to list the members, and a member gets its ID at its first start.
    let Some((this, identity)) = this.zip(identity) else {
        return Ok(None);
    };
    let is_listed = is_listed(&this, &identity, server).await?;
    Ok((!is_listed).then_some(Finding::Removed))
}

/// It needs no token, which may have expired. A server that does not respond is no evidence.
async fn has_other_issuer(url: &Url, authorities: &Path) -> Result<bool> {
    let ours = seams::read_text(authorities)
        .with_context(|| format!("cannot read {}", authorities.display()))?;
    let shown = timeout(
        PROBE_TIMEOUT,
        member_certificate(&url.authority(), &RealNet),
    )
    .await;
    Ok(matches!(shown, Ok(Ok(der)) if !is_der_issued_by(&der, ours.as_bytes())))
}

/// A member that was removed while it was stopped does not know it.
async fn is_listed(this: &ThisMaster, own: &Identity, server: &Url) -> Result<bool> {
    let client = &Client::new(&this.connection())?.impatient()?;
    let endpoints = endpoints(&this.config.store, server)?;
    let lists = endpoints.iter().map(|endpoint| {
        Box::pin(async move { anyhow::Ok(client.of_one(endpoint)?.store.members(true).await?) })
    });
    let (list, _) = select_ok(lists).await?;
    // After a restore in place, this member follows when it starts.
    if list
        .header
        .is_none_or(|header| header.cluster_id != own.cluster_id)
    {
        bail!("the cluster has been restored or recovered since it last ran");
    }
    Ok(list.members.iter().any(|member| member.id == own.member_id))
}

/// This member's client URL, and its port on the hosts that it joined. Never empty.
fn endpoints(store: &StoreConfig, server: &Url) -> Result<Vec<String>> {
    let own = store.advertise_client_urls.first();
    let own = own.context("this master has no client URL")?;
    let at_port = |url: &Url| url.with_port(own.port).to_string();
    Ok([own, server]
        .into_iter()
        .chain(&store.join)
        .map(at_port)
        .collect())
}
