//! A controller's access to the provider.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use controllers::{Context, Settings};
use tokio::time::{Instant, timeout_at};

use crate::config::Config;
use crate::provider::{Call, Error, NewMachine, Operation, Power, require};
use crate::status::{Status, Term};

struct Shared {
    config: Config,
    status: Arc<Status>,
}

impl Shared {
    fn new(config: Config) -> Self {
        let status = Arc::new(Status::new(config.provider.clone(), config.files.clone()));
        Self { config, status }
    }
}

pub(crate) fn install(config: Config, settings: &mut Settings) -> Arc<Status> {
    let shared = Shared::new(config);
    let (status, page) = (shared.status.clone(), shared.status.clone());
    client::metrics::metrics().add("machine provider", move |out| page.write(out));
    settings.extension.set(shared);
    status
}

fn validate_name(name: &str) -> Result<(), Error> {
    let is_valid = api::name::dns_1123_subdomain(name).is_empty();
    require("machine name", name, is_valid)
}

/// The provider, for one term. Calls have a deadline, and their failures appear in `trireme status`.
#[derive(Clone)]
pub struct Machines {
    shared: Arc<Shared>,
    cluster: String,
    epoch: i64,
}

impl Machines {
    /// The handle of a controller.
    ///
    /// # Panics
    /// If the controller was not added by [`crate::register`].
    pub fn of(context: &Context) -> Self {
        let shared = context.settings.extension.get();
        Self {
            shared: shared.expect("`register` installs the provider with its controllers"),
            cluster: context.settings.cluster_name.clone(),
            epoch: context.since,
        }
    }

    /// The master's settings.
    pub fn config(&self) -> &Config {
        &self.shared.config
    }

    /// False if the provider is known to lack the operation.
    pub fn supports(&self, operation: Operation) -> bool {
        self.config().provider.supports(operation)
    }

    /// Sets or clears the warning `SUBJECT: PROBLEM` in `trireme status`. It lasts until the end of the term.
    pub fn report(&self, subject: &str, problem: Option<String>) {
        self.update(|term| term.set_problem(subject, problem));
    }

    /// The names of the machines. A missing name does not prove that its machine is gone.
    pub async fn list(&self) -> Result<BTreeSet<String>, Error> {
        let call = self.call(Operation::List);
        let request = self.config().provider.list(&call);
        self.run(Operation::List, "", &call, request).await
    }

    /// Creates a machine, unless one has its name.
    pub async fn create(&self, machine: &NewMachine) -> Result<(), Error> {
        let call = self.call(Operation::Create);
        let request = async {
            machine.validate()?;
            self.config().provider.create(&call, machine).await
        };
        self.run(Operation::Create, &machine.name, &call, request)
            .await
    }

    /// Succeeds once the machine is gone.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let call = self.call(Operation::Delete);
        let request = self.config().provider.delete(&call, name);
        self.run(Operation::Delete, name, &call, request).await?;
        self.forget(&Operation::ALL, name);
        Ok(())
    }

    /// Cuts the power. Only [`Self::power_state`] confirms the result.
    pub async fn power_off(&self, name: &str) -> Result<(), Error> {
        let call = self.call(Operation::PowerOff);
        let request = self.config().provider.power_off(&call, name);
        self.run(Operation::PowerOff, name, &call, request).await
    }

    /// Reads the power state.
    pub async fn power_state(&self, name: &str) -> Result<Power, Error> {
        let call = self.call(Operation::PowerState);
        let request = self.config().provider.power_state(&call, name);
        let power = self
            .run(Operation::PowerState, name, &call, request)
            .await?;
        if power == Power::Off {
            self.forget(&[Operation::PowerOff], name);
        }
        Ok(power)
    }

    /// Changes what `status` shows of this term.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Term)) {
        if let Some(mut term) = self.shared.status.term(self.epoch) {
            change(&mut term);
        }
    }

    /// Removes failed calls that no longer matter from `status`.
    pub(crate) fn forget(&self, operations: &[Operation], name: &str) {
        self.update(|term| {
            for operation in operations {
                term.set_failure(*operation, name, None);
            }
        });
    }

    fn call(&self, operation: Operation) -> Call {
        Call {
            cluster: self.cluster.clone(),
            epoch: self.epoch,
            deadline: Instant::now() + self.config().timeouts.of(operation),
        }
    }

    async fn run<T>(
        &self,
        operation: Operation,
        name: &str,
        call: &Call,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        if operation != Operation::List {
            validate_name(name)?;
        }
        if !matches!(operation, Operation::List | Operation::PowerState) {
            self.confirm_term(call).await?;
            tracing::info!(%operation, machine = name, epoch = self.epoch, "calling the machine provider");
        }
        let result = match timeout_at(call.deadline, request).await {
            // A provider enforces the deadline too, and may be first.
            Ok(result) if result.is_ok() || !call.remaining().is_zero() => result,
            _ => Err(Error::Timeout(self.config().timeouts.of(operation))),
        };
        self.record(operation, name, result.as_ref().err());
        result
    }

    /// The deadline is set before the term is confirmed, so the call ends within its timeout of the term's end.
    async fn confirm_term(&self, call: &Call) -> Result<(), Error> {
        let Some(read) = &self.config().current_epoch else {
            return Ok(());
        };
        match timeout_at(call.deadline, read()).await {
            Ok(Some(epoch)) if epoch == self.epoch && !call.remaining().is_zero() => Ok(()),
            _ => Err(Error::NotLeader),
        }
    }

    fn record(&self, operation: Operation, machine: &str, error: Option<&Error>) {
        self.shared.status.count(operation, error);
        // Fencing needs no list.
        let error = error
            .filter(|error| !matches!((operation, error), (Operation::List, Error::Unsupported)));
        let mut is_new = false;
        self.update(|term| is_new = term.set_failure(operation, machine, error));
        if let Some(error) = error.filter(|error| is_new && !matches!(error, Error::UnknownMachine))
        {
            let provider = self.config().provider.name();
            tracing::warn!(provider, %operation, machine, %error, "the machine provider failed");
        }
    }
}
