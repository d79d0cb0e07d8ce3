//! Appends to a peer: plain frames on a connection of their own.
//!
//! Nearly all that members tell each other is appended entries. HTTP/2 would cost more per message than Raft itself, and
//! give each connection a task of its own on both sides. So an HTTP/1.1 request, which names its target as every call
//! between members does, asks for an upgrade. From then on each side sends its messages, each behind its length.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::{FutureExt, Sink, SinkExt, Stream, StreamExt};
use http::{HeaderMap, HeaderValue, Request, Response};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use seams::{Backoff, BoxedStream};
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::codec::Framed;
use tonic::Status;

use super::frames::{FollowerCodec, LeaderCodec};
use super::{arrival, compression, upgrade};
use crate::pb::peer::{AppendReply, AppendRequest};

/// What the upgrade is called.
pub(crate) const PROTOCOL: HeaderValue = HeaderValue::from_static("trireme-append");
/// A connection with requests under way is closed after this long without a reply or a progress frame.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The limit after consecutive timeouts: a slow disk reports no progress.
const SILENCE_BACKOFF: Backoff = Backoff::new(SILENCE_MAX, Duration::from_secs(48));

/// The leader's side of a connection.
pub(in crate::consensus) type Leading = Framed<TokioIo<Upgraded>, LeaderCodec>;
/// The follower's side.
pub(in crate::consensus) type Following = Framed<TokioIo<Upgraded>, FollowerCodec>;

/// Requests a connection for appends on a fresh stream. `address` says who is meant.
pub(in crate::consensus) async fn ask(
    stream: BoxedStream,
    mut address: HeaderMap,
) -> Result<Leading, Status> {
    arrival::request_reports(&mut address);
    let (stream, headers) = upgrade::request(stream, PROTOCOL, address).await?;
    let codec = LeaderCodec::new(compression::is_named(&headers));
    Ok(Framed::new(stream, codec))
}

/// Answers who asked for a connection. [`take_over`] gets it once this is sent.
pub(in crate::consensus) fn granted<B: Default>(is_compressed: bool) -> Response<B> {
    let mut response = upgrade::accept(PROTOCOL);
    if is_compressed {
        compression::accept(response.headers_mut());
    }
    response
}

/// The connection of a request that asked for it.
pub(in crate::consensus) async fn take_over<B>(
    request: Request<B>,
    codec: FollowerCodec,
) -> hyper::Result<Following> {
    let upgraded = hyper::upgrade::on(request).await?;
    Ok(Framed::new(TokioIo::new(upgraded), codec))
}

/// Appends under way to one peer: sends what the input brings, and yields each answer with the time at which its
/// request was sent. It yields progress frames too. All of it happens in the task that polls.
pub(in crate::consensus) struct Session<C, S> {
    connection: C,
    input: Option<S>,
    /// When the requests were sent that are not answered yet. Answers come in the same order.
    unanswered: VecDeque<Instant>,
    heard: Instant,
    silence: Pin<Box<Sleep>>,
    silence_max: Duration,
    /// The bug: progress frames do not renew the deadline.
    #[cfg(feature = "mutants")]
    ignores_progress: bool,
    /// Whether the peer has closed the connection.
    is_closed: bool,
}

impl<C, S> Session<C, S>
where
    C: Sink<AppendRequest, Error = io::Error> + Unpin,
    S: Stream<Item = AppendRequest> + Unpin,
{
    /// A session that lasts until the input has ended and everything is answered.
    pub(in crate::consensus) fn new(connection: C, input: S) -> Self {
        Self {
            connection,
            input: Some(input),
            unanswered: VecDeque::new(),
            heard: Instant::now(),
            silence: Box::pin(sleep(SILENCE_MAX)),
            silence_max: SILENCE_MAX,
            #[cfg(feature = "mutants")]
            ignores_progress: false,
            is_closed: false,
        }
    }

    /// Sets the deadline for a peer whose last so many sessions timed out.
    pub(in crate::consensus) fn back_off(&mut self, timeouts: u32) {
        self.silence_max = SILENCE_BACKOFF.nth(timeouts);
    }

    #[cfg(feature = "mutants")]
    pub(in crate::consensus) fn plant_fixed_deadline(&mut self) {
        (self.silence_max, self.ignores_progress) = (SILENCE_MAX, true);
    }

    /// The connection, for another session. One that is closed, or on which an answer is to come, is of no more use.
    pub(in crate::consensus) fn into_connection(self) -> Option<C> {
        let is_free = !self.is_closed && self.unanswered.is_empty();
        is_free.then_some(self.connection)
    }

    /// Sends what there is, as far as the connection takes it.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(input) = &mut self.input {
            ready!(self.connection.poll_ready_unpin(context))?;
            match input.poll_next_unpin(context) {
                Poll::Ready(Some(request)) => {
                    self.unanswered.push_back(Instant::now());
                    self.connection.start_send_unpin(request)?;
                }
                Poll::Ready(None) => self.input = None,
                Poll::Pending => break,
            }
        }
        self.connection.poll_flush_unpin(context)
    }

    /// Ready once the peer has owed an answer for too long. The timer is set anew only when it has struck.
    fn poll_silence(&mut self, context: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.silence.poll_unpin(context));
            let now = Instant::now();
            let oldest = self.unanswered.front();
            let since = oldest.map_or(now, |sent| self.heard.max(*sent));
            if since + self.silence_max <= now {
                return Poll::Ready(());
            }
            self.silence.as_mut().reset(since + self.silence_max);
        }
    }
}

