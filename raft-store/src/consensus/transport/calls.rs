//! A follower's proposals and read indexes, as plain frames on a connection to the leader.
//!
//! A gRPC call passes through five tasks and has headers and trailers. It remains the fallback: no call waits for
//! this connection.

#[cfg(test)]
mod tests;
mod wire;

use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures::{FutureExt, StreamExt, TryStreamExt};
use http::{HeaderValue, Request};
use hyper_util::rt::TokioIo;
use seams::{Stream, Tasks, lock};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::connections::SETUP_TIMEOUT;
use super::peers::Client;
use crate::consensus::raft::Consensus;
use crate::consensus::replication::forward;
use crate::pb::peer::{
    Call, CallReply, ProposeReply, ProposeRequest, ReadIndexReply, ReadIndexRequest, call,
    call_reply,
};
use crate::rpc::listen::DRAIN_GRACE;

/// The name of the upgrade.
pub(crate) const PROTOCOL: HeaderValue = HeaderValue::from_static("trireme-calls");
/// The least time between two dials in one term.
const REDIAL_INTERVAL: Duration = Duration::from_secs(10);
/// Calls that wait to be sent, and calls that the leader runs at once. A follower has 24, and some that it gave up.
const CALLS_MAX: usize = 256;

type Queued = (call::Request, oneshot::Sender<call_reply::Reply>);

/// The connection of one follower. Clones share it.
#[derive(Clone)]
pub(in crate::consensus) struct Calls {
    latest: Arc<Mutex<Option<Dialed>>>,
    tasks: Tasks,
}

struct Dialed {
    leader: u64,
    term: u64,
    at: Instant,
    /// Set once the connection is open, and closed when it ends.
    queue: Arc<OnceLock<mpsc::Sender<Queued>>>,
}

impl Calls {
    pub(in crate::consensus) fn new(tasks: Tasks) -> Self {
        let latest = Arc::default();
        Self { latest, tasks }
    }
}

/// The way to the leader for one call.
pub(in crate::consensus) enum Route {
    Frames(mpsc::Sender<Queued>),
    Grpc(Box<Client>),
}

impl Route {
    pub(in crate::consensus) async fn propose(
        self,
        request: ProposeRequest,
    ) -> Result<ProposeReply, Status> {
        match self {
            Self::Grpc(mut client) => Ok(Box::pin(client.propose(request)).await?.into_inner()),
            Self::Frames(queue) => match submit(queue, call::Request::Propose(request)).await {
                Ok(call_reply::Reply::Propose(reply)) => Ok(reply),
                _ => Err(failed()),
            },
        }
    }

    pub(in crate::consensus) async fn read_index(
        self,
        request: ReadIndexRequest,
    ) -> Result<u64, Status> {
        match self {
            Self::Grpc(mut client) => {
                Ok(Box::pin(client.read_index(request)).await?.get_ref().index)
            }
            Self::Frames(queue) => match submit(queue, call::Request::ReadIndex(request)).await {
                Ok(call_reply::Reply::ReadIndex(reply)) => Ok(reply.index),
                _ => Err(failed()),
            },
        }
    }
}

fn submit(
    queue: mpsc::Sender<Queued>,
    request: call::Request,
) -> oneshot::Receiver<call_reply::Reply> {
    let (sender, reply) = oneshot::channel();
    // A failure drops the sender, which fails the call.
    let _ = queue.try_send((request, sender));
    reply
}

fn failed() -> Status {
    Status::unavailable("the leader rejected the call, or the connection was lost")
}

impl Consensus {
    /// The leader's ID and the route to it, when that is another member.
    pub(in crate::consensus) fn leader_route(&self) -> Option<(u64, Route)> {
        let (leader, term) = self.view(|metrics| (metrics.current_leader, metrics.current_term));
        let leader = leader.filter(|leader| *leader != self.id)?;
        if let Some(queue) = self.queue_or_dial(leader, term) {
            return Some((leader, Route::Frames(queue)));
        }
        let (leader, client) = self.leader_client()?;
        Some((leader, Route::Grpc(Box::new(client))))
    }

    fn queue_or_dial(&self, leader: u64, term: u64) -> Option<mpsc::Sender<Queued>> {
        let mut latest = lock(&self.calls.latest);
        if let Some(dialed) = &*latest
            && (dialed.leader, dialed.term) == (leader, term)
        {
            if let Some(queue) = dialed.queue.get().filter(|queue| !queue.is_closed()) {
                return (queue.capacity() > 0).then(|| queue.clone());
            }
            if dialed.at.elapsed() < REDIAL_INTERVAL {
                return None;
            }
        }
        let queue = Arc::new(OnceLock::new());
        *latest = Some(Dialed {
            leader,
            term,
            at: Instant::now(),
            queue: queue.clone(),
        });
        let this = self.clone();
        self.calls.tasks.spawn("calls to the leader", async move {
            tokio::select! {
                biased;
                ended = this.connect_calls(leader, &queue) => tracing::debug!(?ended, "calls to the leader fall back to gRPC"),
                () = this.outlive(term) => {}
                () = this.calls.tasks.cancelled() => {}
            }
        });
        None
    }

