//! The paths through which machines take part in an upgrade. No request to them starts or changes one.

use apiserver_protocol::error::Outcome;
use apiserver_protocol::user::User;
use async_trait::async_trait;
use http::Method;

use super::Api;

/// The prefix of the paths.
pub const UPGRADE_PATH: &str = "/trireme/upgrade/";

/// Serves the paths below [`UPGRADE_PATH`]. It authorizes requests itself, since a witness has no identity in the API.
#[async_trait]
pub trait UpgradeHandler: Send + Sync {
    /// The body of the response.
    async fn respond(&self, user: &User, path: &str, body: &[u8]) -> Outcome<Vec<u8>>;
}

impl Api {
    /// The handler, if this request is for it. Only a node may send a body.
    pub(crate) fn upgrade_handler(
        &self,
        method: &Method,
        path: &str,
        user: &User,
    ) -> Option<&dyn UpgradeHandler> {
        let is_served = path.starts_with(UPGRADE_PATH)
            && (*method == Method::GET || user.node_name().is_some());
        let handler = self.upgrade.get().filter(|_| is_served)?;
        Some(handler.as_ref())
    }
}
