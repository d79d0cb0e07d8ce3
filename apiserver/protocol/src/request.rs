//! The peer of a request, and the classes of requests that the server treats differently.

use std::net::SocketAddr;

pub use api::query::Query;
pub use api::request::RequestInfo;
use rustls_pki_types::CertificateDer;
use tokio::sync::Notify;

use crate::user::User;

/// Takes as long as the client likes: no deadline, no seat.
pub fn is_long_running(info: &RequestInfo) -> bool {
    match info.is_resource {
        true => info.verb == "watch" || info.is_handed_on(),
        false => info.path == network_policy::PATH,
    }
}

/// The other end of a connection.
#[derive(Debug)]
pub struct Peer {
    /// Its address.
    pub address: SocketAddr,
    /// The certificate that it showed and what it sent along; nothing of it is verified but that it
    /// holds the key.
    pub certificates: Vec<CertificateDer<'static>>,
    /// The user, where no authentication is needed: a component in this process.
    pub user: Option<User>,
    /// Makes the connection take no more requests; those under way go on.
    pub leave: Notify,
}

/// Whether a verb changes something.
pub fn is_mutating(info: &RequestInfo) -> bool {
    !matches!(&*info.verb, "get" | "list" | "watch" | "head")
}
