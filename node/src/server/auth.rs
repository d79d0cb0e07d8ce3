//! Authentication by client certificate or TokenReview, and authorization by SubjectAccessReview.
//! There is no anonymous access. Cache lifetimes are the kubelet's defaults.

use std::num::NonZeroUsize;
use std::sync::Mutex;
use std::time::Duration;

use client::review;
use http::header::AUTHORIZATION;
use http::{HeaderMap, StatusCode};
use k8s_openapi::api::authentication::v1::UserInfo;
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReviewSpec};
use lru::LruCache;
use node_base::context::Context;
use ring::digest::{SHA256, digest};
use rustls_pki_types::CertificateDer;
use seams::{Backoff, lock};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::response::{HttpError, Result};
use super::route::Route;

pub(super) const AUTHENTICATED_TTL: Duration = Duration::from_secs(120);
pub(super) const AUTHORIZED_TTL: Duration = Duration::from_secs(300);
pub(super) const REJECTED_TTL: Duration = Duration::from_secs(30);
const CACHE_ENTRIES: NonZeroUsize = NonZeroUsize::new(1024).expect("not zero");
/// Per kind of review, so that a flood of bad tokens cannot delay clients with certificates.
const CONCURRENT_REVIEWS: usize = 8;
/// Includes the wait for a turn.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(10);
/// As many as the kubelet makes.
const REVIEW_ATTEMPTS: usize = 5;
const REVIEW_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));

/// The identity in a verified client certificate.
pub(super) struct ClientCertificate {
    user: UserInfo,
    /// In Unix seconds. A connection may outlive its certificate.
    not_after: i64,
}

impl ClientCertificate {
    /// `None` if the certificate names no user.
    pub(super) fn parse(der: &CertificateDer<'_>) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        let user = x509::Subject::of_certificate(der).ok()?.user().ok()??;
        let groups = user
            .groups
            .into_iter()
            .chain(["system:authenticated".into()]);
        Some(Self {
            user: UserInfo {
                username: Some(user.name),
                uid: user.uid,
                groups: Some(groups.collect()),
                ..Default::default()
            },
            not_after: certificate.validity().not_after.timestamp(),
        })
    }
}

pub(super) struct Auth {
    ctx: Context,
    tokens: ReviewCache<UserInfo>,
    decisions: ReviewCache<()>,
}

impl Auth {
    pub(super) fn new(ctx: &Context) -> Self {
        Self {
            ctx: ctx.clone(),
            tokens: ReviewCache::new(AUTHENTICATED_TTL),
            decisions: ReviewCache::new(AUTHORIZED_TTL),
        }
    }

    pub(super) async fn authenticate(
        &self,
        certificate: Option<&ClientCertificate>,
        headers: &HeaderMap,
    ) -> Result<UserInfo> {
        let now = self.ctx.now().as_second();
        if let Some(certificate) = certificate.filter(|one| now <= one.not_after) {
            return Ok(certificate.user.clone());
        }
        let unauthorized = || HttpError::new(StatusCode::UNAUTHORIZED, "Unauthorized");
        let header = headers.get(AUTHORIZATION).ok_or_else(unauthorized)?;
        let token = api::bearer_token::parse(header.as_bytes()).ok_or_else(unauthorized)?;
        let review = retry(|| review::authenticate(&self.ctx.client, &token));
        let user = self.tokens.get(&token, review).await;
        let user = user.map_err(|error| {
            tracing::warn!(error, "TokenReview failed");
            HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "Authentication error")
        })?;
        user.ok_or_else(unauthorized)
    }

    pub(super) async fn authorize(&self, user: &UserInfo, route: &Route) -> Result<()> {
        let (verb, subresources) = (route.verb(), route.subresources());
        let name = user.username.as_deref().unwrap_or_default();
        let request = || format!("user={name}, verb={verb}, resource=nodes");
        for subresource in subresources {
            let spec = access_spec(user, verb, &self.ctx.config.name, subresource);
            let key = serde_json::to_string(&spec).map_err(HttpError::internal)?;
            let decision = self.decisions.get(&key, self.review_access(spec)).await;
            let decision = decision.map_err(|error| {
                tracing::warn!(error, "SubjectAccessReview failed");
                let request = request();
                HttpError::internal(format!(
                    "Authorization error ({request}, subresource={subresource})"
                ))
            })?;
            if decision.is_some() {
                return Ok(());
            }
        }
        let (request, subresources) = (request(), subresources.join(" "));
        let message = format!("Forbidden ({request}, subresource(s)=[{subresources}])\n");
        Err(HttpError::new(StatusCode::FORBIDDEN, message))
    }

    async fn review_access(&self, spec: SubjectAccessReviewSpec) -> kube::Result<Option<()>> {
        let is_allowed = retry(|| review::is_allowed(&self.ctx.client, spec.clone())).await?;
        Ok(is_allowed.then_some(()))
    }
}

