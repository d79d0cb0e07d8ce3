//! The steps of `kubernetes-operations`: their names, and a random sequence of them. No IO.

use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;

use crate::dice::Dice;

const CUT_SUFFIX: &str = "+cut";
const CUT_PERCENT: usize = 35;
/// Each has changes, and then a restore.
const ROUNDS: usize = 2;

/// What the operator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Action {
    JoinMaster,
    RemoveMaster,
    ResetMaster,
    ReplaceMaster,
    JoinNode,
    RemoveNode,
    RotateCerts,
    RetireCerts,
    RotateSecrets,
    Set,
    Upgrade,
    ScalePool,
    PowerCut,
    Backup,
    BadRestore,
    Confirm,
    RestoreInPlace,
    RestoreWithoutMaster,
    RestoreElsewhere,
    RestoreNamespace,
    Recover,
    /// Outlasts fencing's long delay.
    Wait,
}

impl Action {
    fn is_restore(self) -> bool {
        self.rewinds() || matches!(self, Action::RestoreNamespace | Action::Recover)
    }

    fn rewinds(self) -> bool {
        matches!(
            self,
            Action::RestoreInPlace | Action::RestoreWithoutMaster | Action::RestoreElsewhere
        )
    }

    pub(super) fn name(self) -> String {
        String::from_iter(
            self.to_possible_value()
                .map(|value| value.get_name().to_owned()),
        )
    }
}

/// An operator's action, such as `backup` or, with a power cut inside it, `backup+cut`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub(super) action: Action,
    pub(super) has_cut: bool,
}

impl Step {
    /// The sequence of a seed.
    pub fn draw(seed: u64) -> Vec<Step> {
        let mut dice = Dice::new(seed);
        let all = Action::value_variants().iter().copied();
        let (restores, changes): (Vec<_>, Vec<_>) = all
            .filter(|one| *one != Action::Wait)
            .partition(|one| one.is_restore());
        let mut actions = Vec::from_iter(dice.pick(&changes).copied());
        actions.push(Action::Backup);
        for _ in 0..ROUNDS {
            for _ in 0..dice.below(4) {
                actions.extend(dice.pick(&changes));
            }
            actions.extend(dice.pick(&restores));
        }
        // The wait is long, so only a Node that a restore may have revived gets it.
        let since_backup = actions.iter().skip_while(|one| **one != Action::Backup);
        if since_backup
            .skip_while(|one| **one != Action::RemoveNode)
            .any(|one| one.rewinds())
        {
            actions.push(Action::Wait);
        }
        actions.push(Action::Confirm);
        let step = |action| Step {
            action,
            has_cut: dice.chance(CUT_PERCENT) && can_be_cut(action),
        };
        actions.into_iter().map(step).collect()
    }
}

fn can_be_cut(action: Action) -> bool {
    !matches!(action, Action::PowerCut | Action::BadRestore | Action::Wait)
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}{}",
            self.action.name(),
            if self.has_cut { CUT_SUFFIX } else { "" }
        )
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Result<Step, String> {
        let name = text.strip_suffix(CUT_SUFFIX).unwrap_or(text);
        let action = Action::from_str(name, false).map_err(|_| {
            let known = Vec::from_iter(Action::value_variants().iter().map(|one| one.name()));
            format!("choose from {}", known.join(", "))
        })?;
        let has_cut = name != text;
        match has_cut && !can_be_cut(action) {
            true => Err(format!("{name} takes no {CUT_SUFFIX}")),
            false => Ok(Step { action, has_cut }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thirty_seeds_draw_every_action_and_can_be_replayed() {
        let steps = Vec::from_iter((1..=30).flat_map(Step::draw));
        for action in Action::value_variants() {
            assert!(
                steps.iter().any(|step| step.action == *action),
                "{action:?}"
            );
        }
        for step in steps {
            assert_eq!(step.to_string().parse(), Ok(step));
        }
    }
}
