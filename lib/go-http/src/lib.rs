//! The HTTP client for users' servers: probed containers, webhooks, aggregated APIs and proxied pods. Those servers
//! were tested against Go's `net/http`, which accepts more than hyper does. TLS, pooling and deadlines are the caller's.
//!
//! - `url`: URLs, and the targets of redirects
//! - `dial`: TCP connections to names with several addresses
//! - `connection`, `body`: a connection that its owner polls, and the bodies that it sends
//! - `http2`: the HTTP/2 handshake
//! - `stream`: the adapter between hyper and the socket
//! - `head`: rewrites a response head to the form that hyper parses
//! - `tests`: scripted servers in memory

mod body;
mod connection;
mod dial;
mod head;
mod http2;
mod stream;
#[cfg(test)]
mod tests;
mod url;

pub use body::{Body, body};
pub use connection::Connection;
pub use dial::dial;
pub use head::HEAD_BYTES_MAX;
pub use url::{Address, REDIRECTS_MAX, Url, UrlError, is_absolute, redirect_location};
