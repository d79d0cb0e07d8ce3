//! A store whose values pass through encryption. Whoever is above it sees what they wrote; whoever
//! looks at the store itself does not.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use raft_store::pb::etcdserverpb::request_op::Request as Op;
use raft_store::pb::etcdserverpb::response_op::Response as Done;
use raft_store::pb::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse,
    LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RequestOp, ResponseOp, StatusResponse, TxnRequest, TxnResponse,
    WatchCreateRequest,
};
use raft_store::pb::mvccpb::KeyValue;
use raft_store::{Error, Result, Store, WatchItem, WatchStream};
use seams::lock;

use super::{ENCRYPTED, Encryption, Failure, MISSING_KEY, Wait};
use crate::AtRest;

/// Which resources stand under which prefixes of keys.
type Prefixes = BTreeMap<String, (String, String)>;

/// A store whose values pass through encryption.
pub struct Encrypted {
    inner: Arc<dyn Store>,
    values: Arc<Values>,
}

/// What is done to values.
struct Values {
    encryption: Arc<Encryption>,
    prefixes: Prefixes,
    /// The names of the resources of which an encrypted value was read. Their rules may be gone.
    seen_encrypted: Mutex<BTreeSet<String>>,
}

impl Encrypted {
    /// Puts encryption in front of a store. Resources come with the prefixes of their keys.
    pub fn new(
        inner: Arc<dyn Store>,
        encryption: Arc<Encryption>,
        prefixes: impl IntoIterator<Item = (String, (String, String))>,
    ) -> Self {
        let prefixes = prefixes.into_iter().collect();
        Self {
            inner,
            values: Arc::new(Values {
                encryption,
                prefixes,
                seen_encrypted: Mutex::default(),
            }),
        }
    }

    /// What is wrong with a plugin that guards keys, if anything is.
    pub fn complaint(&self) -> Option<String> {
        self.values.encryption.complaint()
    }

    /// Decrypts the value of a key, waiting for a KMS plugin as long as its timeout allows.
    ///
    /// # Errors
    ///
    /// The reason why no provider could decrypt it.
    pub async fn decrypt(&self, key: &str, value: &Bytes) -> Result<Bytes, Failure> {
        let Values { encryption, .. } = &*self.values;
        let resource = self.values.resource(key.as_bytes());
        let resource = resource.ok_or_else(|| Failure::Broken(MISSING_KEY.to_string()))?;
        let opened = encryption.open(resource, key.as_bytes(), value.clone(), Wait::Fully);
        opened.await
    }

    /// Whether what stands at a key would be encrypted otherwise if it were written now.
    pub async fn is_stale(&self, key: &str) -> bool {
        let Values { encryption, .. } = &*self.values;
        // Resources without a provider need no read.
        let has_provider = |(group, resource): &(&str, &str)| {
            encryption.rules.load().writer(group, resource).is_some()
        };
        let Some(resource) = self.values.resource(key.as_bytes()).filter(has_provider) else {
            return false;
        };
        let request = RangeRequest {
            key: key.as_bytes().to_vec().into(),
            ..RangeRequest::default()
        };
        let Ok(found) = self.inner.range(request).await else {
            // A needless write is harmless. A skipped one would leave the old key in use after a migration.
            return true;
        };
        let mut pairs = found.kvs.iter();
        pairs.any(|pair| encryption.is_stale(resource, &pair.value))
    }
}

#[async_trait]
impl AtRest for Encrypted {
    fn is_encrypted(&self, prefix: &str) -> bool {
        let values = &self.values;
        values
            .resource(prefix.as_bytes())
            .is_none_or(|(group, resource)| {
                let providers = values.encryption.prefixes(group, resource);
                providers.iter().any(|provider| !provider.is_empty())
                    || lock(&values.seen_encrypted).contains(resource)
            })
    }

    async fn decrypt_all(&self, pairs: &mut [KeyValue]) {
        self.values.open_all(pairs).await;
    }
}