impl<C, S> Stream for Session<C, S>
where
    C: Sink<AppendRequest, Error = io::Error> + Stream<Item = io::Result<AppendReply>> + Unpin,
    S: Stream<Item = AppendRequest> + Unpin,
{
    type Item = io::Result<(AppendReply, Instant)>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Poll::Ready(Err(error)) = self.poll_send(context) {
            return Poll::Ready(Some(Err(error)));
        }
        if let Poll::Ready(reply) = self.connection.poll_next_unpin(context) {
            if let Some(Ok(progress)) = reply
                && progress.receiving
            {
                #[cfg(feature = "mutants")]
                if self.ignores_progress {
                    return self.poll_next(context);
                }
                self.heard = Instant::now();
                return Poll::Ready(Some(Ok((progress, self.heard))));
            }
            self.heard = Instant::now();
            self.is_closed = reply.is_none();
            // After a clean end without an answer, openraft resumes its last replication command, even one
            // that has failed and whose entries were purged since.
            if self.is_closed && !self.unanswered.is_empty() {
                let text = "the peer closed the connection without answering an append";
                let error = io::Error::new(io::ErrorKind::UnexpectedEof, text);
                return Poll::Ready(Some(Err(error)));
            }
            let sent = self.unanswered.pop_front().unwrap_or(self.heard);
            return Poll::Ready(reply.map(|reply| Ok((reply?, sent))));
        }
        if self.input.is_none() && self.unanswered.is_empty() {
            return Poll::Ready(None);
        }
        ready!(self.poll_silence(context));
        let text = format!("no answer to an append for {:?}", self.silence_max);
        let error = io::Error::new(io::ErrorKind::TimedOut, text);
        Poll::Ready(Some(Err(error)))
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use tokio::io::{AsyncWriteExt, DuplexStream, duplex};

    use super::*;
    use crate::pb::peer::{Entry, LogId};

    type Leader = Framed<DuplexStream, LeaderCodec>;
    type Follower = Framed<DuplexStream, FollowerCodec>;

    fn connection(most: usize) -> (Leader, Follower) {
        let (near, far) = duplex(64);
        (
            Framed::new(near, LeaderCodec::new(true)),
            Framed::new(far, FollowerCodec::new(most, true)),
        )
    }

    fn request(index: u64, bytes: usize) -> AppendRequest {
        AppendRequest {
            prev: Some(LogId {
                index,
                ..LogId::default()
            }),
            entries: vec![Entry {
                payload: vec![7; bytes].into(),
                ..Entry::default()
            }],
            ..AppendRequest::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_of_any_size_are_answered_in_order() {
        let (leader, mut follower) = connection(1 << 20);
        let sent = [request(1, 0), request(2, 100_000), request(3, 10)];
        let session = Session::new(leader, stream::iter(sent.clone()));
        let answering = async {
            for expected in sent {
                assert_eq!(follower.next().await.unwrap().unwrap(), expected);
                follower.send(AppendReply::default()).await.unwrap();
            }
        };
        let (answers, ()) = tokio::join!(session.collect::<Vec<_>>(), answering);
        assert_eq!(answers.len(), 3);
        assert!(answers.iter().all(Result::is_ok));
    }

    #[tokio::test]
    async fn a_connection_serves_one_session_after_the_other_until_it_is_closed() {
        let (mut leader, mut follower) = connection(1 << 20);
        for index in 1..3 {
            let mut session = Session::new(leader, stream::iter([request(index, 1)]));
            let answering = async {
                assert_eq!(follower.next().await.unwrap().unwrap(), request(index, 1));
                follower.send(AppendReply::default()).await.unwrap();
            };
            let (answer, ()) = tokio::join!(session.next(), answering);
            answer.unwrap().unwrap();
            leader = session.into_connection().unwrap();
        }
        let mut session = Session::new(leader, stream::pending());
        assert!(session.next().now_or_never().is_none());
        drop(follower);
        assert!(session.next().await.is_none());
        assert!(session.into_connection().is_none());
    }

    #[tokio::test]
    async fn a_close_with_an_unanswered_request_is_an_error() {
        let (leader, follower) = connection(1 << 20);
        let mut session = Session::new(leader, stream::iter([request(1, 1)]));
        assert!(session.next().now_or_never().is_none());
        drop(follower);
        let error = session.next().await.unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
        assert!(session.into_connection().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_peer_that_owes_an_answer_can_be_silent_for_too_long() {
        let (leader, mut follower) = connection(1 << 20);
        let (requests, input) = futures::channel::mpsc::unbounded();
        let mut session = Session::new(leader, input);
        assert!(session.next().now_or_never().is_none());
        tokio::time::advance(SILENCE_MAX * 9).await;
        assert!(session.next().now_or_never().is_none());
        requests.unbounded_send(request(1, 1)).unwrap();
        let begun = Instant::now();
        let error = session.next().await.unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(begun.elapsed(), SILENCE_MAX);
        assert!(follower.next().await.unwrap().is_ok());
    }

    #[tokio::test]
    async fn what_is_too_large_is_not_waited_for() {
        let (leader, mut follower) = connection(10);
        let mut stream = leader.into_inner();
        stream.write_all(&11_u32.to_be_bytes()).await.unwrap();
        let error = follower.next().await.unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
