//! Whether a running master or node is ready. The error says what is missing.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use controllers::node::Node;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::client::Body;

use crate::base::access::Cluster;
use crate::base::client::Client;
use crate::base::this_master::ThisMaster;
use crate::commands::node_setup::NodeSetup;
use crate::roles::own_node::ROLE_LABEL;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// A master is ready when its own API server is, and its store member votes unless it is a read replica.
pub(super) struct MasterProbe {
    master: ThisMaster,
    api: kube::Client,
    store: Client,
    _cluster: Cluster,
}

impl MasterProbe {
    pub(super) async fn new(dir: &Path) -> Result<MasterProbe> {
        let master = ThisMaster::open(dir)?;
        let (cluster, api) = (master.cluster().await?, &master.config.api);
        let url = api
            .advertise_api_urls
            .first()
            .unwrap_or(&api.listen_api_url);
        Ok(MasterProbe {
            api: cluster.of_one(&url.to_string(), CONNECT_TIMEOUT)?,
            store: Client::new(&master.connection())?,
            _cluster: cluster,
            master,
        })
    }

    pub(super) async fn check(&self) -> Result<()> {
        let request = http::Request::get("/readyz").body(Body::empty())?;
        let response = self
            .api
            .send(request)
            .await
            .context("cannot reach its API server")?;
        let status = response.status();
        let body = response.into_body().collect_bytes().await?;
        let body = String::from_utf8_lossy(&body);
        let failing = Vec::from_iter(body.lines().filter(|line| !line.starts_with("[+]")));
        ensure!(
            status.is_success(),
            "/readyz answers {status}: {}",
            failing.join("; ")
        );
        let (own, members) = (&self.master.config.store, self.store.members().await?);
        let is_voter = members
            .iter()
            .any(|one| one.name == own.name && !one.is_learner);
        ensure!(
            is_voter || own.learner,
            "its store member is not a voter yet"
        );
        Ok(())
    }
}

/// A node is ready when pods can be scheduled to it.
pub(super) struct NodeProbe<'a> {
    node: &'a NodeSetup,
    /// When the command started the agent. The Node may be Ready from an earlier run, so the Lease must be newer; its
    /// time is from this machine's clock.
    started: Option<Timestamp>,
    api: kube::Client,
    _cluster: Cluster,
}

impl<'a> NodeProbe<'a> {
    pub(super) async fn new(
        dir: &Path,
        node: &'a NodeSetup,
        started: Option<Timestamp>,
    ) -> Result<NodeProbe<'a>> {
        let cluster = Cluster::open(&[dir.join(deploy::node::KUBECONFIG)], None).await?;
        Ok(NodeProbe {
            node,
            started,
            api: cluster.client()?,
            _cluster: cluster,
        })
    }

    pub(super) async fn check(&self) -> Result<()> {
        let (nodes, name) = (Api::<Node>::all(self.api.clone()), self.node.name());
        let leases = Api::<Lease>::namespaced(self.api.clone(), "kube-node-lease");
        let lease = leases
            .get_opt(name)
            .await
            .context("cannot read its Lease")?;
        let node = nodes.get_opt(name).await.context("cannot read its Node")?;
        let node = node.context("it has not registered its Node")?;
        if let Some(network) = node.condition("NetworkUnavailable") {
            let cause = network.message.as_deref().unwrap_or("no message");
            ensure!(
                network.status != "True",
                "its network is unavailable: {cause}"
            );
        }
        let reason = node
            .condition("Ready")
            .and_then(|ready| ready.message.as_deref());
        ensure!(
            node.is_ready(),
            "its Node is NotReady: {}",
            reason.unwrap_or("no status")
        );
        let renewed = lease.and_then(|lease| Some(lease.spec?.renew_time?.0));
        ensure!(renewed >= self.started, "it has not renewed its Lease");
        for taint in [
            "node.kubernetes.io/not-ready",
            "node.kubernetes.io/unreachable",
            "node.kubernetes.io/network-unavailable",
        ] {
            ensure!(
                !node.has_taint(taint, "NoSchedule"),
                "the controllers have not removed the taint {taint}"
            );
        }
        ensure!(
            node.has_label(ROLE_LABEL) || !self.node.has_master(),
            "the master has not set the label {ROLE_LABEL}"
        );
        Ok(())
    }
}
