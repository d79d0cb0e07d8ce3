//! The requests of machines to a master. The paths have the version.
//!
//! - `POST 1/poll`, for nodes: the body is the last `Report` or `null`, and the response a [`Reply`].
//! - `GET 1/package/ROLLOUT/OFFSET`, for whoever knows the ID of the open rollout: a part of its package.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use upgrader::Order;

pub(super) const POLL: &str = "/trireme/upgrade/1/poll";
pub(super) const PACKAGE: &str = "/trireme/upgrade/1/package/";

/// Between the steps of a machine with work to do.
pub(super) const BUSY_INTERVAL: Duration = Duration::from_millis(500);
/// Between a node's polls while there is no upgrade, without the jitter.
pub(super) const IDLE_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Reply {
    pub(super) order: Option<Order>,
    /// The time until the next poll.
    pub(super) wait_millis: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read() {
        let reply: Reply = serde_json::from_str(r#"{"order": null, "waitMillis": 500}"#).unwrap();
        assert_eq!((reply.order, reply.wait_millis), (None, 500));
    }
}
