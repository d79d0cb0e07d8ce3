//! Whether a running master or node is ready. The error says what is missing.

use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use controllers::node::{CONTROL_PLANE_LABEL, Node};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::ListParams;
use kube::client::Body;

use crate::base::access::Cluster;
use crate::base::client::Client;
use crate::base::this_master::ThisMaster;
use crate::commands::node_setup::NodeSetup;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The time that the DaemonSet of an installed CNI plugin gets to place a pod on a new node.
const CNI_POD_TIMEOUT: Duration = Duration::from_secs(10);

/// A state in which `--start` stops waiting for a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeState {
    Ready,
    /// It stays NotReady until the user installs a CNI plugin, which needs the running cluster.
    LacksCni,
}

/// A master is ready when its own API server is, and its store member votes unless it is a spare or a read replica.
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
        check_readyz(&self.api).await?;
        let own = &self.master.config.store;
        // A read replica does not list the members.
        if own.learner {
            return Ok(());
        }
        check_voter_or_spare(&self.store, &own.name).await
    }
}

async fn check_voter_or_spare(client: &Client, name: &str) -> Result<()> {
    let mut members = client.members().await?;
    members.retain(|one| one.name == name);
    if members.iter().all(|one| one.is_learner) {
        let spares = services::spares::Record::read(&client.store).await?;
        let displaced = client.displaced(&members).await?;
        ensure!(
            members
                .iter()
                .any(|one| spares.is_spare(one) && !displaced.contains(&one.id)),
            "its store member is not a voter or a spare yet"
        );
    }
    Ok(())
}

/// Fails with the failing checks of an API server.
pub(crate) async fn check_readyz(api: &kube::Client) -> Result<()> {
    let request = http::Request::get("/readyz").body(Body::empty())?;
    let response = api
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
    Ok(())
}

/// A node is ready when pods can be scheduled to it.
pub(super) struct NodeProbe<'a> {
    node: &'a NodeSetup,
    /// When the command started the agent. The Node may be Ready from an earlier run, so the Lease must be newer; its
    /// time is from this machine's clock.
    started: Option<Timestamp>,
    without_network_since: OnceLock<Instant>,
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
            without_network_since: OnceLock::new(),
            api: cluster.client()?,
            _cluster: cluster,
        })
    }

    pub(super) async fn check(&self) -> Result<NodeState> {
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
        let renewed = lease.and_then(|lease| Some(lease.spec?.renew_time?.0));
        if renewed >= self.started && self.lacks_cni(reason.unwrap_or_default()).await? {
            return Ok(NodeState::LacksCni);
        }
        ensure!(
            node.is_ready(),
            "its Node is NotReady: {}",
            reason.unwrap_or("no status")
        );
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
            node.has_label(CONTROL_PLANE_LABEL) || !self.node.has_master(),
            "the master has not set the label {CONTROL_PLANE_LABEL}"
        );
        Ok(NodeState::Ready)
    }

    /// Whether only the pod network is missing, and the node has no pod that could install it.
    async fn lacks_cni(&self, reason: &str) -> Result<bool> {
        if !self.node.has_other_cni()
            || !reason.starts_with("container runtime network not ready")
            || self
                .without_network_since
                .get_or_init(Instant::now)
                .elapsed()
                < CNI_POD_TIMEOUT
        {
            return Ok(false);
        }
        let own = ListParams::default().fields(&format!("spec.nodeName={}", self.node.name()));
        let pods = Api::<Pod>::all(self.api.clone()).list(&own).await;
        let pods = pods.context("cannot list its pods")?;
        let mut specs = pods.into_iter().filter_map(|pod| pod.spec);
        Ok(!specs.any(|spec| spec.host_network == Some(true)))
    }
}

#[cfg(test)]
mod tests {
    use apiserver::testing::until;
    use raft_store::Store;
    use raft_store::member::config::Start;
    use raft_store::member::{Config, Member};
    use raft_store::pb::etcdserverpb::PutRequest;
    use seams::Seams;
    use serde_json::json;
    use services::spares::Record;

    use super::*;
    use crate::cli::Connection;

    /// Starts one of two founders.
    async fn start(dir: &Path, base: u16, at: u16) -> Member {
        let address = |at: u16| format!("127.0.0.1:{}", base + at);
        let founder = |at: u16| (format!("m{at}"), vec![format!("http://{}", address(at))]);
        let (name, urls) = founder(at);
        let start = Start::New {
            members: (0..2).map(founder).collect(),
            token: "test".into(),
        };
        let mut config = Config::new(&name, dir.join(&name), start);
        config.listen_peer = vec![address(at)];
        config.listen_client = vec!["127.0.0.1:0".into()];
        config.advertise_peer = urls;
        config.limits.log_segment_bytes = 4 << 20;
        config.limits.reserve_bytes = 0;
        Member::start(config, Seams::real()).await.unwrap()
    }

    /// In a cluster with spares, the record also lists the masters that vote.
    async fn register(member: &Member, master: u64) {
        let mut record = Record::default();
        record.masters.insert(master, 60);
        let stored = json!({ "format": 1, "cluster": member.cluster_id(), "value": record });
        let put = PutRequest {
            key: "/trireme/spares".into(),
            value: stored.to_string().into(),
            ..PutRequest::default()
        };
        until("the record is stored", || async {
            member.put(put.clone(), Default::default()).await.is_ok()
                && member.read_barrier().await.is_ok()
        })
        .await;
        assert_eq!(Record::read(member).await.unwrap(), record);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_displaced_master_is_not_ready_as_a_spare() {
        let dir = tempfile::tempdir().unwrap();
        let base = seams::reserve_ports(2).unwrap();
        let (kept, lost) = tokio::join!(start(dir.path(), base, 0), start(dir.path(), base, 1));
        until("both members have names", || async {
            kept.members_now()
                .iter()
                .filter(|one| !one.name.is_empty())
                .count()
                == 2
        })
        .await;
        register(&kept, lost.id()).await;
        lost.shutdown().await;
        until("m1 is displaced", || async {
            if let Ok(plan) = kept.plan_takeover().await {
                // An interrupted attempt is repeated.
                let _ = kept.take_over(&plan, false).await;
            }
            kept.takeover_status().displaced == ["m1"]
        })
        .await;

        let connection = Connection {
            endpoints: vec![format!("http://{}", kept.client_addresses()[0])],
            ..Connection::default()
        };
        let client = Client::new(&connection).unwrap();
        check_voter_or_spare(&client, "m0").await.unwrap();
        let error = check_voter_or_spare(&client, "m1").await.unwrap_err();
        assert!(error.to_string().contains("not a voter"), "{error:#}");
        kept.shutdown().await;
    }
}
