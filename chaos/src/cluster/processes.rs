//! Members that start, join and leave, and their faults.

use anyhow::{Context, Result};
use harness::cluster::{Effect, Fault};

use super::{Cluster, Place, System};

impl Cluster {
    /// Starts a member that is down.
    ///
    /// # Errors
    ///
    /// When its process cannot be started.
    pub fn start_member(&mut self, member: usize) -> Result<()> {
        if self.service(member).pid().is_some() {
            return Ok(());
        }
        let mut arguments = self.arguments(member)?;
        let old = self.plan.old.as_ref().filter(|old| member < old.count);
        let binary = old.map_or(self.plan.system.binary(), |old| &old.binary);
        let machine = &self.site.machines[member];
        let mut command = machine.service_command(binary);
        machine.bind_lifetime(&mut command);
        if self.plan.is_stressed {
            crate::worker_threads::vary(&mut command, member);
            if let System::Etcd(_) = self.plan.system {
                // So that members that were away get a snapshot.
                arguments.push("--snapshot-count=100".into());
            }
        }
        if let Some(library) = &self.plan.preload {
            command.env("LD_PRELOAD", library);
        }
        command.args(arguments);
        let service = self.service(member);
        service.configure(Some(command));
        service
            .start()
            .with_context(|| format!("start member {member}"))
    }

    /// Starts every member that is down.
    ///
    /// # Errors
    ///
    /// When a process cannot be started.
    pub fn start_all(&mut self) -> Result<()> {
        let members = self.members();
        members.into_iter().try_for_each(|at| self.start_member(at))
    }

    /// Starts a new member at a free place. The cluster must have been told of it.
    ///
    /// # Errors
    ///
    /// When its process cannot be started.
    pub fn join(&mut self, place: usize) -> Result<()> {
        self.plan.disks.make(&self.data(place))?;
        self.places[place].taken = true;
        self.places[place].joined = true;
        self.start_member(place)
    }

    /// Ends a member that the cluster has let go, with its data: its place is free again.
    ///
    /// # Errors
    ///
    /// When its data cannot be removed.
    pub fn leave(&mut self, member: usize) -> Result<()> {
        self.service(member).kill();
        self.places[member] = Place::default();
        Ok(self.plan.disks.unmake(&self.data(member))?)
    }

    /// Applies an effect to these members until [`Cluster::heal`]. It blocks while its commands run.
    ///
    /// # Errors
    ///
    /// If a command fails, or the cluster is not planned for it.
    pub fn inject(&mut self, effect: Effect, victims: &[usize]) -> Result<()> {
        // Each victim has its own slow links, also to other victims.
        if matches!(effect, Effect::SlowLink(_)) && victims.len() > 1 {
            return victims
                .chunks(1)
                .try_for_each(|one| self.inject(effect, one));
        }
        let first = *victims.first().context("a fault without a victim")?;
        let mut others = self.members();
        others.retain(|other| !victims.contains(other));
        // The members after the victim come first.
        others.sort_by_key(|other| *other < first);
        let mut fault = Fault::new(effect, victims.to_vec(), others);
        let injected = fault.inject(&self.site);
        self.faults.push(fault);
        injected?;
        for member in victims.iter().filter(|_| effect == Effect::PowerLoss) {
            // The member's record lies beside the disk. Where nothing is synced, it is lost too.
            let record = self.data(*member).with_extension("member");
            if self.plan.preload.is_some() && record.exists() {
                std::fs::remove_file(record)?;
            }
        }
        Ok(())
    }

    /// Ends all effects. Members that are down stay down.
    ///
    /// # Errors
    ///
    /// If a rule or a setting cannot be changed.
    pub fn heal(&mut self) -> Result<()> {
        let mut faults = self.faults.drain(..);
        Ok(faults.try_for_each(|fault| fault.heal(&self.site))?)
    }
}
