//! Wrong wall clocks in the hosts' processes. Monotonic clocks stay right.

use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};

use super::Injection;
use crate::dice::Dice;

/// A drifting clock is adjusted at this interval.
const STEP: Duration = Duration::from_millis(100);
/// Longer than a node's grace period.
const CLOCK_STEP_MILLIS: i64 = 120_000;

fn signed(magnitude: i64, dice: &mut Dice) -> i64 {
    if dice.chance(50) {
        magnitude
    } else {
        -magnitude
    }
}

/// Each target jumps by its own power of two between 256 ms and 262 s.
pub(super) async fn jump(mut injection: Injection<'_>) -> Result<Value> {
    let dice = &mut injection.dice;
    let offsets = injection
        .hosts
        .iter()
        .map(|_| signed(256 << dice.below(11), dice));
    let offsets: Vec<i64> = offsets.collect();
    shift(&injection, &offsets, 1)?;
    injection.hold().await;
    shift(&injection, &offsets, -1)?;
    Ok(json!({"offsets_ms": offsets}))
}

pub(super) async fn step(injection: Injection<'_>) -> Result<Value> {
    let offsets = vec![CLOCK_STEP_MILLIS; injection.hosts.len()];
    shift(&injection, &offsets, 1)?;
    injection.hold().await;
    shift(&injection, &offsets, -1)?;
    Ok(Value::Null)
}

/// Each target gains or loses 10 to 50 % in steps, and is then set right at once.
pub(super) async fn drift(mut injection: Injection<'_>) -> Result<Value> {
    let dice = &mut injection.dice;
    let rates = injection
        .hosts
        .iter()
        .map(|_| signed(10 + dice.below(41) as i64, dice));
    let rates: Vec<i64> = rates.collect();
    let steps = i64::try_from(injection.lasts.as_millis() / STEP.as_millis())?.max(1);
    for _ in 0..steps {
        shift(&injection, &rates, 1)?;
        tokio::time::sleep(STEP).await;
    }
    shift(&injection, &rates, -steps)?;
    Ok(json!({"percent": rates}))
}

fn shift(injection: &Injection<'_>, millis: &[i64], factor: i64) -> Result<()> {
    let mut shifts = injection.hosts.iter().zip(millis);
    shifts.try_for_each(|(host, millis)| host.clock()?.shift(millis * factor))
}