/// Repeats a review after a transient error. The client repeats no POST, but a review stores nothing.
async fn retry<T, F: Future<Output = kube::Result<T>>>(
    mut review: impl FnMut() -> F,
) -> kube::Result<T> {
    let mut backoff = REVIEW_BACKOFF;
    for _ in 1..REVIEW_ATTEMPTS {
        match review().await {
            Err(error) if client::errors::is_transient(&error) => {}
            result => return result,
        }
        sleep(backoff.next_exact()).await;
    }
    review().await
}

fn access_spec(
    user: &UserInfo,
    verb: &str,
    node: &str,
    subresource: &str,
) -> SubjectAccessReviewSpec {
    SubjectAccessReviewSpec {
        resource_attributes: Some(ResourceAttributes {
            verb: Some(verb.into()),
            version: Some("v1".into()),
            resource: Some("nodes".into()),
            subresource: Some(subresource.into()),
            name: Some(node.into()),
            ..Default::default()
        }),
        ..review::subject(user.clone())
    }
}

/// Results of reviews, `None` for a rejection. Failed reviews are not cached. Keys are hashed, so
/// they have a fixed size and no token is kept.
struct ReviewCache<T> {
    accepted_ttl: Duration,
    entries: Mutex<LruCache<Vec<u8>, Entry<T>>>,
    turns: Semaphore,
}

struct Entry<T> {
    result: Option<T>,
    expires: Instant,
}

impl<T: Clone> ReviewCache<T> {
    fn new(accepted_ttl: Duration) -> Self {
        Self {
            accepted_ttl,
            entries: Mutex::new(LruCache::sparse(CACHE_ENTRIES)),
            turns: Semaphore::new(CONCURRENT_REVIEWS),
        }
    }

    /// The cached result, or else that of `review`.
    async fn get(
        &self,
        key: &str,
        review: impl Future<Output = kube::Result<Option<T>>>,
    ) -> std::result::Result<Option<T>, String> {
        let key = digest(&SHA256, key.as_bytes()).as_ref().to_vec();
        if let Some(result) = self.cached(&key) {
            return Ok(result);
        }
        let reviewed = async {
            let _turn = self.turns.acquire().await;
            if let Some(result) = self.cached(&key) {
                return Ok(result);
            }
            let result = review.await.map_err(|error| error.to_string())?;
            let ttl = result.as_ref().map_or(REJECTED_TTL, |_| self.accepted_ttl);
            let entry = Entry {
                result: result.clone(),
                expires: Instant::now() + ttl,
            };
            lock(&self.entries).put(key.clone(), entry);
            Ok(result)
        };
        let result = timeout(REVIEW_TIMEOUT, reviewed).await;
        result.map_err(|expired| expired.to_string())?
    }

    fn cached(&self, key: &Vec<u8>) -> Option<Option<T>> {
        let mut entries = lock(&self.entries);
        let entry = entries.get_mut(key)?;
        (Instant::now() < entry.expires).then(|| entry.result.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn results_are_cached_but_failures_are_not() {
        let cache = ReviewCache::new(AUTHORIZED_TTL);
        let failure = ready(Err(kube::Error::LinesCodecMaxLineLengthExceeded));
        assert!(cache.get("a", failure).await.is_err());
        assert_eq!(cache.get("a", ready(Ok(Some(1)))).await, Ok(Some(1)));
        assert_eq!(cache.get("a", ready(Ok(None))).await, Ok(Some(1)));
        assert_eq!(cache.get("b", ready(Ok(None))).await, Ok(None));
        assert_eq!(cache.get("b", ready(Ok(Some(2)))).await, Ok(None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_review_is_repeated_after_a_lost_connection() {
        let lost = || kube::Error::Service("connection reset".into());
        let mut results = vec![Ok(1), Err(lost()), Err(lost())];
        assert_eq!(retry(|| ready(results.pop().unwrap())).await.unwrap(), 1);
        assert!(retry(|| ready(Err::<(), _>(lost()))).await.is_err());
    }

    #[tokio::test]
    async fn an_expired_result_is_reviewed_again() {
        let cache = ReviewCache::new(Duration::ZERO);
        assert_eq!(cache.get("a", ready(Ok(Some(1)))).await, Ok(Some(1)));
        assert_eq!(cache.get("a", ready(Ok(None))).await, Ok(None));
    }
}
