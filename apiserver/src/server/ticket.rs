//! One deferrable connection in the [`Pacer`]: it waits for its handshake, then for its first watches and lists, and is
//! charged for its first seconds. Its other requests, such as Lease renewals, never wait.
//!
//! Only clients that offer [`DEFERRABLE`] get a ticket, so users and health checks are not delayed.

use std::future::{pending, poll_fn};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::slack::{DEFERRABLE, NODE_PREFIX};
use apiserver_protocol::request::{Query, RequestInfo};
use apiserver_storage::{Interest, Storage};
use futures::FutureExt;
use http::{Method, Uri};
use rustls::server::ClientHello;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};

use super::pacer::{Pacer, Purpose};

/// From the ClientHello. It covers the longest waits for the handshake and for the reads.
const LIFETIME: Duration = Duration::from_secs(20);
/// Reads start after this share of the slack even without credit, or the node would turn to another server.
const READ_DELAY_SHARE: f64 = 0.8;

pub(super) struct Ticket {
    pacer: Arc<Pacer>,
    purpose: Purpose,
    source: IpAddr,
    /// As the client claims. False names can take at most half of the turns from other nodes.
    node: Option<Arc<str>>,
    expires: Instant,
    /// All reads share one turn, so that their responses leave together.
    reads: OnceCell<()>,
}

impl Ticket {
    /// `None` unless the handshake is deferrable.
    pub(super) fn of(
        hello: &ClientHello<'_>,
        source: IpAddr,
        pacer: Arc<Pacer>,
    ) -> Option<Arc<Self>> {
        Self::from_alpn(&Vec::from_iter(hello.alpn()?), source, pacer)
    }

    fn from_alpn(names: &[&[u8]], source: IpAddr, pacer: Arc<Pacer>) -> Option<Arc<Self>> {
        if !names.contains(&DEFERRABLE) {
            return None;
        }
        let node = names
            .iter()
            .find_map(|name| str::from_utf8(name.strip_prefix(NODE_PREFIX)?).ok());
        Some(Arc::new(Self {
            pacer,
            source,
            // Only tunnels use HTTP/1.1.
            purpose: match names.contains(&b"h2".as_slice()) {
                true => Purpose::Requests,
                false => Purpose::Tunnel,
            },
            // The empty name would select all unbound pods.
            node: node.filter(|node| !node.is_empty()).map(Arc::from),
            expires: Instant::now() + LIFETIME,
            reads: OnceCell::new(),
        }))
    }

    /// False if the queue overflows. The caller sets the deadline.
    pub(super) async fn wait_for_handshake(&self, storage: &Storage) -> bool {
        tokio::select! {
            biased;
            turn = self.pacer.enqueue(self.purpose, self.source) => return turn.is_ok(),
            () = self.pending_pod(storage), if self.purpose == Purpose::Requests => {}
        }
        self.pacer
            .enqueue(Purpose::PendingPod, self.source)
            .await
            .is_ok()
    }

    /// Whether a request has to [wait](Self::wait_for_reads).
    pub(super) fn defers(&self, method: &Method, uri: &Uri) -> bool {
        if self.reads.initialized() || Instant::now() >= self.expires {
            return false;
        }
        let query = Query::parse(uri.query().unwrap_or_default());
        matches!(
            &*RequestInfo::new(method, uri.path(), &query).verb,
            "list" | "watch"
        )
    }

    pub(super) async fn wait_for_reads(&self, storage: &Storage, slack: Duration) {
        let wait = || async {
            let turn = self.pacer.enqueue(Purpose::Reads, self.source);
            tokio::select! {
                biased;
                _ = timeout(slack.mul_f64(READ_DELAY_SHARE), turn) => {}
                () = self.pending_pod(storage) => {}
            }
        };
        self.reads.get_or_init(wait).await;
    }

    /// Completes once a pending pod is bound to the node.
    async fn pending_pod(&self, storage: &Storage) {
        let (Some(node), Some(pods)) = (&self.node, storage.collection("", "pods")) else {
            return pending().await;
        };
        let mut subscription = pods.subscribe(Interest::Field(node.clone()));
        while !pods.has_pending_pod(node) {
            subscription.changed().await;
        }
    }
}

/// Charges the time of each poll of `future`, until the ticket expires.
pub(super) fn metered<F: Future + Unpin>(
    mut ticket: Option<Arc<Ticket>>,
    mut future: F,
) -> impl Future<Output = F::Output> {
    poll_fn(move |context| {
        ticket.take_if(|ticket| Instant::now() >= ticket.expires);
        let Some(ticket) = &ticket else {
            return future.poll_unpin(context);
        };
        let start = Instant::now();
        let polled = future.poll_unpin(context);
        ticket.pacer.charge(start.elapsed());
        polled
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::testing::{PATIENCE, Server};

    const SOURCE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn ticket(node: &str, pacer: &Arc<Pacer>) -> Arc<Ticket> {
        let name = [NODE_PREFIX, node.as_bytes()].concat();
        Ticket::from_alpn(&[b"h2", DEFERRABLE, &name], SOURCE, pacer.clone()).unwrap()
    }

    #[tokio::test]
    async fn only_the_first_watches_and_lists_of_a_deferrable_connection_wait() {
        assert!(Ticket::from_alpn(&[b"h2"], SOURCE, Arc::default()).is_none());
        let server = Server::start().await;
        let ticket = ticket("a", &Arc::default());
        let defers = |path| ticket.defers(&Method::GET, &Uri::from_static(path));
        assert!(defers("/api/v1/pods") && defers("/api/v1/pods?watch=true"));
        assert!(!defers("/api/v1/nodes/a") && !defers(network_policy::PATH));
        // The pacer is not running, so the wait times out.
        ticket
            .wait_for_reads(&server.api.storage, Duration::from_millis(1))
            .await;
        assert!(!defers("/api/v1/pods"));
    }

    #[tokio::test]
    async fn a_node_goes_first_once_a_pod_is_bound_to_it() {
        let server = Server::start().await;
        server.namespace("default").await;
        let storage = &server.api.storage;
        let pacer = Arc::default();
        let [needed, other] = ["a", "b"].map(|node| ticket(node, &pacer));
        let mut handshake = pin!(needed.wait_for_handshake(storage));
        let mut reads = pin!(needed.wait_for_reads(storage, PATIENCE * 2));
        assert_eq!(handshake.as_mut().now_or_never(), None);
        assert_eq!(reads.as_mut().now_or_never(), None);

        let pod = r#"{"metadata":{"name":"p"},"spec":{"nodeName":"a","containers":[{"name":"c","image":"i"}]}}"#;
        server
            .create("/api/v1/namespaces/default/pods", pod)
            .await
            .ok();
        timeout(PATIENCE, reads).await.unwrap();
        assert_eq!(other.pending_pod(storage).now_or_never(), None);

        assert_eq!(handshake.as_mut().now_or_never(), None);
        let mut newer = Vec::from_iter((0..1000).map(|_| pacer.enqueue(Purpose::Requests, SOURCE)));
        tokio::select! {
            () = pacer.run(1, || Some(0.0)) => unreachable!(),
            is_admitted = handshake => assert!(is_admitted),
        }
        assert!(newer[1].try_recv().is_err());

        let path = "/api/v1/namespaces/default/pods/p?gracePeriodSeconds=0";
        server.ask("DELETE", path, "").await.ok();
        // A consistent read waits for the cache.
        server.ask("GET", "/api/v1/pods", "").await.ok();
        assert_eq!(needed.pending_pod(storage).now_or_never(), None);
    }
}
