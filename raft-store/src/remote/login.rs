//! Logs in with a password when an endpoint asks for credentials.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use http::HeaderValue;
use tonic::Status;

use super::endpoint::Connection;
use crate::auth::AuthError;
use crate::error::Error;
use crate::pb::etcdserverpb::AuthenticateRequest;
use crate::pb::etcdserverpb::auth_client::AuthClient;
use crate::rpc::status;

/// A user's name and password, and the latest token. Clones share the token.
#[derive(Clone)]
pub struct Login {
    request: AuthenticateRequest,
    token: Arc<ArcSwapOption<HeaderValue>>,
}

impl Login {
    /// Credentials for [`super::RemoteStore::with_login`].
    pub fn new(user: &str, password: &str) -> Login {
        Login {
            request: AuthenticateRequest {
                name: user.to_owned(),
                password: password.to_owned(),
            },
            token: Arc::default(),
        }
    }

    /// Whether a login may help. Such a call had no effect, so even a write can be repeated.
    pub(super) fn is_asked_for(status: &Status) -> bool {
        let errors = [AuthError::UserEmpty, AuthError::InvalidToken];
        errors
            .iter()
            .any(|error| error.to_string() == status.message())
    }

    pub(super) fn name_and_password(&self) -> (String, String) {
        (self.request.name.clone(), self.request.password.clone())
    }

    pub(super) fn attach(&self, connection: &Connection) -> Connection {
        connection.with_token(self.token.load().as_deref().cloned())
    }

    /// Gets a new token, unless authentication is disabled.
    pub(super) async fn renew(&self, connection: &Connection) -> Result<(), Status> {
        let mut client = AuthClient::with_origin(connection.clone(), connection.origin());
        let token = match client.authenticate(self.request.clone()).await {
            Err(status) if status::error(&status) == Error::AuthNotEnabled => return Ok(()),
            response => HeaderValue::from_bytes(response?.into_inner().token.as_bytes()),
        };
        let token = token.map_err(|_| Status::internal("the store returned a malformed token"))?;
        self.token.store(Some(Arc::new(token)));
        Ok(())
    }
}
