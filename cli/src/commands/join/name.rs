//! How a joining machine shows that a node's name is its own. The API server decides.

use std::path::Path;

use anyhow::Result;
use client::errors;
use client::remote::{Config, Source};
use deploy::join::discovery::Found;
use deploy::pki::NodeKey;
use kube::Client;

use super::repeat::is_accepted;
use crate::commands::discovery::Discovery;
use crate::commands::node_setup::NodeSetup;

/// The client that requests a node's certificate. The machine's own certificate, or that of a kubelet which it
/// replaces, also proves a name whose key the Node does not know. Without one that is accepted, it is the token's.
pub(super) async fn requester(
    node: &NodeSetup,
    dir: &Path,
    discovery: &Discovery,
    found: &Found,
) -> Result<Client> {
    let own = dir.join(deploy::node::CERTIFICATE);
    for file in [own, node.kubelet_certificate()] {
        if !NodeKey::is_of(&file, node.name()).unwrap_or(false) {
            continue;
        }
        let config = Config {
            servers: vec![discovery.server.clone()],
            ca: Some(Source::Bytes(found.authority.clone())),
            certificate: Some((Source::File(file.clone()), Source::File(file))),
            ..Config::default()
        };
        match is_accepted(discovery, &config, found).await {
            Ok(true) => return discovery.connect(&config),
            Err(error) if error.downcast_ref().is_some_and(errors::is_transient) => {
                return Err(error);
            }
            Ok(false) | Err(_) => {}
        }
    }
    discovery.client(found)
}
