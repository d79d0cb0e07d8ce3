//! An operator runs the plan's steps by the manual, while machines lose power. The cluster is inspected after each.
//!
//! - `commands`: running and repeating a command, and the power cuts; `inspection`: what follows a step.
//! - The actions: `machines`, `maintenance` and `restores`.
//! - `application`: the pods, Jobs and volumes that a restore could harm.

mod application;
mod commands;
mod inspection;
mod machines;
mod maintenance;
mod restores;

use std::time::Duration;

use anyhow::Result;
use tokio::time::sleep;

use self::application::Application;
use self::restores::Backup;
use crate::dice::Dice;
use crate::kubernetes::bed::events::Event;
use crate::kubernetes::bed::schedule::Action;
use crate::kubernetes::bed::service::record_journals;
use crate::kubernetes::bed::setup::Bed;
use crate::kubernetes::run::say;

/// Fencing's long delay, and time to act after it.
const WAIT: Duration = Duration::from_secs(330);

/// What the operator knows, whatever the cluster remembers.
struct Operator<'a> {
    bed: &'a Bed,
    dice: Dice,
    application: Application<'a>,
    masters: Vec<String>,
    /// Without those of the pool. The first one runs the application, and stays.
    nodes: Vec<String>,
    /// Hosts that were reset, and have power.
    departed: Vec<String>,
    /// Hosts that have lost power, until they are in service again.
    lost: Vec<String>,
    backups: Vec<Backup>,
    /// The number in a Secret, which identifies the state.
    marker: u64,
    /// Whether this step's power cut is still to come.
    has_cut: bool,
    has_previous_authorities: bool,
    is_upgraded: bool,
    is_unconfirmed: bool,
    /// The last restore had no data to compare with, or only rewound data.
    may_miss_departures: bool,
}

pub(super) async fn run(bed: &Bed) -> Result<()> {
    let plan = &bed.site.plan;
    say(format!("steps: {}", plan.steps_text()));
    let mut operator = Operator {
        bed,
        dice: Dice::new(plan.seed).fork(1),
        application: Application::create(bed).await?,
        masters: plan.master_names(),
        nodes: plan.node_names(),
        departed: Vec::new(),
        lost: Vec::new(),
        backups: Vec::new(),
        marker: 0,
        has_cut: false,
        has_previous_authorities: false,
        is_upgraded: false,
        is_unconfirmed: false,
        may_miss_departures: false,
    };
    let result = operator.run_steps().await;
    operator.application.inspect()?;
    record_journals(bed)?;
    result
}

impl Operator<'_> {
    async fn run_steps(&mut self) -> Result<()> {
        let bed = self.bed;
        self.write_marker().await?;
        for step in &bed.site.plan.steps {
            bed.record_fault(&step.to_string(), &[]);
            bed.record(&Event::Began(step.action.name()));
            Box::pin(self.prepare(step.action)).await?;
            self.has_cut = step.has_cut;
            Box::pin(self.act(step.action)).await?;
            self.inspect().await?;
            bed.record_heal(&step.to_string());
        }
        Ok(())
    }

    /// Does what an action needs first, so that every sequence is valid.
    async fn prepare(&mut self, action: Action) -> Result<()> {
        use Action::*;
        let needs_backup = match action {
            RestoreInPlace | RestoreWithoutMaster | RestoreNamespace | BadRestore => {
                self.backups.is_empty()
            }
            RestoreElsewhere => !self.backups.iter().any(|one| one.has_current_authorities),
            _ => false,
        };
        if needs_backup {
            self.back_up().await?;
        }
        match action {
            RemoveMaster | ResetMaster | ReplaceMaster if self.masters.len() < 3 => {
                self.join_master().await
            }
            RemoveNode if self.nodes.len() < 2 => self.join_node().await,
            RetireCerts if !self.has_previous_authorities => self.rotate_certs().await,
            ScalePool | Upgrade if self.is_unconfirmed => self.confirm().await,
            _ => Ok(()),
        }
    }

    async fn act(&mut self, action: Action) -> Result<()> {
        match action {
            Action::JoinMaster => self.join_master().await,
            Action::RemoveMaster => self.remove_master().await,
            Action::ResetMaster => self.reset_master().await,
            Action::ReplaceMaster => self.replace_master().await,
            Action::JoinNode => self.join_node().await,
            Action::RemoveNode => self.remove_node().await,
            Action::RotateCerts => self.rotate_certs().await,
            Action::RetireCerts => self.retire_certs().await,
            Action::RotateSecrets => self.rotate_secrets().await,
            Action::Set => self.set().await,
            Action::Upgrade => self.upgrade().await,
            Action::ScalePool => self.scale_pool().await,
            Action::PowerCut => self.power_cut().await,
            Action::Backup => self.back_up().await,
            Action::BadRestore => self.bad_restore().await,
            Action::Confirm => self.confirm().await,
            Action::RestoreInPlace => self.restore_in_place().await,
            Action::RestoreWithoutMaster => self.restore_without_master().await,
            Action::RestoreElsewhere => self.restore_elsewhere().await,
            Action::RestoreNamespace => self.restore_namespace().await,
            Action::Recover => self.recover().await,
            Action::Wait => {
                sleep(WAIT).await;
                Ok(())
            }
        }
    }
}
