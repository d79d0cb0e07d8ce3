//! Reads how masters and nodes enforce NetworkPolicies, for `status` and `explain connection`.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use api::doc::Doc;
use api::values::ip::{self, Cidr};
use client::errors;
use controllers::node::Node;
use http::Request;
use network_policy::Mode;
use network_policy::report::{self, NodeStatus};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::timeout;

/// The mode of the built-in pod network, on a Node that runs it.
pub(super) const POD_NETWORK: &str = "trireme.io/pod-network";
/// The command for a cluster that `trireme init` made.
pub(super) const ENFORCE: &str = "trireme config set network-policy=enforce";
/// Nodes that are asked for their reports at once.
pub(super) const PARALLEL: usize = 32;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// One master's setting.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Setting {
    pub(super) mode: Mode,
    /// Only administrators get these.
    #[serde(default)]
    pub(super) errors: Vec<UnusablePolicy>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct UnusablePolicy {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) error: String,
}

/// The software that is responsible for a node's policies, by the Node's annotations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Enforcer {
    /// `None` is a missing status, or one of a later release.
    Agent(Option<NodeStatus>),
    /// Another CNI plugin, or a hollow node.
    Other,
}

impl Enforcer {
    pub(super) fn of(node: &Node) -> Self {
        let value = |key: &str| node.annotation(key).filter(|value| !value.is_empty());
        match (value(POD_NETWORK), value(report::ANNOTATION)) {
            (None, _) => Self::Other,
            (Some(_), status) => Self::Agent(status.and_then(NodeStatus::parse)),
        }
    }

    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::Agent(Some(NodeStatus::Enforce)) => "the agent enforces policies",
            Self::Agent(Some(NodeStatus::Audit)) => "the agent only audits policies",
            Self::Agent(Some(NodeStatus::Off)) => "policies are switched off",
            Self::Agent(Some(NodeStatus::Unsupported)) => "no master sends policies to the agent",
            Self::Agent(Some(NodeStatus::Pending)) => "the agent has not received the policies",
            Self::Agent(Some(NodeStatus::Failed)) => "the agent cannot load the rules",
            Self::Agent(None) => "the agent's state is unknown",
            Self::Other => {
                "the built-in pod network is not in use, so enforcement is up to the CNI plugin"
            }
        }
    }
}

/// `None` from a server without the setting, such as kube-apiserver.
pub(super) async fn setting(client: &kube::Client) -> Result<Option<Setting>> {
    match send(client, network_policy::MODE_PATH).await? {
        Ok(setting) => Ok(Some(setting)),
        Err(error) if errors::status(&error).is_some_and(|one| matches!(one.code, 403 | 404)) => {
            Ok(None)
        }
        Err(error) => Err(anyhow!(errors::message(&error))),
    }
}

/// Needs `get` on `nodes/proxy`.
pub(super) async fn node_report(client: &kube::Client, node: &Node) -> Result<report::Report> {
    let path = format!("/api/v1/nodes/{}/proxy{}", node.name(), report::PATH);
    get(client, &path)
        .await
        .with_context(|| format!("cannot read the report of node {}", node.name()))
}

pub(super) async fn get<T: DeserializeOwned>(client: &kube::Client, path: &str) -> Result<T> {
    send(client, path)
        .await?
        .map_err(|error| anyhow!(errors::message(&error)))
}

async fn send<T: DeserializeOwned>(
    client: &kube::Client,
    path: &str,
) -> Result<Result<T, kube::Error>> {
    let request = Request::get(path).body(Vec::new())?;
    let response = timeout(REQUEST_TIMEOUT, client.request::<T>(request)).await;
    response.map_err(|_| anyhow!("no response within {REQUEST_TIMEOUT:?}"))
}

/// An object in the form that the policy model parses.
pub(super) fn document(object: &Value) -> Result<Doc> {
    api::codec::json::parse(serde_json::to_vec(object)?).map_err(|error| anyhow!("{error}"))
}

/// The valid ones in a list of addresses.
pub(super) fn addresses(list: &Value) -> Vec<IpAddr> {
    let list = list.as_array().into_iter().flatten();
    list.filter_map(|one| ip::parse(one.as_str()?)).collect()
}

pub(super) fn host_addresses(node: &Node) -> impl Iterator<Item = IpAddr> {
    node.status
        .addresses
        .iter()
        .filter_map(|one| ip::parse(&one.address))
}

/// The node's addresses on its VXLAN or WireGuard device.
pub(super) fn overlay_addresses(node: &Node) -> impl Iterator<Item = IpAddr> {
    pod_ranges(node).map(|range| range.network())
}

pub(super) fn has_address(node: &Node, address: IpAddr) -> bool {
    host_addresses(node)
        .chain(overlay_addresses(node))
        .any(|own| own == address)
}

pub(super) fn is_in_pod_range(node: &Node, address: IpAddr) -> bool {
    pod_ranges(node).any(|range| range.contains(address))
}

fn pod_ranges(node: &Node) -> impl Iterator<Item = Cidr> {
    node.spec
        .pod_cidrs
        .iter()
        .filter_map(|range| Cidr::parse(range))
}
