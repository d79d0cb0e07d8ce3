//! Probes a node's kubelet port through its tunnel, a relay or a direct connection.

use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use kube::client::Body;
use kube::core::Request;
use tokio::time::timeout;

/// The last part of the delay. An API server reports a refused connection only after it has waited 5 s for a tunnel.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(7);
/// The response may come from the node.
const BODY_BYTES_MAX: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Probe {
    /// Includes a refusal: it comes from a live kernel, whose containers outlast a stopped agent.
    Responds,
    Unreachable,
    /// The API server or the node rejected the probe. The node is neither dead nor a witness.
    Inconclusive,
}

impl Probe {
    pub(super) async fn send(client: &kube::Client, node: &str) -> Self {
        let probe = async {
            let request = Request::new("/api/v1/nodes")
                .get_subresource("proxy/healthz", node)
                .ok()?;
            let response = client.send(request.map(Body::from)).await.ok()?;
            let status = response.status().as_u16();
            let body = Limited::new(response.into_body(), BODY_BYTES_MAX)
                .collect()
                .await
                .ok()?;
            Some(Self::classify(
                status,
                &String::from_utf8_lossy(&body.to_bytes()),
            ))
        };
        match timeout(PROBE_TIMEOUT, probe).await {
            Ok(result) => result.unwrap_or(Self::Inconclusive),
            Err(_) => Self::Unreachable,
        }
    }

    fn classify(status: u16, body: &str) -> Self {
        let body = body.to_lowercase();
        match status {
            200..300 => Self::Responds,
            _ if body.contains("connection refused") => Self::Responds,
            _ if body.contains("tls: ") => Self::Inconclusive,
            503 if body.contains("error trying to reach service") => Self::Unreachable,
            _ if body.contains("no preferred addresses") => Self::Unreachable,
            _ => Self::Inconclusive,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_to_connect_is_unreachable() {
        for (error, expected) in [
            ("No route to host", Probe::Unreachable),
            ("Connection refused", Probe::Responds),
            ("tls: invalid peer certificate", Probe::Inconclusive),
        ] {
            let body = format!("error trying to reach service: {error}");
            assert_eq!(Probe::classify(503, &body), expected, "{error}");
        }
        assert_eq!(Probe::classify(200, "ok"), Probe::Responds);
        for status in [401, 403, 429, 500, 503] {
            assert_eq!(Probe::classify(status, ""), Probe::Inconclusive, "{status}");
        }
    }
}
