//! The node pool controller's inputs from its master.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use async_trait::async_trait;
use client::bootstrap_token::Token;
use deploy::config::ServerConfig;
use deploy::join::discovery::Pin;
use deploy::join::objects;
use deploy::keys::local::managed_pki;
use deploy::master::local_kubeconfig;
use machines::pools::{self, IssueError, TokenIssuer};
use machines::provider::Join;
use raft_store::member::Member;
use seams::Seams;
use services::join::{apply, publish};

use super::settings;
use crate::base::access::Cluster;

pub(super) fn config(
    config: &ServerConfig,
    join_url: Option<String>,
    member: &Member,
    seams: &Seams,
) -> Result<pools::Config> {
    let dir = managed_pki(&config.api).and_then(Path::parent);
    let advertised = config.api.advertise_api_urls.first();
    let issuer = Issuer {
        kubeconfig: dir.map(local_kubeconfig).filter(|path| path.exists()),
        join_url,
        own_url: advertised.unwrap_or(&config.api.listen_api_url).to_string(),
        root_ca: settings::master_controllers(config, seams)?.root_ca,
    };
    let member = member.clone();
    Ok(pools::Config {
        issuer: Arc::new(issuer),
        scheduler: settings::scheduler(config.control_plane.scheduler_config.as_deref(), seams)?,
        store_id: Arc::new(move || member.cluster_id()),
        tick: pools::Config::TICK,
    })
}

/// Does what `trireme token create` does.
struct Issuer {
    /// A master that `init` or `join` set up has one. Any other uses `own_url` and `root_ca`.
    kubeconfig: Option<PathBuf>,
    join_url: Option<String>,
    own_url: String,
    root_ca: String,
}

impl Issuer {
    /// The API's URL and CA bundle. Both can change while the master runs.
    async fn endpoint(&self) -> Result<(String, Vec<u8>)> {
        let Some(path) = &self.kubeconfig else {
            return Ok((self.own_url.clone(), self.root_ca.clone().into_bytes()));
        };
        let cluster = Cluster::open(std::slice::from_ref(path), None).await?;
        Ok((
            cluster.server().to_string(),
            cluster.authority()?.unwrap_or_default(),
        ))
    }
}

#[async_trait]
impl TokenIssuer for Issuer {
    async fn issue(
        &self,
        client: &kube::Client,
        token: &Token,
        description: &str,
        expiration: &str,
    ) -> Result<Join, IssueError> {
        let (url, authority) = self.endpoint().await?;
        let url = self.join_url.clone().unwrap_or(url);
        // The active authority is the first.
        let pin = Pin::of(&authority).into_iter().next();
        let pin = pin.context("this master has no CA certificate for the API")?;
        apply(client, &objects::token(token, description, expiration)).await?;
        publish(client, &url, &authority, std::slice::from_ref(token)).await?;
        Ok(Join {
            url,
            token: token.to_string(),
            pin: pin.to_string(),
        })
    }
}
