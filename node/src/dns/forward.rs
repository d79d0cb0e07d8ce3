//! Forwards questions to the servers of a stub domain or of the node's `resolv.conf`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::Name;
use seams::lock;
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::PORT;
use super::cache::{Cache, Question};
use super::message::{self, Answer, MAX_DATAGRAM};
use crate::context::Context;
use crate::network::Family;

/// Below the 5 s after which stub resolvers give up.
const DEADLINE: Duration = Duration::from_secs(4);
/// A server that is silent for this long is joined by the next.
const STAGGER: Duration = Duration::from_millis(500);
/// Each question in flight holds a socket per server. It also ends a forwarding loop.
const MAX_IN_FLIGHT: usize = 256;
const MAX_SERVERS: usize = 3;

pub(super) struct Forwarder {
    ctx: Context,
    /// The longest domain first.
    stub_domains: Vec<(Name, Vec<IpAddr>)>,
    servers: Mutex<Vec<IpAddr>>,
    cache: Mutex<Cache>,
    in_flight: Semaphore,
}

impl Forwarder {
    pub(super) fn new(ctx: &Context, mut stub_domains: Vec<(Name, Vec<IpAddr>)>) -> Self {
        stub_domains.sort_by_key(|(domain, _)| std::cmp::Reverse(domain.num_labels()));
        Self {
            ctx: ctx.clone(),
            stub_domains,
            servers: Mutex::default(),
            cache: Mutex::new(Cache::new()),
            in_flight: Semaphore::new(MAX_IN_FLIGHT),
        }
    }

    /// Reads `resolv.conf`, leaving out the `own` addresses. After a failure the servers stay.
    pub(super) async fn reload(&self, own: &[IpAddr]) -> io::Result<()> {
        let path = self.ctx.config.resolv_conf.clone();
        let bytes = match self.ctx.tasks.blocking(|| std::fs::read(path)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            result => result?,
        };
        let mut servers = name_servers(&String::from_utf8_lossy(&bytes));
        servers.retain(|server| !own.contains(server));
        *lock(&self.servers) = servers;
        Ok(())
    }

    pub(super) async fn resolve(&self, question: Question) -> Answer {
        if let Some(answer) = lock(&self.cache).get(&question, Instant::now()) {
            return answer;
        }
        let Ok(_permit) = self.in_flight.try_acquire() else {
            return Answer::empty(ResponseCode::ServFail);
        };
        match timeout(DEADLINE, self.ask_servers(&question)).await {
            Ok(Some(response)) => {
                lock(&self.cache).put(question, &response, Instant::now());
                response.into()
            }
            _ => Answer::empty(ResponseCode::ServFail),
        }
    }

    /// The first conclusive response, or else the last one.
    async fn ask_servers(&self, question: &Question) -> Option<Message> {
        let mut stubs = self.stub_domains.iter();
        let servers = match stubs.find(|(domain, _)| domain.zone_of(&question.name)) {
            Some((_, servers)) => servers.clone(),
            None => lock(&self.servers).clone(),
        };
        let id = self.ctx.seams.rng.next_u64() as u16;
        let mut request = Message::new(id, MessageType::Query, OpCode::Query);
        request.metadata.recursion_desired = true;
        request.metadata.checking_disabled = question.checking_disabled;
        request.add_query(Query::query(question.name.clone(), question.kind));
        request.set_edns(message::edns(question.dnssec_ok));

        let mut servers = servers.into_iter().take(MAX_SERVERS);
        let (mut pending, mut last) = (FuturesUnordered::new(), None);
        loop {
            pending.extend(
                servers
                    .next()
                    .map(|it| exchange((it, PORT).into(), &request)),
            );
            let result = tokio::select! {
                result = pending.next() => result,
                () = sleep(STAGGER), if servers.len() > 0 => continue,
            };
            match result {
                None => return last,
                Some(Ok(response)) => match response.metadata.response_code {
                    ResponseCode::NoError | ResponseCode::NXDomain => return Some(response),
                    _ => last = Some(response),
                },
                Some(Err(error)) => tracing::debug!(%error, "a forwarded DNS query failed"),
            }
        }
    }
}

fn name_servers(resolv_conf: &str) -> Vec<IpAddr> {
    let server = |line: &str| {
        let mut words = line.split_whitespace();
        (words.next()? == "nameserver").then_some(words.next()?.parse().ok()?)
    };
    resolv_conf.lines().filter_map(server).collect()
}

/// Asks over UDP from a fresh random port, and over TCP if the response is truncated.
async fn exchange(server: SocketAddr, request: &Message) -> io::Result<Message> {
    let bytes = request.to_vec().map_err(io::Error::other)?;
    let parse = |bytes: &[u8]| {
        Message::from_vec(bytes).ok().filter(|response| {
            response.metadata.message_type == MessageType::Response
                && response.metadata.id == request.metadata.id
                && response.queries == request.queries
        })
    };
    let socket = UdpSocket::bind((Family::of(server.ip()).unspecified(), 0)).await?;
    socket.connect(server).await?;
    socket.send(&bytes).await?;
    let mut buffer = vec![0; MAX_DATAGRAM.into()];
    loop {
        let length = socket.recv(&mut buffer).await?;
        let datagram = &buffer[..length];
        // Checked before parsing, since a truncated response may end within a record.
        if datagram.starts_with(&bytes[..2]) && message::is_truncated(datagram) {
            break;
        }
        if let Some(response) = parse(datagram) {
            return Ok(response);
        }
    }
    let mut stream = TcpStream::connect(server).await?;
    message::write_frame(&mut stream, &bytes).await?;
    parse(&message::read_frame(&mut stream).await?).ok_or(io::ErrorKind::InvalidData.into())
}
