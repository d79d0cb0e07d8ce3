//! A controller's access to the provider.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use controllers::{Context, Settings};
use seams::lock;
use tokio::time::{Instant, timeout_at};

use crate::config::Config;
use crate::provider::{Call, Error, NewMachine, Operation, Power};

struct Shared {
    config: Config,
    problems: Mutex<BTreeMap<String, String>>,
}

pub(crate) fn install(config: Config, settings: &mut Settings) {
    let problems = Mutex::default();
    settings.extension.set(Shared { config, problems });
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
        let mut problems = lock(&self.shared.problems);
        match problem {
            Some(problem) => problems.insert(subject.to_string(), problem),
            None => problems.remove(subject),
        };
    }

    /// The names of the machines. A missing name does not prove that its machine is gone.
    pub async fn list(&self) -> Result<BTreeSet<String>, Error> {
        let call = self.call(Operation::List);
        let request = self.config().provider.list(&call);
        self.run(Operation::List, &call, request).await
    }

    /// Creates a machine, unless one has its name.
    pub async fn create(&self, machine: &NewMachine) -> Result<(), Error> {
        let call = self.call(Operation::Create);
        let request = self.config().provider.create(&call, machine);
        self.run(Operation::Create, &call, request).await
    }

    /// Succeeds once the machine is gone.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let call = self.call(Operation::Delete);
        let request = self.config().provider.delete(&call, name);
        self.run(Operation::Delete, &call, request).await
    }

    /// Cuts the power. Only [`Self::power_state`] confirms the result.
    pub async fn power_off(&self, name: &str) -> Result<(), Error> {
        let call = self.call(Operation::PowerOff);
        let request = self.config().provider.power_off(&call, name);
        self.run(Operation::PowerOff, &call, request).await
    }

    /// Reads the power state.
    pub async fn power_state(&self, name: &str) -> Result<Power, Error> {
        let call = self.call(Operation::PowerState);
        let request = self.config().provider.power_state(&call, name);
        self.run(Operation::PowerState, &call, request).await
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
        call: &Call,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let timeout = Error::Timeout(self.config().timeouts.of(operation));
        timeout_at(call.deadline, request)
            .await
            .unwrap_or(Err(timeout))
    }
}
