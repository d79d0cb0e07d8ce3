//! The path at which a master admits other masters. The API server authenticates and authorizes the request; the
//! master that runs it supplies the response.

use apiserver_protocol::error::Outcome;
use apiserver_protocol::user::User;
use async_trait::async_trait;

use super::Api;

/// The path, which takes POST.
pub const JOIN_PATH: &str = "/trireme/join";

/// Serves [`JOIN_PATH`].
#[async_trait]
pub trait JoinHandler: Send + Sync {
    /// The response to a request's body, as JSON.
    async fn respond(&self, api: &Api, user: &User, body: &[u8]) -> Outcome<Vec<u8>>;
}
