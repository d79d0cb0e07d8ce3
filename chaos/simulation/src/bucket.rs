//! An S3 bucket in memory, as one site reaches it.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use seams::lock;
use serde::Deserialize;
use tokio::time::sleep;

use crate::situations::{GRANT_DENIED, RESPONSE_LOST, note};

/// Of a request, and of its response.
const LATENCY: Duration = Duration::from_millis(10);
const SLOW_LATENCY: Duration = Duration::from_millis(350);

#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
pub enum AuthorityFault {
    /// Responses are stale when they arrive.
    Slow,
    Fails,
    /// Writes take effect, and return an error.
    LosesResponses,
}

#[derive(Debug, Clone)]
pub struct Bucket {
    pub objects: Arc<InMemory>,
    pub fault: Arc<Mutex<Option<AuthorityFault>>>,
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a simulated bucket")
    }
}

fn failure(reason: &str) -> Error {
    Error::Generic {
        store: "simulation",
        source: reason.into(),
    }
}

/// Whether an object is an entry of a log of epochs with a takeover, which may be only granted.
pub fn has_takeover(object: &[u8]) -> bool {
    let text = String::from_utf8_lossy(object);
    text.contains("takeovers") && !text.contains(r#"takeovers\":[]"#)
}

impl Bucket {
    fn has(&self, fault: AuthorityFault) -> bool {
        *lock(&self.fault) == Some(fault)
    }

    async fn travel(&self) -> Result<()> {
        let is_slow = self.has(AuthorityFault::Slow);
        sleep(if is_slow { SLOW_LATENCY } else { LATENCY }).await;
        if self.has(AuthorityFault::Fails) {
            return Err(failure("unreachable"));
        }
        Ok(())
    }

    async fn call<T>(&self, request: impl Future<Output = Result<T>>) -> Result<T> {
        self.travel().await?;
        let response = request.await;
        self.travel().await?;
        response
    }
}

#[tonic::async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(
        &self,
        key: &Path,
        body: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let is_takeover = body.iter().any(|part| has_takeover(part));
        let written = self.call(self.objects.put_opts(key, body, options)).await;
        if is_takeover && matches!(written, Err(Error::AlreadyExists { .. })) {
            note(GRANT_DENIED);
        }
        // A probe that cannot be made would keep the site from ever asking for a grant.
        let is_probe = key.parts().count() == 2;
        if self.has(AuthorityFault::LosesResponses) && !is_probe {
            note(RESPONSE_LOST);
            return Err(failure("connection reset"));
        }
        written
    }

    async fn put_multipart_opts(
        &self,
        key: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.call(self.objects.put_multipart_opts(key, options))
            .await
    }

    async fn get_opts(&self, key: &Path, options: GetOptions) -> Result<GetResult> {
        self.call(self.objects.get_opts(key, options)).await
    }

    fn delete_stream(
        &self,
        keys: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let bucket = self.clone();
        let deletes = keys.and_then(move |key| {
            let bucket = bucket.clone();
            async move { bucket.call(bucket.objects.delete(&key)).await.map(|()| key) }
        });
        deletes.boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (bucket, prefix) = (self.clone(), prefix.cloned());
        let listing = async move {
            let request = async { Ok(bucket.objects.list(prefix.as_ref())) };
            bucket.call(request).await
        };
        stream::once(listing).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.call(self.objects.list_with_delimiter(prefix)).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.call(self.objects.copy_opts(from, to, options)).await
    }
}
