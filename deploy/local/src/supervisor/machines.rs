//! The machine provider of a local cluster. The supervisor handles one request at a time.

use nix::sys::signal::Signal;
use tokio::time::timeout;

use super::{STOP_GRACE, Supervisor};
use crate::control::MachineRequest;
use crate::{LocalError, Machine, Unit};

impl Supervisor {
    /// Returns the lines that the provider's program prints.
    pub(super) async fn serve_provider(
        &mut self,
        epoch: Option<i64>,
        request: MachineRequest,
    ) -> Result<Vec<String>, LocalError> {
        if epoch.is_some() && epoch < self.provider_epoch {
            return Err(LocalError::Refused("a later leader has called".into()));
        }
        self.provider_epoch = self.provider_epoch.max(epoch);
        let nodes = self.layout.separate_nodes();
        let find = |name: &str| {
            let unit = nodes.get(name).copied();
            unit.ok_or_else(|| LocalError::Refused(format!("there is no machine {name}")))
        };
        match request {
            MachineRequest::List => return Ok(nodes.keys().cloned().collect()),
            MachineRequest::PowerState(name) => {
                let state = if self.is_on(find(&name)?) {
                    "on"
                } else {
                    "off"
                };
                return Ok(vec![state.into()]);
            }
            MachineRequest::PowerOff(name) => self.power_off(find(&name)?).await?,
            MachineRequest::Create(machine) if nodes.contains_key(&machine.name) => {}
            MachineRequest::Create(machine) => self.create(machine).await?,
            MachineRequest::Delete(name) if !nodes.contains_key(&name) => {}
            MachineRequest::Delete(name) => self.delete(find(&name)?).await?,
        }
        Ok(Vec::new())
    }

    /// The containers of a real node run without its agent.
    fn is_on(&self, unit: Unit) -> bool {
        let real = self.nodes.as_ref().zip(self.layout.real_node(unit));
        self.members.contains_key(&unit)
            || real.is_some_and(|(nodes, number)| nodes.running_holder(number).is_some())
    }

    async fn power_off(&mut self, unit: Unit) -> Result<(), LocalError> {
        let real = self.nodes.as_ref().zip(self.layout.real_node(unit));
        let holder = real.and_then(|(nodes, number)| nodes.running_holder(number));
        for process in holder.into_iter().chain(self.members.get(&unit).cloned()) {
            process.signal(Signal::SIGKILL);
            let ended = timeout(STOP_GRACE, process.ended()).await;
            ended.map_err(|_| LocalError::Refused(format!("a process of {unit} is stuck")))?;
        }
        self.forget(unit);
        Ok(())
    }

    /// A machine that cannot start is removed, so that a retry begins anew.
    async fn create(&mut self, machine: Machine) -> Result<(), LocalError> {
        let unit = self.layout.add_machine(machine)?;
        let started = self.start_machine(unit).await;
        if started.is_err() {
            self.delete(unit).await?;
        }
        started
    }

    async fn start_machine(&mut self, unit: Unit) -> Result<(), LocalError> {
        self.layout.prepare_node(unit)?;
        self.layout.save_machines()?;
        if let Some((nodes, number)) = self.nodes.as_mut().zip(self.layout.real_node(unit)) {
            nodes.revive(number).await?;
        }
        self.launch(unit)
    }

    async fn delete(&mut self, unit: Unit) -> Result<(), LocalError> {
        if self.layout.machine(unit).is_none() {
            return Err(LocalError::Refused(format!(
                "the provider did not create {unit}"
            )));
        }
        self.power_off(unit).await?;
        if let Some((nodes, number)) = self.nodes.as_mut().zip(self.layout.real_node(unit)) {
            nodes.remove(number)?;
        }
        self.switch.detach(unit);
        self.layout.remove_machine(unit)
    }
}
