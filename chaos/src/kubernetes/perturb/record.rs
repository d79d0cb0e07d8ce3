//! An unperturbed run.

use std::time::Duration;

use tokio::time::Instant;

use super::environment::{Environment, START_FAILURES_MAX};
use super::outcome::Abort;
use super::reference::{Recording, Step};

/// Runs all steps. `quiet` gives the time without a change that ends each.
pub(super) async fn record(
    env: &Environment<'_>,
    quiet: impl Fn(usize) -> Duration,
) -> Result<Recording, Abort> {
    env.apply_manifests().await?;
    let last = env.settings.steps.len();
    let mut steps = Vec::new();
    for step in 0..=last {
        env.run_step(step).await?;
        if step == last {
            env.checks.finish().await?;
        }
        let deadline = Instant::now() + env.settings.timeout;
        env.settle(quiet(step), deadline).await?;
        steps.push(Step {
            snapshot: env.mirror.snapshot(),
            writes: env.proxy.writes(),
            longest_pause: env.activity.longest_pause(),
        });
        env.mirror.settle();
        env.checks.check().await?;
    }
    let has_written = steps.iter().any(|step| !step.writes.is_empty());
    if !has_written && env.operator.crashes() >= START_FAILURES_MAX {
        return Err(env.not_started("it keeps failing")?);
    }
    Ok(Recording {
        steps,
        usage: env.proxy.usage(),
        has_crashed: env.operator.crashes() > 0,
        is_exclusive: false,
    })
}
