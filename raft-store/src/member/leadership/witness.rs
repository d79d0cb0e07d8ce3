//! Leadership transfer away from a witness.
//!
//! A witness must be able to lead: it may be the only survivor that holds a committed entry. It leads only until
//! another voter has caught up, since it serves no clients and may be a small or distant machine. The exception is
//! [`bridge`].

use std::time::Duration;

use tokio::time::sleep;

use super::bridge;
use crate::member::Member;

/// The pause between attempts doubles from the first to the second.
const RETRY: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));

/// Runs until it is dropped.
pub(in crate::member) async fn run(member: Member) {
    let mut leader = member.leader_watch();
    let own = Some(member.id());
    while leader.wait_for(|leader| *leader == own).await.is_ok() {
        bridge::hold(&member).await;
        tracing::info!("this witness leads until another voter has caught up");
        let mut pause = RETRY.0;
        while member.is_leader() {
            sleep(pause).await;
            pause = (pause * 2).min(RETRY.1);
            let mut successors = member.successors();
            successors.retain(|id| !member.0.placements.is_witness(*id));
            match member.transfer_to_first(successors).await {
                Ok(next) => {
                    tracing::info!(to = %format_args!("{next:x}"), "transferred leadership")
                }
                Err(error) => tracing::debug!(%error, "no voter can take over yet"),
            }
        }
    }
    // The member stops, which drops this future.
    std::future::pending().await
}
