//! Shows the progress of a rollout.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use services::upgrade::Board;
use tokio::time::Instant;
use upgrader::{Machine, Phase, Rollout, State};

use crate::base::client::{Client, Follower, NOTICE_AFTER};
use crate::base::output::{chain, say, table};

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
            say(&summary(&board, rollout));
            return Ok(rollout.clone());
        }
        if !is_paused(rollout) {
            last_busy = Some(Instant::now());
        } else if last_busy
            .take_if(|at| at.elapsed() > NOTICE_AFTER)
            .is_some()
        {
            say(&summary(&board, rollout));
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
        summary(board, rollout),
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

/// The warning of `trireme status`: for a rollout in progress, and for one that stopped halfway.
pub(crate) async fn warning(client: &Client) -> Option<String> {
    let board = match Board::read(&client.store).await {
        Ok(board) => board,
        // A store that fails is reported with its members.
        Err(error) => return (!error.is::<raft_store::Error>()).then(|| chain(&error)),
    };
    let rollout = board.record.rollout.as_ref()?;
    (rollout.is_open() || is_halfway(&board))
        .then(|| format!("{}; see `trireme upgrade status`", summary(&board, rollout)))
}

/// Whether the rollout has stopped with some machines upgraded.
pub(super) fn is_halfway(board: &Board) -> bool {
    let phase = board.record.rollout.as_ref().map(|rollout| rollout.phase);
    phase == Some(Phase::Stopped) && count(board, &State::Upgraded) > 0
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

fn summary(board: &Board, rollout: &Rollout) -> String {
    let phase = match rollout.phase {
        Phase::Preparing => "is checking the machines",
        Phase::Installing if is_paused(rollout) => "waits for members that are unavailable",
        Phase::Installing => "is in progress",
        Phase::Stopping => "is stopping",
        Phase::Stopped => "has stopped",
        Phase::Done => "is done",
    };
    let skipped = match rollout.skipped.len() {
        0 => String::new(),
        count => format!(", {count} skipped"),
    };
    let (done, total) = (
        count(board, &State::Upgraded),
        rollout.machines.len() - count(board, &State::WithMember),
    );
    let release = &rollout.package.description.release;
    format!("the upgrade to {release} {phase}: {done} of {total} machines upgraded{skipped}")
}

fn is_paused(rollout: &Rollout) -> bool {
    rollout.phase == Phase::Installing && rollout.batch.is_empty()
}

fn count(board: &Board, state: &State) -> usize {
    board.states.values().filter(|one| *one == state).count()
}
