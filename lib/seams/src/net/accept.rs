//! Accepts connections, and reports the errors as a duty.

use std::net::SocketAddr;
use std::time::Duration;

use futures::FutureExt;

use super::{BoxedStream, Listener};
use crate::{Duty, Evidence};

/// Between attempts, for example while no file descriptor is free.
const RETRY: Duration = Duration::from_millis(100);

/// The duty of the loop that accepts the connections to an address.
pub fn accepting(address: SocketAddr) -> Duty {
    Duty::new("listener", "accept connections")
        .of(address)
        .remedy("check its limit of open files, and which clients hold connections")
}

/// Waits for the next connection, and retries after errors.
pub async fn accept(listener: &mut dyn Listener, evidence: &Evidence) -> (BoxedStream, SocketAddr) {
    loop {
        let mut next = listener.accept();
        let accepted = match next.as_mut().now_or_never() {
            Some(accepted) => accepted,
            None => {
                // An error that does not repeat has passed, even if no client follows.
                evidence.succeeded();
                next.await
            }
        };
        evidence.record(&accepted);
        match accepted {
            Ok(connection) => return connection,
            Err(_) => tokio::time::sleep(RETRY).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use tokio::time::timeout;

    use super::*;
    use crate::{Tasks, Threads};

    /// Fails this many times, and then has no client.
    struct Failing(u32);

    #[async_trait::async_trait]
    impl Listener for Failing {
        async fn accept(&mut self) -> io::Result<(BoxedStream, SocketAddr)> {
            match self.0.checked_sub(1) {
                Some(left) => self.0 = left,
                None => std::future::pending().await,
            }
            Err(io::Error::other("too many open files"))
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Ok(([127, 0, 0, 1], 1).into())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lasting_errors_are_a_finding_that_ends_without_a_client() {
        let (tasks, mut listener) = (Tasks::new(Threads::Simulated), Failing(400));
        let evidence = tasks.declare(accepting(listener.local_addr().unwrap()));
        let mut findings_after = async |seconds| {
            let waiting = accept(&mut listener, &evidence);
            assert!(
                timeout(Duration::from_secs(seconds), waiting)
                    .await
                    .is_err()
            );
            tasks.duties().findings()
        };
        let expected = "cannot accept connections (127.0.0.1:1): too many open files";
        assert_eq!(findings_after(35).await[0].message, expected);
        assert_eq!(findings_after(120).await, []);
    }
}
