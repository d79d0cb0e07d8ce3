//! A store whose answers can be lost, from which nothing may come for a while, or that lies.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use raft_store::pb::etcdserverpb::request_op::Request as Op;
use raft_store::pb::etcdserverpb::*;
use raft_store::{Error, Result, Store, WatchItem, WatchStream};
use seams::lock;
use tokio::sync::{Barrier, Notify, watch};
use tokio::time::{sleep, timeout};

/// How long a member that is cut off waits for a leader.
const LEADERLESS: Duration = Duration::from_secs(1);
/// How late one that lags tells of changes.
const LAG: Duration = Duration::from_millis(50);

/// A store that carries out what it is asked to, and once says that it does not know.
pub struct Lossy {
    store: Arc<dyn Store>,
    plan: Mutex<Option<Plan>>,
    /// Watches end with this error, and none begin.
    silence: watch::Sender<Option<Error>>,
    /// Nothing is committed any more, and nothing new is heard of.
    is_cut_off: watch::Sender<bool>,
    is_full: AtomicBool,
    /// The key of a read that is to be held, and where.
    held: Mutex<Option<(String, Arc<Barrier>)>>,
    /// The first key of each write whose compares failed.
    failed: Mutex<Vec<String>>,
    progress_requests: Notify,
    progress_delay: Mutex<Duration>,
    lie: Option<Lie>,
    newest_level: Option<u32>,
}

/// How a store deceives a server: to see that tests find it out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lie {
    /// It does not tell of every fifth change, where that is one of a config map in `default`.
    Loses,
    /// It tells of changes late, and says that there are none.
    Lags,
}

impl Lie {
    fn tell(self, mut item: WatchItem) -> WatchItem {
        if let (Self::Loses, WatchItem::Events { events, .. }) = (self, &mut item) {
            events.retain(|event| match &event.kv {
                Some(pair) if pair.mod_revision % 5 == 0 => {
                    !pair.key.starts_with(b"/registry/configmaps/default/")
                }
                _ => true,
            });
        }
        item
    }
}

struct Plan {
    key: String,
    meanwhile: Meanwhile,
}

/// What somebody does to the object before the client asks again.
enum Meanwhile {
    Nothing,
    /// Replaces a text in the value.
    Changes(String, String),
    Deletes,
    /// Nothing was written after all, and the member is cut off.
    Loses,
    /// Nothing was written, and another client makes the same change.
    WritesTheSame,
    /// The write has exceeded the store's quota.
    Fills,
    /// The response is only delayed, until the test has met the barrier twice.
    Holds(Arc<Barrier>),
    /// The same for the request.
    Delays(Arc<Barrier>),
}

