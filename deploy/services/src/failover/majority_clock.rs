//! The clock of a master's API server. While the machine's is an outlier, it shows the time of the other masters, so
//! that all accept each other's tokens. Readiness alone would not do: connected clients stay.

use std::sync::Arc;
use std::time::SystemTime;

use raft_store::member::{ClockStatus, Member};
use seams::{Clock, Seams};
use tokio::time::Instant;

/// `seams` with that clock.
pub fn correct(seams: &Seams, member: &Member) -> Seams {
    Seams {
        clock: Arc::new(MajorityClock(member.clone())),
        ..seams.clone()
    }
}

struct MajorityClock(Member);

impl Clock for MajorityClock {
    fn now(&self) -> Instant {
        self.0.seams().clock.now()
    }

    fn wall(&self) -> SystemTime {
        match self.0.clock_status() {
            ClockStatus::Outlier(time) => time,
            ClockStatus::Trusted | ClockStatus::Unverified => self.0.seams().clock.wall(),
        }
    }
}
