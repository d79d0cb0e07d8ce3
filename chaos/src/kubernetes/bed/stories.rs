//! The steps of each scenario.

mod fencing;
mod lost_nodes;
mod operations;
mod pools;
mod upgrade;

use anyhow::Result;

use super::plan::Story;
use super::setup::Bed;

/// Runs the bed's scenario. The masters run afterwards, also if it failed.
pub(in crate::kubernetes) async fn run(bed: &Bed) -> Result<()> {
    let result = match bed.site.plan.story {
        Story::LostNodes => Box::pin(lost_nodes::run(bed)).await,
        Story::Fencing => Box::pin(fencing::run(bed)).await,
        Story::NodePools => Box::pin(pools::run(bed)).await,
        Story::UpgradeApply => Box::pin(upgrade::run(bed)).await,
        // Its masters come and go.
        Story::Operations => return Box::pin(operations::run(bed)).await,
    };
    result.and(bed.start_masters().await)
}
