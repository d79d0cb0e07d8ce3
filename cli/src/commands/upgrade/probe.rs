//! The installer's readiness checks, from outside the process that it has started.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::remote::shown::member_certificate;
use controllers::node::Node;
use deploy::config::{self, NodeConfig, Sources, StandaloneStoreConfig};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use seams::Seams;
use upgrader::{Probe, Role, Service};

use crate::base::access::Cluster;
use crate::base::output::chain;
use crate::base::this_master::ThisMaster;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Readiness {
    api: Option<(kube::Client, Cluster)>,
    /// The first renewal of the node's Lease that was seen. It may be the previous process's.
    first_renewal: Option<Option<Timestamp>>,
}

impl Probe for Readiness {
    async fn problem(&mut self, service: &Service) -> Option<String> {
        let sources = Sources {
            file: Some(service.config.clone()),
            ..Sources::default()
        };
        let checked = match service.role {
            Role::Server => self.master(service).await,
            Role::Store => store(&sources).await,
            Role::Node => self.node(&sources).await,
        };
        checked.err().map(|error| chain(&error))
    }
}

impl Readiness {
    async fn master(&mut self, service: &Service) -> Result<()> {
        let api = self.api(async || {
            let master = ThisMaster::open(service.config.parent().unwrap_or(&service.config))?;
            let (cluster, api) = (master.cluster().await?, &master.config.api);
            let url = api
                .advertise_api_urls
                .first()
                .unwrap_or(&api.listen_api_url);
            Ok((cluster.of_one(&url.to_string(), CONNECT_TIMEOUT)?, cluster))
        });
        let api = api.await?;
        crate::commands::start::check_readyz(&api).await
    }

    async fn node(&mut self, sources: &Sources) -> Result<()> {
        let config: NodeConfig = config::load(sources)?;
        let name = config
            .hostname_override
            .context("its file does not set hostname-override")?;
        let kubeconfig = config
            .process
            .kubeconfig
            .context("its file does not set kubeconfig")?;
        let api = self.api(async || {
            let cluster = Cluster::open(&[kubeconfig], None).await?;
            Ok((cluster.client()?, cluster))
        });
        let api = api.await?;
        let lease = Api::<Lease>::namespaced(api.clone(), "kube-node-lease")
            .get(&name)
            .await;
        let renewal = lease
            .context("cannot read its Lease")?
            .spec
            .and_then(|spec| Some(spec.renew_time?.0));
        ensure!(
            *self.first_renewal.get_or_insert(renewal) != renewal,
            "it has not renewed its Lease"
        );
        let node = Api::<Node>::all(api)
            .get(&name)
            .await
            .context("cannot read its Node")?;
        let message = |condition| {
            node.condition(condition)
                .and_then(|one| one.message.as_deref())
                .unwrap_or("no message")
        };
        ensure!(
            node.is_ready(),
            "its Node is NotReady: {}",
            message("Ready")
        );
        let has_network = node
            .condition("NetworkUnavailable")
            .is_none_or(|one| one.status != "True");
        ensure!(
            has_network,
            "its network is unavailable: {}",
            message("NetworkUnavailable")
        );
        Ok(())
    }

    async fn api(
        &mut self,
        connect: impl AsyncFnOnce() -> Result<(kube::Client, Cluster)>,
    ) -> Result<kube::Client> {
        let connection = match self.api.take() {
            Some(connection) => connection,
            None => connect().await?,
        };
        Ok(self.api.insert(connection).0.clone())
    }
}

/// A witness serves only its peers. Its unit is active once it has caught up with them.
async fn store(sources: &Sources) -> Result<()> {
    let config: StandaloneStoreConfig = config::load(sources)?;
    let url = config
        .store
        .initial_advertise_peer_urls
        .first()
        .context("it has no peer URL")?;
    let shown = member_certificate(&url.authority(), &*Seams::real().net).await;
    shown.map(drop).context("its peer port does not respond")
}
