//! Heartbeats of a leader to one peer: pipelined messages on a stream that stays open.
//!
//! A call of its own for each would cost both sides twice as much, and heartbeats are most of what an idle
//! cluster does.
//!
//! openraft waits one interval for a reply, less than a round trip to a distant peer. So replies are read by a task
//! of their own, and a late one is reported to openraft for the heartbeat that is then under way. That overstates
//! openraft's lease by a round trip, on which no read relies: `followers` gets each reply with its own send time.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use seams::{Tasks, lock};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::consensus::election::followers::{self, Followers, OVERLAP_MAX};
use crate::consensus::transport::peers::Client;
use crate::consensus::transport::round_trips::RoundTrips;
use crate::metrics::Histogram;
use crate::pb::peer::{AppendReply, AppendRequest, append_reply};

/// Heartbeats that may wait for the connection.
pub(in crate::consensus) const IN_FLIGHT_MAX: usize = 32;
/// A stream is replaced when a reply is this late. A shorter limit would discard all replies on a congested link.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The peer, and where its replies are recorded.
#[derive(Clone)]
pub(in crate::consensus) struct Target {
    pub(in crate::consensus) id: u64,
    pub(in crate::consensus) client: Client,
    pub(in crate::consensus) followers: Followers,
    pub(in crate::consensus) round_trips: RoundTrips,
    pub(in crate::consensus) histogram: Histogram,
    pub(in crate::consensus) tasks: Tasks,
}

/// The heartbeats of one leadership to one peer.
pub(in crate::consensus) struct Heartbeats {
    target: Target,
    open: Option<Open>,
}

/// A reply and the time that it took.
type Latest = Result<(AppendReply, Duration), Status>;
/// The term and the send time of each unanswered heartbeat. Replies come in the same order.
type Unanswered = Arc<Mutex<VecDeque<(u64, Instant)>>>;

struct Open {
    requests: mpsc::Sender<AppendRequest>,
    unanswered: Unanswered,
    /// Dropping it ends the task that reads the replies.
    latest: watch::Receiver<Latest>,
}

impl Heartbeats {
    pub(in crate::consensus) fn new(target: Target) -> Self {
        Self { target, open: None }
    }

    /// Sends a heartbeat, and returns the next reply that was not returned yet. The caller cancels the call after
    /// `interval`; the stream stays open then. openraft sends no other heartbeat during the call, so this one is
    /// repeated for reads that arrive meanwhile.
    pub(in crate::consensus) async fn call(
        &mut self,
        request: AppendRequest,
        interval: Duration,
    ) -> Result<AppendReply, Status> {
        let round_trip = self.target.round_trips.to(self.target.id);
        let overdue = self
            .target
            .round_trips
            .deadline(REPLY_TIMEOUT)
            .max(interval * 3);
        self.open.take_if(|open| open.is_broken(overdue));
        let open = self.open.get_or_insert_with(|| Open::new(&self.target));
        // A peer that replies in time again is no longer one reply behind.
        let is_prompt = matches!(&*open.latest.borrow(), Ok((_, took)) if *took < interval);
        if is_prompt && lock(&open.unanswered).is_empty() {
            open.latest.mark_unchanged();
        }
        let spacing = followers::spacing(round_trip.unwrap_or_default());
        loop {
            let sent = Instant::now();
            let term = request.vote.map_or(0, |vote| vote.term);
            lock(&open.unanswered).push_back((term, sent));
            if open.requests.try_send(request.clone()).is_err() {
                self.open = None;
                return Err(ended());
            }
            let has_room = lock(&open.unanswered).len() < OVERLAP_MAX;
            let requested = async {
                self.target.followers.heartbeat_requested(sent).await;
                sleep_until(sent + spacing).await;
            };
            tokio::select! {
                biased;
                replied = open.latest.changed() => break replied.map_err(|_| ended())?,
                () = requested, if has_room => {}
            }
        }
        let latest = open.latest.borrow_and_update().clone();
        latest.map(|(reply, _)| reply)
    }
}

impl Open {
    fn new(target: &Target) -> Self {
        let (requests, queue) = mpsc::channel(IN_FLIGHT_MAX);
        let (replies, latest) = watch::channel(Err(ended()));
        let unanswered = Unanswered::default();
        let (reader, sent) = (target.clone(), unanswered.clone());
        target
            .tasks
            .spawn_critical("heartbeat replies", async move {
                tokio::select! {
                    () = reader.tasks.cancelled() => {}
                    () = replies.closed() => {}
                    Err(status) = read(&reader, queue, &sent, &replies) => {
                        replies.send_modify(|latest| *latest = Err(status));
                    }
                }
            });
        Self {
            requests,
            unanswered,
            latest,
        }
    }

    /// Whether the stream has ended or is stuck.
    fn is_broken(&self, overdue: Duration) -> bool {
        let oldest = lock(&self.unanswered).front().copied();
        self.latest.has_changed().is_err()
            || oldest.is_some_and(|(_, sent)| sent.elapsed() > overdue)
    }
}

/// Opens the stream and publishes its replies until it fails.
async fn read(
    target: &Target,
    queue: mpsc::Receiver<AppendRequest>,
    unanswered: &Unanswered,
    latest: &watch::Sender<Latest>,
) -> Result<(), Status> {
    let mut client = target.client.clone();
    let replies = client.heartbeats(ReceiverStream::new(queue)).await?;
    let mut replies = replies.into_inner();
    loop {
        let reply = replies.message().await?.ok_or_else(ended)?;
        let (term, sent) = lock(unanswered).pop_front().ok_or_else(ended)?;
        if matches!(reply.result, Some(append_reply::Result::Matching(_))) {
            target.followers.note(target.id, term, sent);
        }
        target.histogram.observe_duration(sent.elapsed());
        latest.send_modify(|latest| *latest = Ok((reply, sent.elapsed())));
    }
}

fn ended() -> Status {
    Status::unavailable("the stream of heartbeats has ended")
}
