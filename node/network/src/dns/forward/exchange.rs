//! One question to one server: retransmission, and the fallbacks from EDNS and from UDP.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::FutureExt;
use futures::future::select_ok;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use seams::Backoff;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{sleep, timeout};

use crate::dns::cache::Question;
use crate::dns::message::{self, MAX_DATAGRAM};
use crate::network::Family;

/// The first and the longest retransmission timeout. The first ends before the next server is
/// asked, so that one lost datagram causes no failover.
const RETRANSMIT: (Duration, Duration) = (Duration::from_millis(400), Duration::from_secs(1));
/// Later transmissions go without EDNS, which some firewalls drop.
const EDNS_TRANSMISSIONS: u32 = 2;

/// How the client asked. As in CoreDNS, it decides how the server is asked.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::dns) struct ClientOptions {
    pub(in crate::dns) uses_edns: bool,
    pub(in crate::dns) uses_tcp: bool,
    /// The query counts against it while it waits.
    pub(in crate::dns) address: Option<IpAddr>,
}

/// Whether a response settles the question, so that no other server need be asked.
pub(super) fn is_conclusive(response: &Message) -> bool {
    let code = response.metadata.response_code;
    matches!(code, ResponseCode::NoError | ResponseCode::NXDomain)
}

/// Waits for as long as the server is silent; the caller sets the deadline.
pub(super) async fn exchange(
    server: SocketAddr,
    id: u16,
    question: &Question,
    client: ClientOptions,
) -> io::Result<Message> {
    let exchange = Exchange {
        server,
        id,
        question,
    };
    let response = exchange.run(client.uses_edns, client.uses_tcp).await?;
    if client.uses_edns && rejects_edns(&response) {
        return exchange.run(false, client.uses_tcp).await;
    }
    Ok(response)
}

/// RFC 6891 prescribes FORMERR without an OPT record, but old servers use other codes too.
fn rejects_edns(response: &Message) -> bool {
    match response.metadata.response_code {
        ResponseCode::ServFail | ResponseCode::Refused => response.edns.is_none(),
        _ => !is_conclusive(response),
    }
}

struct Exchange<'a> {
    server: SocketAddr,
    id: u16,
    question: &'a Question,
}

impl Exchange<'_> {
    async fn run(&self, edns: bool, uses_tcp: bool) -> io::Result<Message> {
        let udp = self.over_udp(edns);
        let response = match uses_tcp {
            // The client may have chosen TCP because UDP is blocked.
            true => with_fallback(udp, self.over_tcp(edns).map(|it| it.map(Some))).await?,
            false => udp.await?,
        };
        match response {
            Some(response) => Ok(response),
            None if edns => self.over_tcp(true).await,
            None => {
                // Where TCP is blocked, EDNS may still carry the response.
                let larger = async {
                    let response = self.over_udp(true).await?.filter(is_conclusive);
                    response.ok_or(io::Error::from(io::ErrorKind::InvalidData))
                };
                with_fallback(self.over_tcp(false), larger).await
            }
        }
    }

    /// Asks from a fresh random port. Returns `None` if the response is truncated.
    async fn over_udp(&self, mut edns: bool) -> io::Result<Option<Message>> {
        let socket = UdpSocket::bind((Family::of(self.server.ip()).unspecified(), 0)).await?;
        socket.connect(self.server).await?;
        let (mut backoff, mut sent) = (Backoff::new(RETRANSMIT.0, RETRANSMIT.1), 0);
        loop {
            socket.send(&self.request(edns)?).await?;
            if let Ok(result) = timeout(backoff.next_exact(), self.receive(&socket)).await {
                return result;
            }
            sent += 1;
            edns &= sent < EDNS_TRANSMISSIONS || self.question.dnssec_ok;
        }
    }

    async fn receive(&self, socket: &UdpSocket) -> io::Result<Option<Message>> {
        let mut buffer = vec![0; MAX_DATAGRAM.into()];
        loop {
            let length = socket.recv(&mut buffer).await?;
            let datagram = &buffer[..length];
            // Checked before parsing, since a truncated response may end within a record.
            let is_truncated = message::is_truncated(datagram) || length == buffer.len();
            if is_truncated && datagram.starts_with(&self.id.to_be_bytes()) {
                return Ok(None);
            }
            if let Some(response) = self.parse(datagram) {
                return Ok(Some(response));
            }
        }
    }

    async fn over_tcp(&self, edns: bool) -> io::Result<Message> {
        let mut stream = TcpStream::connect(self.server).await?;
        message::write_frame(&mut stream, &self.request(edns)?).await?;
        let bytes = message::read_frame(&mut stream).await?;
        self.parse(&bytes).ok_or(io::ErrorKind::InvalidData.into())
    }

    fn query(&self) -> Query {
        Query::query(self.question.name.clone(), self.question.kind)
    }

    fn request(&self, edns: bool) -> io::Result<Vec<u8>> {
        let mut request = Message::new(self.id, MessageType::Query, OpCode::Query);
        request.metadata.recursion_desired = true;
        request.metadata.checking_disabled = self.question.checking_disabled;
        request.add_query(self.query());
        request.edns = edns.then(|| message::edns(self.question.dnssec_ok));
        request.to_vec().map_err(io::Error::other)
    }

    /// Returns `None` unless the bytes respond to this question. An error need not repeat it.
    fn parse(&self, bytes: &[u8]) -> Option<Message> {
        Message::from_vec(bytes).ok().filter(|response| {
            let is_bare_error = response.queries.is_empty() && !is_conclusive(response);
            response.metadata.message_type == MessageType::Response
                && response.metadata.id == self.id
                && (is_bare_error || response.queries == [self.query()])
        })
    }
}

/// The first success of two attempts. The second starts one retransmission timeout later.
async fn with_fallback<T>(
    first: impl Future<Output = io::Result<T>> + Send,
    second: impl Future<Output = io::Result<T>> + Send,
) -> io::Result<T> {
    let second = sleep(RETRANSMIT.0).then(|()| second);
    Ok(select_ok([first.boxed(), second.boxed()]).await?.0)
}