impl Values {
    /// Whose key it is.
    fn resource<'k>(&'k self, key: &'k [u8]) -> Option<(&'k str, &'k str)> {
        let key = std::str::from_utf8(key).ok()?;
        let known = self
            .prefixes
            .range::<str, _>((Bound::Unbounded, Bound::Included(key)))
            .next_back();
        if let Some((prefix, (group, resource))) = known
            && key.starts_with(prefix)
        {
            return Some((group, resource));
        }
        // Custom resources: /registry/GROUP/RESOURCE/…
        let mut parts = key.strip_prefix(crate::keys::ROOT)?.split('/');
        let (group, resource) = (parts.next()?, parts.next()?);
        (group.contains('.') && parts.next().is_some()).then_some((group, resource))
    }

    fn seal(&self, key: &[u8], value: &Bytes) -> Result<Bytes> {
        let Some(resource) = self.resource(key) else {
            return Ok(value.clone());
        };
        let sealed = self.encryption.seal(resource, key, value);
        sealed.map_err(|failure| error(&failure))
    }

    /// Decrypts a pair. One that cannot be decrypted now stays encrypted, so that it does not hold up the other
    /// keys of a range or watch. Its readers recognise it as unreadable by its prefix.
    async fn open(&self, pair: &mut KeyValue) {
        let Some(resource) = self.resource(&pair.key) else {
            return;
        };
        if pair.value.starts_with(ENCRYPTED) {
            lock(&self.seen_encrypted).insert(resource.1.to_string());
        }
        let value = pair.value.clone();
        let opened = self
            .encryption
            .open(resource, &pair.key, value, Wait::Briefly);
        if let Ok(value) = opened.await {
            pair.value = value;
        }
    }

    async fn open_all(&self, pairs: &mut [KeyValue]) {
        for pair in pairs {
            self.open(pair).await;
        }
    }

    fn seal_operations(&self, operations: &mut [RequestOp]) -> Result<()> {
        for operation in operations {
            match &mut operation.request {
                Some(Op::RequestPut(put)) => put.value = self.seal(&put.key, &put.value)?,
                Some(Op::RequestTxn(nested)) => {
                    self.seal_operations(&mut nested.success)?;
                    self.seal_operations(&mut nested.failure)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    async fn open_responses(&self, responses: &mut [ResponseOp]) {
        // Nested transactions are opened after those that they are in.
        let mut todo: VecDeque<&mut ResponseOp> = responses.iter_mut().collect();
        while let Some(response) = todo.pop_front() {
            match &mut response.response {
                Some(Done::ResponseRange(range)) => self.open_all(&mut range.kvs).await,
                Some(Done::ResponsePut(put)) => {
                    if let Some(before) = &mut put.prev_kv {
                        self.open(before).await;
                    }
                }
                Some(Done::ResponseDeleteRange(gone)) => {
                    self.open_all(&mut gone.prev_kvs).await;
                }
                Some(Done::ResponseTxn(nested)) => todo.extend(nested.responses.iter_mut()),
                None => {}
            }
        }
    }
}

fn error(failure: &Failure) -> Error {
    match failure {
        Failure::Unwell(why) => {
            tracing::warn!(why, "cannot encrypt a value");
            Error::Unhealthy
        }
        Failure::Broken(why) => Error::InvalidArgument(why.clone()),
    }
}

#[async_trait]
impl Store for Encrypted {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let has_values = !request.keys_only;
        let mut response = self.inner.range(request).await?;
        if has_values {
            self.values.open_all(&mut response.kvs).await;
        }
        Ok(response)
    }

    async fn put(&self, mut request: PutRequest, metadata: Bytes) -> Result<PutResponse> {
        request.value = self.values.seal(&request.key, &request.value)?;
        let mut response = self.inner.put(request, metadata).await?;
        if let Some(before) = &mut response.prev_kv {
            self.values.open(before).await;
        }
        Ok(response)
    }

    async fn delete_range(
        &self,
        request: DeleteRangeRequest,
        metadata: Bytes,
    ) -> Result<DeleteRangeResponse> {
        let mut response = self.inner.delete_range(request, metadata).await?;
        self.values.open_all(&mut response.prev_kvs).await;
        Ok(response)
    }

    async fn txn(&self, mut request: TxnRequest, metadata: Bytes) -> Result<TxnResponse> {
        self.values.seal_operations(&mut request.success)?;
        self.values.seal_operations(&mut request.failure)?;
        let mut response = self.inner.txn(request, metadata).await?;
        self.values.open_responses(&mut response.responses).await;
        Ok(response)
    }

    async fn compact(&self, request: CompactionRequest) -> Result<CompactionResponse> {
        self.inner.compact(request).await
    }

    async fn watch(&self, request: WatchCreateRequest) -> Result<Box<dyn WatchStream>> {
        Ok(Box::new(Opened {
            inner: self.inner.watch(request).await?,
            values: self.values.clone(),
            item: None,
            opened: 0,
        }))
    }

    async fn lease_grant(&self, request: LeaseGrantRequest) -> Result<LeaseGrantResponse> {
        self.inner.lease_grant(request).await
    }

    async fn lease_revoke(&self, id: i64) -> Result<LeaseRevokeResponse> {
        self.inner.lease_revoke(id).await
    }

    async fn lease_keep_alive(&self, id: i64) -> Result<LeaseKeepAliveResponse> {
        self.inner.lease_keep_alive(id).await
    }

    async fn lease_time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse> {
        self.inner.lease_time_to_live(request).await
    }

    async fn leases(&self) -> Result<LeaseLeasesResponse> {
        self.inner.leases().await
    }

    async fn progress(&self) -> Result<i64> {
        self.inner.progress().await
    }

    fn trace_of(&self, revision: i64) -> Option<spans::Context> {
        self.inner.trace_of(revision)
    }

    async fn newest_level(&self) -> Result<u32> {
        self.inner.newest_level().await
    }

    async fn status(&self) -> Result<StatusResponse> {
        self.inner.status().await
    }
}

/// A watch whose values are decrypted.
struct Opened {
    inner: Box<dyn WatchStream>,
    values: Arc<Values>,
    /// An item whose decryption may have been given up by the caller and is taken up again.
    item: Option<WatchItem>,
    /// How many of its events are decrypted.
    opened: usize,
}

#[async_trait]
impl WatchStream for Opened {
    async fn next(&mut self) -> Result<WatchItem> {
        if self.item.is_none() {
            self.opened = 0;
            self.item = Some(self.inner.next().await?);
        }
        if let Some(WatchItem::Events { events, .. }) = &mut self.item {
            while let Some(event) = events.get_mut(self.opened) {
                for pair in [&mut event.kv, &mut event.prev_kv].into_iter().flatten() {
                    self.values.open(pair).await;
                }
                self.opened += 1;
            }
        }
        self.item.take().ok_or(Error::Stopped)
    }

    async fn request_progress(&mut self) -> Result<()> {
        self.inner.request_progress().await
    }
}
