//! Where the kubelet of a node is, and what it can do.

use api::doc::{Doc, Node};
use api::status::Status;
use apiserver_access::outbound::backend::{Location, Peer};
use apiserver_access::outbound::node_identity::{AUTHORITIES, NodeIdentity};
use apiserver_access::outbound::tunnels::OnNode;
use apiserver_protocol::error::Outcome;

use super::{object, unknown};
use crate::registry::{Call, Context};

/// Where kubelets listen that do not say.
const PORT: i64 = 10250;
/// Nodes that declare this take WebSockets as clients send them.
const WEBSOCKETS: &str = "ExtendWebSocketsToKubelet";

/// Whether a Node is hollow. The addresses of hollow nodes are made up, so they are never dialled.
pub(crate) fn is_hollow(node: &Doc) -> bool {
    let path = ["status", "nodeInfo", "containerRuntimeVersion"];
    node.root().text(&path).starts_with("hollow://")
}

/// How a node is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kubelet {
    /// Its preferred address.
    pub host: String,
    /// The kubelet's port.
    pub port: String,
    /// It takes WebSockets as clients send them.
    pub takes_websockets: bool,
    /// Its address for the node's tunnel, which takes no names.
    pub(super) on_node: Option<OnNode>,
    /// How its certificate is verified.
    peer: Peer,
}

impl Kubelet {
    /// The kubelet of a node.
    ///
    /// # Errors
    ///
    /// If there is no such node, or it is hollow or has no address that may be used.
    pub async fn find(call: &Call<'_>, name: &str) -> Outcome<Self> {
        let node = object(call, "nodes", "", name).await?;
        if is_hollow(&node) {
            let message = format!(
                "node {name} is hollow: it runs no containers, so logs, exec, attach, port-forward and proxy \
                 need a real node (in a local cluster: `trireme dev --nodes N`, as root)"
            );
            return Err(Status::bad_request(message).into());
        }
        Self::of_node(call.context, &node).map_err(unknown)
    }

    /// The kubelet of a Node object.
    ///
    /// # Errors
    ///
    /// If the node has no address that may be used.
    pub(crate) fn of_node(context: &Context, node: &Doc) -> Result<Self, String> {
        let mut kubelet = Self::of(node, context.backends.address_types())?;
        let authorities = || {
            if let Some(own) = context.backends.node_authorities() {
                return String::clone(&own);
            }
            let objects = context.objects();
            let map = objects.get("", "configmaps", "kube-system", AUTHORITIES);
            let pem = map.map(|map| map.doc().root().text(&["data", "ca.crt"]).to_string());
            pem.unwrap_or_default()
        };
        if let Some(identity) = NodeIdentity::announced(node, authorities) {
            kubelet.peer = Peer::Node(identity);
        }
        Ok(kubelet)
    }

    fn of(node: &Doc, address_types: &[String]) -> Result<Self, String> {
        let root = node.root();
        let list = |path: &[&str]| root.path(path).into_iter().flat_map(Node::children);
        let addresses = || list(&["status", "addresses"]);
        let of_type = |wanted: &String| addresses().find(|one| one.text(&["type"]) == wanted);
        let Some(address) = address_types.iter().find_map(of_type) else {
            let known: Vec<String> = addresses()
                .map(|one| format!("{{{} {}}}", one.text(&["type"]), one.text(&["address"])))
                .collect();
            let known = known.join(" ");
            return Err(format!(
                "no preferred addresses found; known addresses: [{known}]"
            ));
        };
        let port = root.path(&["status", "daemonEndpoints", "kubeletEndpoint", "Port"]);
        let port = port.and_then(Node::as_i64).filter(|port| *port > 0);
        let mut features = list(&["status", "declaredFeatures"]);
        let name = root.text(&["metadata", "name"]);
        let internal = addresses().find(|one| one.text(&["type"]) == "InternalIP");
        Ok(Self {
            on_node: internal.and_then(|one| OnNode::new(name, one.text(&["address"]))),
            host: address.text(&["address"]).to_string(),
            port: port.unwrap_or(PORT).to_string(),
            takes_websockets: features.any(|feature| feature.as_str() == Some(WEBSOCKETS)),
            peer: Peer::Kubelet(name.to_string()),
        })
    }

    /// A path of the kubelet.
    pub fn location(&self, path: String, query: String) -> Location {
        Location {
            tls: Some(self.peer.clone()),
            host: self.host.clone(),
            port: self.port.clone(),
            on_node: self.on_node.clone(),
            path,
            query,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS_TYPES: [&str; 3] = ["Hostname", "InternalIP", "ExternalIP"];

    fn of(status: &str) -> Result<Kubelet, String> {
        let node = Doc::literal(&format!(r#"{{"status":{status}}}"#));
        Kubelet::of(&node, &ADDRESS_TYPES.map(str::to_string))
    }

    #[test]
    fn addresses_are_preferred_by_type() {
        let kubelet = of(
            r#"{"addresses":[{"type":"ExternalIP","address":"1.2.3.4"},{"type":"InternalIP","address":"10.0.0.1"},
            {"type":"Hostname","address":"n"},{"type":"Hostname","address":"m"}],
            "daemonEndpoints":{"kubeletEndpoint":{"Port":9}},"declaredFeatures":["A","ExtendWebSocketsToKubelet"]}"#,
        )
        .unwrap();
        assert_eq!((&*kubelet.host, &*kubelet.port), ("n", "9"));
        assert!(kubelet.takes_websockets);
        let kubelet = of(r#"{"addresses":[{"type":"ExternalIP","address":"::1"}]}"#).unwrap();
        assert!(!kubelet.takes_websockets);
        let location = kubelet.location("/a b".into(), "x=1".into());
        assert_eq!(location.url(), "https://[::1]:10250/a%20b?x=1");
    }

    #[test]
    fn a_node_needs_an_address() {
        let error = of(r#"{"addresses":[{"type":"X","address":"a"},{"type":"Y","address":"b"}]}"#);
        let want = "no preferred addresses found; known addresses: [{X a} {Y b}]";
        assert_eq!(error.unwrap_err(), want);
        let want = "no preferred addresses found; known addresses: []";
        assert_eq!(of("{}").unwrap_err(), want);
    }
}
