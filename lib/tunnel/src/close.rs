//! The orderly end of a tunnel's connection.

use seams::BoxedStream;
use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::time::timeout;

use crate::wire::LINGER;

/// Reads until the other end has closed too. A late window update to a closed socket would reset the connection, and
/// lose the end of the last stream.
pub(crate) async fn linger(mut connection: BoxedStream) {
    let closing = async {
        // h2 may have shut it down already.
        _ = connection.shutdown().await;
        _ = copy(&mut connection, &mut sink()).await;
    };
    _ = timeout(LINGER, closing).await;
}
