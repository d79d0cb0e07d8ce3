//! Delegated authentication and authorization: a component's server asks the API server about a request.
//!
//! A review without a status is a rejection. Client certificates, anonymous access, caches, retries and deadlines are
//! the caller's.

use k8s_openapi::api::authentication::v1::{TokenReview, UserInfo};
use k8s_openapi::api::authorization::v1::{SubjectAccessReview, SubjectAccessReviewSpec};
use kube::api::PostParams;
use kube::{Api, Client, Result};

/// The user of a bearer token; `None` if the token is rejected.
///
/// # Errors
///
/// If the TokenReview cannot be created.
pub async fn authenticate(client: &Client, token: &str) -> Result<Option<UserInfo>> {
    let mut review = TokenReview::default();
    review.spec.token = token.into();
    let api = Api::<TokenReview>::all(client.clone());
    let status = api.create(&PostParams::default(), &review).await?.status;
    let status = status.filter(|status| status.authenticated == Some(true));
    Ok(status.and_then(|status| status.user))
}

/// A spec that names the user. The caller adds the attributes of the request.
pub fn subject(user: UserInfo) -> SubjectAccessReviewSpec {
    SubjectAccessReviewSpec {
        user: user.username,
        uid: user.uid,
        groups: user.groups,
        extra: user.extra,
        ..Default::default()
    }
}

/// Whether the API server's authorizers allow a request.
///
/// # Errors
///
/// If the SubjectAccessReview cannot be created.
pub async fn is_allowed(client: &Client, spec: SubjectAccessReviewSpec) -> Result<bool> {
    let review = SubjectAccessReview {
        spec,
        ..Default::default()
    };
    let api = Api::<SubjectAccessReview>::all(client.clone());
    let status = api.create(&PostParams::default(), &review).await?.status;
    Ok(status.is_some_and(|status| status.allowed))
}
