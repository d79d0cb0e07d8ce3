//! What the API server of a master learns from the store member in its process.

use std::time::Duration;

use api::status::Status;
use apiserver_protocol::error::Outcome;
use raft_store::member::{ClockStatus, Member};
use tokio::time::{Instant, sleep};

use super::Api;

/// Above the two rounds of probes that verify a clock after a step.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(5);
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The store member in the same process.
pub trait LocalMember: Send + Sync {
    /// How the machine's wall clock compares with the other members'.
    fn clock_status(&self) -> ClockStatus;

    /// Whether it has a leader and is no worse than the majority. A slow store is then slow for all.
    fn is_healthy(&self) -> bool;
}

impl LocalMember for Member {
    fn clock_status(&self) -> ClockStatus {
        Member::clock_status(self)
    }

    fn is_healthy(&self) -> bool {
        self.leader().is_some() && !self.is_impaired()
    }
}

impl Api {
    pub(crate) fn clock_status(&self) -> ClockStatus {
        self.member
            .get()
            .map_or(ClockStatus::Trusted, |member| member.clock_status())
    }

    /// Waits until the clock has been compared with the other masters', which reject tokens with a wrong time.
    pub(crate) async fn verified_clock(&self) -> Outcome<()> {
        let deadline = Instant::now() + CLOCK_TIMEOUT;
        while self.clock_status() == ClockStatus::Unverified {
            if Instant::now() >= deadline {
                let mut status = Status::unavailable(
                    "this server's clock has not been compared with the other masters' yet",
                );
                status.details.retry_after_seconds = 1;
                return Err(status.into());
            }
            sleep(CLOCK_POLL_INTERVAL).await;
        }
        Ok(())
    }
}
