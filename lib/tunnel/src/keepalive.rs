//! Pings. A late response diverts new connections, which is cheap if the other end was only slow. Open connections
//! are cut much later.

use std::pin::pin;
use std::time::Duration;

use h2::{Ping, PingPong};
use tokio::time::timeout;

use crate::wire::TunnelError;

/// The usual interval. It also keeps the connection in the tables of NATs and load balancers.
pub const PING_INTERVAL: Duration = Duration::from_secs(10);
/// The interval where an unnoticed failure would fail webhook calls.
pub const SHORT_PING_INTERVAL: Duration = Duration::from_secs(1);
/// A master's interval for a tunnel without connections. The node pings more often, and a dial triggers a ping.
pub(crate) const IDLE_PING_INTERVAL: Duration = Duration::from_secs(300);
/// A node's interval grows by this multiple of its slack. It stays below the 60 s after which many balancers time out.
pub(crate) const SLACK_FACTOR: u32 = 4;
const LATE_AFTER: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(20);

/// Pings whenever `due` completes, and reports whether a response is overdue. Returns when one does not come.
pub(crate) async fn run<F: Future<Output = ()>>(
    pings: Option<PingPong>,
    due: impl Fn() -> F,
    slack: impl Fn() -> Duration,
    set_late: impl Fn(bool),
) -> TunnelError {
    // h2 hands it out once per connection.
    let Some(mut pings) = pings else {
        return h2::Error::from(h2::Reason::INTERNAL_ERROR).into();
    };
    loop {
        due().await;
        let mut pong = pin!(pings.ping(Ping::opaque()));
        let mut response = timeout(LATE_AFTER + slack(), &mut pong).await;
        if response.is_err() {
            set_late(true);
            response = timeout(TIMEOUT - LATE_AFTER, pong).await;
        }
        match response {
            Ok(Ok(_)) => set_late(false),
            Ok(Err(error)) => return error.into(),
            Err(_) => return TunnelError::Unresponsive,
        }
    }
}