impl Lossy {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        Self::lying(store, None)
    }

    pub fn lying(store: Arc<dyn Store>, lie: Option<Lie>) -> Self {
        Self {
            store,
            plan: Mutex::default(),
            held: Mutex::default(),
            failed: Mutex::default(),
            progress_requests: Notify::new(),
            progress_delay: Mutex::default(),
            silence: watch::Sender::new(None),
            is_cut_off: watch::Sender::new(false),
            is_full: AtomicBool::new(false),
            lie,
            newest_level: None,
        }
    }

    /// A store of an earlier release, which reads no format level above `level`.
    pub fn with_newest_level(store: Arc<dyn Store>, level: u32) -> Self {
        Self {
            newest_level: Some(level),
            ..Self::new(store)
        }
    }

    /// Loses the answer to the next write of a key with this text in it.
    pub fn lose(&self, key: &str) {
        self.plan(key, Meanwhile::Nothing);
    }

    /// Loses the answer to the next write of a key with this text in it. Before the client asks
    /// again, somebody else replaces a text in the value.
    pub fn lose_and_change(&self, key: &str, (from, to): (&str, &str)) {
        self.plan(key, Meanwhile::Changes(from.to_string(), to.to_string()));
    }

    /// Loses the answer to the next write of a key with this text in it. Before the client asks
    /// again, somebody else deletes the key.
    pub fn lose_and_delete(&self, key: &str) {
        self.plan(key, Meanwhile::Deletes);
    }

    /// Loses the next write of a key with this text in it, and cuts the member off.
    pub fn lose_and_cut_off(&self, key: &str) {
        self.plan(key, Meanwhile::Loses);
    }

    /// Loses the next write of a key with this text in it, while another client makes the same change.
    pub fn lose_to_identical_write(&self, key: &str) {
        self.plan(key, Meanwhile::WritesTheSame);
    }

    /// Cuts the member that is asked off from all others, until it is called with `false`.
    pub fn cut_off(&self, is_cut_off: bool) {
        self.is_cut_off.send_replace(is_cut_off);
    }

    /// As in etcd, the next write of a key with this text in it commits but fails with NOSPACE, and later puts are rejected.
    pub fn exceed_quota_with(&self, key: &str) {
        self.plan(key, Meanwhile::Fills);
    }

    /// Holds the next read from a key on. It meets the caller twice: when it has come, and to go on.
    pub fn hold_read(&self, key: &str) -> Arc<Barrier> {
        let barrier = Arc::new(Barrier::new(2));
        *lock(&self.held) = Some((key.to_string(), barrier.clone()));
        barrier
    }

    /// As [`Self::hold_read`], for the response to the next write of a key with this text in it.
    pub fn hold_response(&self, key: &str) -> Arc<Barrier> {
        let barrier = Arc::new(Barrier::new(2));
        self.plan(key, Meanwhile::Holds(barrier.clone()));
        barrier
    }

    /// As [`Self::hold_response`], before the write reaches the store.
    pub fn hold_request(&self, key: &str) -> Arc<Barrier> {
        let barrier = Arc::new(Barrier::new(2));
        self.plan(key, Meanwhile::Delays(barrier.clone()));
        barrier
    }

    /// How many puts of a key with this text in it have failed a compare.
    pub fn failed_writes(&self, key: &str) -> usize {
        let failed = lock(&self.failed);
        failed.iter().filter(|failed| failed.contains(key)).count()
    }

    async fn pass_on(&self, request: TxnRequest, metadata: Bytes) -> Result<TxnResponse> {
        let key = match request.success.first().and_then(|op| op.request.as_ref()) {
            Some(Op::RequestPut(put)) => Some(text(&put.key)),
            _ => None,
        };
        let response = self.store.txn(request, metadata).await?;
        lock(&self.failed).extend(key.filter(|_| !response.succeeded));
        Ok(response)
    }

    /// Waits until the server next asks for the store's revision, as it does to catch up.
    pub async fn progress_requested(&self) {
        self.progress_requests.notified().await;
    }

    /// Delays every answer about the store's revision, as a slow store does.
    pub fn delay_progress(&self, delay: Duration) {
        *lock(&self.progress_delay) = delay;
    }

    /// Waits for a leader, as a member does.
    async fn reach(&self) -> Result<()> {
        let mut is_cut_off = self.is_cut_off.subscribe();
        let there = is_cut_off.wait_for(|is_cut_off| !is_cut_off);
        match timeout(LEADERLESS, there).await {
            Ok(_) => Ok(()),
            Err(_) => Err(Error::NoLeader),
        }
    }

    /// Ends all watches, and lets none begin until it is called with `false`.
    pub fn silence(&self, is_silent: bool) {
        self.silence
            .send_replace(is_silent.then_some(Error::NoLeader));
    }

    /// The same as a member does while its data is replaced.
    pub fn quarantine(&self, is_quarantined: bool) {
        self.silence
            .send_replace(is_quarantined.then_some(Error::Quarantined));
    }

    fn plan(&self, key: &str, meanwhile: Meanwhile) {
        let key = key.to_string();
        *lock(&self.plan) = Some(Plan { key, meanwhile });
    }

    /// The plan, if it is about this write, with the operation that it is about.
    fn plan_for(&self, request: &TxnRequest) -> Option<(Plan, Op)> {
        let mut planned = lock(&self.plan);
        let plan = planned.as_ref()?;
        let is_meant = |op: &&Op| match op {
            Op::RequestPut(put) => text(&put.key).contains(&plan.key),
            Op::RequestDeleteRange(delete) => text(&delete.key).contains(&plan.key),
            _ => false,
        };
        let mut operations = request.success.iter().filter_map(|op| op.request.as_ref());
        let found = operations.find(is_meant)?.clone();
        planned.take().map(|plan| (plan, found))
    }
}

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A watch that ends when the store falls silent.
struct Frail {
    stream: Box<dyn WatchStream>,
    silence: watch::Receiver<Option<Error>>,
    is_cut_off: watch::Receiver<bool>,
    lie: Option<Lie>,
}

#[async_trait]
impl WatchStream for Frail {
    async fn next(&mut self) -> Result<WatchItem> {
        let Self {
            stream,
            silence,
            is_cut_off,
            lie,
        } = self;
        loop {
            let mut cut = is_cut_off.clone();
            cut.mark_unchanged();
            let held_back = async {
                let _ = is_cut_off.wait_for(|is_cut_off| !is_cut_off).await;
                if *lie == Some(Lie::Lags) {
                    sleep(LAG).await;
                }
                let told = stream.next().await;
                told.map(|item| match lie {
                    Some(lie) => lie.tell(item),
                    None => item,
                })
            };
            tokio::select! {
                biased;
                error = silence.wait_for(Option::is_some) => {
                    let error = error.ok().and_then(|error| error.clone());
                    return Err(error.unwrap_or(Error::Stopped));
                }
                _ = cut.changed() => {}
                item = held_back => return item,
            }
        }
    }

