//! Channels to Unix sockets.

use std::path::Path;

use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};

/// An error's message travels in a header. Above the limit its code would be lost with it.
const MAX_HEADER_BYTES: u32 = 1 << 20;

/// A channel that connects on first use, and again after a failure.
pub fn connect(socket: &Path) -> Channel {
    let socket = socket.to_path_buf();
    let connector = tower::service_fn(move |_| {
        let socket = socket.clone();
        async move { UnixStream::connect(socket).await.map(TokioIo::new) }
    });
    Endpoint::from_static("http://localhost")
        .http2_max_header_list_size(MAX_HEADER_BYTES)
        .connect_with_connector_lazy(connector)
}