    /// Waits until all calls of a term have expired: a leader that was replaced still replies to them.
    async fn outlive(&self, term: u64) {
        while self.term() == term {
            sleep(self.timings.request_timeout).await;
        }
        sleep(self.timings.request_timeout).await;
    }

    /// Dials, publishes the queue, and runs the connection until it fails.
    async fn connect_calls(
        &self,
        leader: u64,
        published: &OnceLock<mpsc::Sender<Queued>>,
    ) -> io::Result<()> {
        let node = self.view(|metrics| {
            metrics
                .membership_config
                .membership()
                .get_node(&leader)
                .cloned()
        });
        let node = node.ok_or(io::ErrorKind::NotFound)?;
        let round_trips = &self.peers.round_trips;
        let limit = round_trips.deadline(SETUP_TIMEOUT).min(REDIAL_INTERVAL);
        let stream = timeout(limit, self.peers.upgrade(leader, &node, PROTOCOL)).await?;
        let stream = stream.map_err(io::Error::other)?;
        let (sender, queue) = mpsc::channel(CALLS_MAX);
        published.get_or_init(|| sender);
        run_follower(
            stream,
            self.id,
            queue,
            round_trips.deadline(wire::SILENCE_MAX),
        )
        .await
    }

    /// Serves the connection of an upgrade request, whose calls have at most `most` bytes.
    pub(in crate::consensus) fn serve_calls<B: Send + 'static>(
        &self,
        request: Request<B>,
        most: usize,
    ) {
        let this = self.clone();
        self.calls.tasks.spawn("calls of a follower", async move {
            let tasks = &this.calls.tasks;
            let serving = async {
                let stream = hyper::upgrade::on(request)
                    .await
                    .map_err(io::Error::other)?;
                let (reader, writer) = tokio::io::split(TokioIo::new(stream));
                let silence = this.peers.round_trips.deadline(wire::SILENCE_MAX);
                let replies = wire::receive(reader, most, silence)
                    .take_until(tasks.token().cancelled_owned())
                    .map_ok(|call| this.answer_call(call).map(Ok))
                    .try_buffer_unordered(CALLS_MAX)
                    .boxed();
                wire::send(writer, replies).await
            };
            tokio::select! {
                biased;
                ended = serving => tracing::debug!(?ended, "a follower's calls ended"),
                () = tasks.cancelled().then(|()| sleep(DRAIN_GRACE)) => {}
            }
        });
    }

    async fn answer_call(&self, call: Call) -> CallReply {
        let reply = match call.request.filter(|_| !self.is_paused()) {
            Some(call::Request::Propose(request)) => {
                let reply = forward::answer(self, Some(call.member), request).await;
                Some(call_reply::Reply::Propose(reply))
            }
            Some(call::Request::ReadIndex(request)) => {
                let index = self.answer_read_index(request).await.ok();
                index.map(|index| call_reply::Reply::ReadIndex(ReadIndexReply { index }))
            }
            None => None,
        };
        CallReply { id: call.id, reply }
    }
}

/// Sends calls and hands each reply to its caller. When it ends, the calls without a reply fail.
async fn run_follower(
    stream: impl Stream,
    member: u64,
    queue: mpsc::Receiver<Queued>,
    silence: Duration,
) -> io::Result<()> {
    let (reader, writer) = tokio::io::split(stream);
    let callers = Mutex::new(BTreeMap::<u64, oneshot::Sender<call_reply::Reply>>::new());
    let mut id = 0;
    let calls = ReceiverStream::new(queue).map(|(request, caller)| {
        id += 1;
        let mut callers = lock(&callers);
        callers.retain(|_, caller| !caller.is_closed());
        callers.insert(id, caller);
        let request = Some(request);
        Ok(Call {
            id,
            member,
            request,
        })
    });
    // A write that was applied must not fail for the size of its response.
    let replies =
        wire::receive(reader, usize::MAX, silence).try_for_each(|CallReply { id, reply }| {
            if let Some((caller, reply)) = lock(&callers).remove(&id).zip(reply) {
                // The caller may have given up.
                let _ = caller.send(reply);
            }
            ready(Ok(()))
        });
    tokio::select! {
        biased;
        ended = replies => ended,
        ended = wire::send(writer, calls) => ended,
    }
}