    async fn request_progress(&mut self) -> Result<()> {
        self.stream.request_progress().await
    }
}

#[async_trait]
impl Store for Lossy {
    async fn txn(&self, request: TxnRequest, metadata: Bytes) -> Result<TxnResponse> {
        self.reach().await?;
        let is_put = |op: &RequestOp| matches!(op.request, Some(Op::RequestPut(_)));
        if self.is_full.load(Ordering::Relaxed) && request.success.iter().any(is_put) {
            return Err(Error::NoSpace);
        }
        let Some((plan, operation)) = self.plan_for(&request) else {
            return self.pass_on(request, metadata).await;
        };
        if let Meanwhile::Delays(barrier) = plan.meanwhile {
            barrier.wait().await;
            barrier.wait().await;
            return self.pass_on(request, metadata).await;
        }
        if let Meanwhile::Loses = plan.meanwhile {
            self.cut_off(true);
            return Err(Error::Timeout);
        }
        let request = match plan.meanwhile {
            Meanwhile::WritesTheSame => TxnRequest {
                success: vec![RequestOp {
                    request: Some(operation.clone()),
                }],
                ..TxnRequest::default()
            },
            _ => request,
        };
        let response = self.store.txn(request, metadata.clone()).await?;
        match (plan.meanwhile, operation) {
            (Meanwhile::Holds(barrier), _) => {
                barrier.wait().await;
                barrier.wait().await;
                return Ok(response);
            }
            (Meanwhile::Fills, _) => {
                self.is_full.store(true, Ordering::Relaxed);
                return Err(Error::NoSpace);
            }
            (Meanwhile::Changes(from, to), Op::RequestPut(put)) => {
                let value = text(&put.value).replace(&from, &to).into_bytes().into();
                let put = PutRequest { value, ..put };
                self.store.put(put, metadata).await?;
            }
            (Meanwhile::Deletes, Op::RequestPut(PutRequest { key, .. })) => {
                let delete = DeleteRangeRequest {
                    key,
                    ..DeleteRangeRequest::default()
                };
                self.store.delete_range(delete, metadata).await?;
            }
            _ => {}
        }
        Err(Error::Timeout)
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let held = lock(&self.held).take_if(|(key, _)| request.key == *key);
        if let Some((_, barrier)) = held {
            barrier.wait().await;
            barrier.wait().await;
        }
        if !request.serializable {
            self.reach().await?;
        }
        self.store.range(request).await
    }

    async fn put(&self, request: PutRequest, metadata: Bytes) -> Result<PutResponse> {
        self.reach().await?;
        self.store.put(request, metadata).await
    }

    async fn delete_range(
        &self,
        request: DeleteRangeRequest,
        metadata: Bytes,
    ) -> Result<DeleteRangeResponse> {
        self.store.delete_range(request, metadata).await
    }

    async fn compact(&self, request: CompactionRequest) -> Result<CompactionResponse> {
        self.store.compact(request).await
    }

    async fn watch(&self, request: WatchCreateRequest) -> Result<Box<dyn WatchStream>> {
        let silence = self.silence.subscribe();
        if let Some(error) = silence.borrow().clone() {
            return Err(error);
        }
        let stream = self.store.watch(request).await?;
        Ok(Box::new(Frail {
            stream,
            silence,
            is_cut_off: self.is_cut_off.subscribe(),
            lie: self.lie,
        }))
    }

    async fn lease_grant(&self, request: LeaseGrantRequest) -> Result<LeaseGrantResponse> {
        self.store.lease_grant(request).await
    }

    async fn lease_revoke(&self, id: i64) -> Result<LeaseRevokeResponse> {
        self.store.lease_revoke(id).await
    }

    async fn lease_keep_alive(&self, id: i64) -> Result<LeaseKeepAliveResponse> {
        self.store.lease_keep_alive(id).await
    }

    async fn lease_time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse> {
        self.store.lease_time_to_live(request).await
    }

    async fn leases(&self) -> Result<LeaseLeasesResponse> {
        self.store.leases().await
    }

    async fn progress(&self) -> Result<i64> {
        self.progress_requests.notify_waiters();
        let delay = *lock(&self.progress_delay);
        if !delay.is_zero() {
            sleep(delay).await;
        }
        self.reach().await?;
        match self.lie {
            Some(Lie::Lags) => Ok(1),
            _ => self.store.progress().await,
        }
    }

    async fn status(&self) -> Result<StatusResponse> {
        self.store.status().await
    }

    async fn newest_level(&self) -> Result<u32> {
        match self.newest_level {
            Some(level) => Ok(level),
            None => self.store.newest_level().await,
        }
    }
}
