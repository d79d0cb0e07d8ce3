//! The HTTP/1.1 request that opens a tunnel.

use http::header::{CONNECTION, UPGRADE};
use http::{HeaderMap, HeaderValue};

/// The path at which a node opens its tunnel.
pub const NODE_PATH: &str = "/trireme/tunnel";
/// The path at which a master opens a relay to a node's tunnel at another master.
pub const RELAY_PATH: &str = "/trireme/tunnel/relay";
/// The query parameter of both paths that names the node.
pub const NODE_PARAMETER: &str = "node";
/// In the place of a node's name: a *shared relay*, to all tunnels of a master. Earlier releases respond with 404.
pub const ALL_NODES: &str = "";
/// The value of the `Upgrade` header.
pub const PROTOCOL: &str = "trireme-tunnel/1";

/// The escaped query that names a node.
pub fn query(node: &str) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.append_pair(NODE_PARAMETER, node).finish()
}

/// The headers of the request, and of the response that accepts it.
pub fn headers() -> HeaderMap {
    HeaderMap::from_iter([
        (CONNECTION, HeaderValue::from_static("Upgrade")),
        (UPGRADE, HeaderValue::from_static(PROTOCOL)),
    ])
}
