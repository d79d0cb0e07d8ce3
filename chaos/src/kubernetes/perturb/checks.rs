//! The user's `--check` and `--final-check` during one run.

use std::cell::Cell;
use std::convert::Infallible;

use anyhow::anyhow;
use tokio::time::sleep;

use super::outcome::{Abort, Anomaly, Finding};
use super::proxy::Proxy;
use crate::kubernetes::operator::invariant::{Attempt, Outcome, Phase};
use crate::kubernetes::operator::{Session, UserWorkload};

pub(super) struct Checks<'a> {
    user: &'a UserWorkload,
    session: &'a Session<'a>,
    proxy: &'a Proxy,
    /// The invariant applies from its first success on.
    has_passed: Cell<bool>,
    is_disabled: Cell<bool>,
}

impl<'a> Checks<'a> {
    pub(super) fn new(user: &'a UserWorkload, session: &'a Session<'a>, proxy: &'a Proxy) -> Self {
        Checks {
            user,
            session,
            proxy,
            has_passed: Cell::new(false),
            is_disabled: Cell::new(false),
        }
    }

    /// Ignores all further violations.
    pub(super) fn disable(&self) {
        self.is_disabled.set(true);
    }

    pub(super) async fn check_periodically(&self) -> Result<Infallible, Abort> {
        loop {
            sleep(self.user.interval).await;
            self.check().await?;
        }
    }

    /// Checks the invariant once.
    pub(super) async fn check(&self) -> Result<(), Abort> {
        let Some(command) = &self.user.check else {
            return Ok(());
        };
        let applies = self.has_passed.get();
        let attempt = self.session.attempt(command, Phase::During, 0).await?;
        match attempt.outcome {
            Outcome::Passed => self.has_passed.set(true),
            Outcome::Failed if applies && !self.is_disabled.get() => {
                self.require("--check", Anomaly::CheckFailed, &attempt)?
            }
            Outcome::Failed | Outcome::Inconclusive => {}
        }
        Ok(())
    }

    /// Requires both checks to pass, after the last step.
    pub(super) async fn finish(&self) -> Result<(), Abort> {
        if let Some(command) = &self.user.final_check {
            let attempt = self.session.repeat(command, Phase::Final).await?;
            self.require("--final-check", Anomaly::FinalCheckFailed, &attempt)?;
        }
        if let Some(command) = &self.user.check {
            let phase = if self.has_passed.get() {
                Phase::After
            } else {
                Phase::Before
            };
            let attempt = self.session.repeat(command, phase).await?;
            self.require("--check", Anomaly::CheckFailed, &attempt)?;
        }
        Ok(())
    }

    fn require(&self, flag: &str, anomaly: Anomaly, attempt: &Attempt) -> Result<(), Abort> {
        let Attempt { status, output, .. } = attempt;
        match attempt.outcome {
            Outcome::Passed => Ok(()),
            Outcome::Failed => {
                let message = format!("{flag} failed ({status})");
                let finding = Finding::new(anomaly, self.proxy.step(), message);
                Err(finding.with_output(output).into())
            }
            Outcome::Inconclusive => {
                Err(anyhow!("{flag} gave no result ({status}) {output}").into())
            }
        }
    }
}
