//! A provider that runs the operator's programs. docs/setup/machine-providers.md has their contract.

mod process;
mod programs;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use rustix::fs::{Access, access};
use tokio::time::{Instant, timeout_at};

pub use self::process::watchdog;
pub(super) use self::programs::Programs;
use self::programs::{Invocation, Target};
use super::{Call, Error, FileError, NewMachine, Operation, Power, Provider, excerpt};

/// Runs another program of the operator as a provider's are run. Dropping the future kills it. For `watchdog`, see
/// [`super::load`].
///
/// # Errors
/// Unless it exits with status 0 within `timeout`.
pub async fn run_program(
    program: &str,
    arguments: &[String],
    watchdog: &[String],
    timeout: Duration,
) -> Result<(), Error> {
    let invocation = Invocation::plain(program, arguments);
    let deadline = Instant::now() + timeout;
    match timeout_at(deadline, output(&invocation, watchdog, deadline)).await {
        Ok(Ok(_)) => Ok(()),
        // After the deadline, the error is the watchdog's signal.
        Ok(Err(error)) if Instant::now() < deadline => Err(error),
        _ => Err(Error::Timeout(timeout)),
    }
}

/// Checks a program without running it.
///
/// # Errors
/// If it is missing or not executable, or other users can change it.
pub fn check_program(path: &str) -> Result<(), Error> {
    access(path, Access::EXEC_OK).map_err(|errno| Error::Run {
        program: path.to_string(),
        error: errno.into(),
    })?;
    super::check_writers(Path::new(path))
}

pub(super) struct Exec {
    name: String,
    programs: Programs,
    watchdog: Vec<String>,
}

impl Exec {
    pub(super) fn new(
        name: String,
        programs: Programs,
        watchdog: &[&str],
    ) -> Result<Self, FileError> {
        programs.validate()?;
        let watchdog = watchdog.iter().map(ToString::to_string).collect();
        Ok(Self {
            name,
            programs,
            watchdog,
        })
    }

    async fn run(
        &self,
        operation: Operation,
        call: &Call,
        target: Target<'_>,
    ) -> Result<String, Error> {
        let invocation = self.programs.invocation(operation, call, target)?;
        output(&invocation, &self.watchdog, call.deadline).await
    }
}

/// The standard output of a program that succeeded.
async fn output(
    invocation: &Invocation,
    watchdog: &[String],
    deadline: Instant,
) -> Result<String, Error> {
    let program = invocation.program.clone();
    match process::run(invocation, watchdog, deadline).await {
        Ok(output) if output.status.success() => {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        }
        Ok(output) => {
            let stderr = excerpt(
                &String::from_utf8_lossy(&output.stderr),
                &invocation.secrets(),
            );
            let separator = if stderr.is_empty() { "" } else { ": " };
            Err(Error::Failed(format!(
                "{program} failed ({}){separator}{stderr}",
                output.status
            )))
        }
        Err(error) => Err(Error::Run { program, error }),
    }
}

#[async_trait]
impl Provider for Exec {
    fn name(&self) -> &str {
        &self.name
    }

    fn supports(&self, operation: Operation) -> bool {
        self.programs.command(operation).is_some()
    }

    fn check_installed(&self) -> Result<(), Error> {
        self.programs.paths().try_for_each(check_program)
    }

    fn files(&self) -> Vec<PathBuf> {
        let commands = Operation::ALL
            .into_iter()
            .filter_map(|operation| self.programs.command(operation));
        // An argument may be a script, as in `[/bin/sh, /srv/list.sh]`.
        let arguments = commands
            .flat_map(|command| command.iter().skip(1))
            .map(Path::new);
        let scripts = arguments.filter(|path| path.is_absolute() && path.is_file());
        let programs = self.programs.paths().map(Path::new);
        programs.chain(scripts).map(Path::to_path_buf).collect()
    }

    async fn list(&self, call: &Call) -> Result<BTreeSet<String>, Error> {
        let output = self.run(Operation::List, call, Target::All).await?;
        self.programs.names(&output)
    }

    async fn create(&self, call: &Call, machine: &NewMachine) -> Result<(), Error> {
        self.run(Operation::Create, call, Target::New(machine))
            .await
            .map(drop)
    }

    async fn delete(&self, call: &Call, name: &str) -> Result<(), Error> {
        self.run(Operation::Delete, call, Target::Named(name))
            .await
            .map(drop)
    }

    async fn power_off(&self, call: &Call, name: &str) -> Result<(), Error> {
        self.run(Operation::PowerOff, call, Target::Named(name))
            .await
            .map(drop)
    }

    async fn power_state(&self, call: &Call, name: &str) -> Result<Power, Error> {
        let invocation =
            self.programs
                .invocation(Operation::PowerState, call, Target::Named(name))?;
        let output = output(&invocation, &self.watchdog, call.deadline).await?;
        self.programs.power(&output).ok_or_else(|| {
            let output = excerpt(&output, &invocation.secrets());
            Error::InvalidResponse(format!("{output:?} is in neither onStates nor offStates"))
        })
    }
}
