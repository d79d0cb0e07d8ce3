//! A provider in memory, with injected faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use async_trait::async_trait;

use super::{Call, Error, NewMachine, Operation, Power, Provider};

#[derive(Default)]
pub(crate) struct Memory(Mutex<State>);

#[derive(Default)]
pub(crate) struct State {
    pub(crate) machines: BTreeMap<String, Power>,
    /// The requests that created a machine.
    pub(crate) created: Vec<NewMachine>,
    /// Every call, with its machine.
    pub(crate) calls: Vec<(Operation, String)>,
    pub(crate) faults: BTreeMap<Operation, Fault>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    Unsupported,
    Fail,
    Hang,
    /// Succeeds without an effect; a list is empty.
    Ignore,
    /// Has its effect, and then fails.
    LoseResponse,
}

impl Memory {
    /// A provider with these machines, all on.
    pub(crate) fn with(names: &[&str]) -> Arc<Self> {
        let memory = Arc::new(Self::default());
        let machines = names.iter().map(|name| (name.to_string(), Power::On));
        memory.state().machines.extend(machines);
        memory
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    async fn call<T: Default>(
        &self,
        operation: Operation,
        name: &str,
        effect: impl FnOnce(&mut State) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.state().calls.push((operation, name.to_string()));
        let fault = self.state().faults.get(&operation).copied();
        let failure = || Error::Failed("injected failure".into());
        match fault {
            None => effect(&mut self.state()),
            Some(Fault::Unsupported) => Err(Error::Unsupported),
            Some(Fault::Fail) => Err(failure()),
            Some(Fault::Hang) => std::future::pending().await,
            Some(Fault::Ignore) => Ok(T::default()),
            Some(Fault::LoseResponse) => effect(&mut self.state()).and(Err(failure())),
        }
    }
}

#[async_trait]
impl Provider for Memory {
    fn name(&self) -> &str {
        "memory"
    }

    fn supports(&self, operation: Operation) -> bool {
        self.state().faults.get(&operation) != Some(&Fault::Unsupported)
    }

    async fn list(&self, _: &Call) -> Result<BTreeSet<String>, Error> {
        let list = |state: &mut State| Ok(state.machines.keys().cloned().collect());
        self.call(Operation::List, "", list).await
    }

    async fn create(&self, _: &Call, machine: &NewMachine) -> Result<(), Error> {
        let create = |state: &mut State| {
            if !state.machines.contains_key(&machine.name) {
                state.created.push(machine.clone());
                state.machines.insert(machine.name.clone(), Power::On);
            }
            Ok(())
        };
        self.call(Operation::Create, &machine.name, create).await
    }

    async fn delete(&self, _: &Call, name: &str) -> Result<(), Error> {
        let delete = |state: &mut State| {
            state.machines.remove(name);
            Ok(())
        };
        self.call(Operation::Delete, name, delete).await
    }

    async fn power_off(&self, _: &Call, name: &str) -> Result<(), Error> {
        let power_off = |state: &mut State| {
            *state.machines.get_mut(name).ok_or(Error::UnknownMachine)? = Power::Off;
            Ok(())
        };
        self.call(Operation::PowerOff, name, power_off).await
    }

    async fn power_state(&self, _: &Call, name: &str) -> Result<Power, Error> {
        let read = |state: &mut State| Ok(state.machines.get(name).copied());
        let power = self.call(Operation::PowerState, name, read).await?;
        power.ok_or(Error::UnknownMachine)
    }
}
