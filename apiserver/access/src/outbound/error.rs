//! The errors of requests to webhooks, identity providers and aggregated API servers.

use go_http::{REDIRECTS_MAX, UrlError};
use seams::error_chain;

use super::service::Unresolved;

/// Why a request got no complete response.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error(transparent)]
    Unresolved(#[from] Unresolved),
    #[error("{0}")]
    Connect(String),
    #[error("tls: {0}")]
    Tls(std::io::Error),
    #[error("tls: the server accepts neither HTTP/1.1 nor HTTP/2")]
    NoProtocol,
    #[error("{}", error_chain(.0))]
    Protocol(#[from] hyper::Error),
    #[error("{0}")]
    Body(String),
    #[error("failed to parse Location header: {0}")]
    Location(#[from] UrlError),
    #[error("the server redirects to a URL that is not HTTPS")]
    Downgrade,
    #[error("stopped after {REDIRECTS_MAX} redirects")]
    TooManyRedirects,
}
