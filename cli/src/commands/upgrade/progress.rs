//! Shows the progress of a rollout.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use services::upgrade::Board;
use tokio::time::Instant;
use upgrader::{Machine, Rollout, State};

use crate::base::client::{Client, Follower, NOTICE_AFTER};
use crate::base::output::{say, table};

/// Why machines that were upgraded are not known to run the release now. It is shown in place of their state.
pub(super) type Doubts = BTreeMap<Machine, String>;

/// Prints the changes of a rollout until it ends.
pub(super) async fn follow(client: &Client, id: u64) -> Result<Rollout> {
    let (mut printed, mut last_busy) = (BTreeMap::new(), Some(Instant::now()));
    let mut follower = Follower::new(None);
    loop {
        let board = follower.poll(|| Board::read(&client.store)).await;
        let board =
            board.context("the upgrade continues by itself; see `trireme upgrade status`")?;
        let rollout = board
            .record
            .rollout
            .as_ref()
            .filter(|rollout| rollout.id == id);
        let rollout = rollout.context("another upgrade or a restore has replaced this one")?;
        for (machine, state) in machines(&board, rollout) {
            if let Some(state) = state.filter(|state| printed.get(machine) != Some(state)) {
                say(&format!("{machine}: {state}"));
                printed.insert(machine.clone(), state);
            }
        }
        if !rollout.is_open() {
            say(&board.summary(rollout));
            return Ok(rollout.clone());
        }
        if !board.is_paused() {
            last_busy = Some(Instant::now());
        } else if last_busy
            .take_if(|at| at.elapsed() > NOTICE_AFTER)
            .is_some()
        {
            say(&board.summary(rollout));
        }
    }
}

pub(super) async fn read(client: &Client) -> Result<Board> {
    let follower = Follower::new(None);
    follower.read(|| Board::read(&client.store)).await
}

/// The section of `upgrade status`.
pub(super) fn text(board: &Board, doubts: &Doubts) -> Option<String> {
    let rollout = board.record.rollout.as_ref()?;
    let row = |(machine, state): (&Machine, Option<String>)| {
        let state = state.or_else(|| doubts.get(machine).cloned());
        vec![machine.to_string(), state.unwrap_or("no response".into())]
    };
    let table = table(
        &["MACHINE", "STATE"],
        &Vec::from_iter(machines(board, rollout).map(row)),
    );
    let reason = rollout
        .reason
        .as_ref()
        .map(|reason| format!("\nreason: {reason}"));
    Some(format!(
        "{table}\n\n{}{}",
        board.summary(rollout),
        reason.unwrap_or_default()
    ))
}

/// The same for scripts.
pub(super) fn document(board: &Board, doubts: &Doubts) -> Option<Value> {
    let rollout = board.record.rollout.as_ref()?;
    let machines = machines(board, rollout).map(|(machine, state)| {
        let mut entry = json!(machine);
        entry["state"] = state.or_else(|| doubts.get(machine).cloned()).into();
        entry
    });
    Some(json!({
        "release": rollout.package.description.release,
        "phase": rollout.phase,
        "reason": rollout.reason,
        "machines": Vec::from_iter(machines),
    }))
}

fn machines<'a>(
    board: &'a Board,
    rollout: &'a Rollout,
) -> impl Iterator<Item = (&'a Machine, Option<String>)> {
    let skipped = rollout
        .skipped
        .iter()
        .map(|(machine, why)| (machine, Some(format!("skipped: {why}"))));
    let taking_part = rollout
        .machines
        .iter()
        .map(|machine| (machine, board.states.get(machine).map(State::to_string)));
    skipped.chain(taking_part)
}
