//! Members' processes: started, stopped, ended.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use harness::Process;
use nix::sys::signal::Signal;

use super::{Cluster, Launch, Place, System};

const STOP_TIMEOUT: Duration = Duration::from_secs(60);

impl Cluster {
    /// Starts a member that is down.
    ///
    /// # Errors
    ///
    /// When its process cannot be started.
    pub fn start_member(&mut self, member: usize) -> Result<()> {
        if self.places[member].child.is_some() {
            return Ok(());
        }
        let others = self.members().into_iter().filter(|at| *at != member);
        let launch = Launch {
            member,
            joins: self.places[member].joined,
            founders: self.plan.members,
            others: others.collect(),
            data: &self.data(member),
            network: &self.network,
            tls: &self.tls,
        };
        let mut arguments = self.plan.system.arguments(&launch)?;
        let old = self.plan.old.as_ref().filter(|old| member < old.count);
        let binary = old.map_or(self.plan.system.binary(), |old| &old.binary);
        let mut command = match self.disk_delays.get(member) {
            Some(disk) => disk.command(binary, |path| self.network.command(member, path)),
            None => self.network.command(member, binary),
        };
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
        let child = Process::spawn_logged(command.args(arguments), &self.log(member))
            .with_context(|| format!("start member {member}"))?;
        self.places[member].child = Some(child);
        self.places[member].may_exit = false;
        Ok(())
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
        self.make_disk(place)?;
        let joined = true;
        self.places[place] = Place {
            taken: true,
            joined,
            ..Place::default()
        };
        self.start_member(place)
    }

    /// Ends a member that the cluster has let go, with its data: its place is free again.
    ///
    /// # Errors
    ///
    /// When its data cannot be removed.
    pub fn leave(&mut self, member: usize) -> Result<()> {
        self.kill(member);
        self.places[member] = Place::default();
        self.plan.disks.unmake(&self.data(member))
    }

    /// Cuts the power of these members at once: what they did not sync is lost.
    ///
    /// # Errors
    ///
    /// When their disks cannot do that, or do not come back.
    pub fn power_off(&mut self, members: &[usize]) -> Result<()> {
        let data: Vec<PathBuf> = members.iter().map(|at| self.data(*at)).collect();
        for dir in &data {
            self.plan.disks.freeze(dir)?;
        }
        members.iter().for_each(|member| self.kill(*member));
        for dir in &data {
            self.plan.disks.revive(dir)?;
            // The member's record lies beside the disk. Where nothing is synced, it is lost too.
            let record = dir.with_extension("member");
            if self.plan.preload.is_some() && record.exists() {
                std::fs::remove_file(record)?;
            }
        }
        Ok(())
    }

    /// `kill -9`s a member and reaps it.
    pub fn kill(&mut self, member: usize) {
        self.places[member].child = None;
        self.places[member].paused = false;
    }

    /// Stops a member with SIGTERM, and blocks until it has exited.
    ///
    /// # Errors
    ///
    /// If it does not exit in time. It is then killed.
    pub fn stop(&mut self, member: usize) -> Result<()> {
        if let Some(child) = self.places[member].child.take() {
            child.end(Signal::SIGTERM, STOP_TIMEOUT)?;
        }
        Ok(())
    }

    /// Stops a member's clock: SIGSTOP.
    pub fn pause(&mut self, member: usize) {
        self.places[member].paused = true;
        self.signal(member, Signal::SIGSTOP);
    }

    /// Lets every paused member go on.
    pub fn resume_all(&mut self) {
        for member in 0..self.places.len() {
            if std::mem::take(&mut self.places[member].paused) {
                self.signal(member, Signal::SIGCONT);
            }
        }
    }

    fn signal(&self, member: usize, signal: Signal) {
        if let Some(child) = &self.places[member].child {
            child.signal(signal);
        }
    }

    /// Ends a member as if it had ended by itself: a planted fault.
    pub fn murder(&mut self, member: usize) {
        if let Some(child) = &self.places[member].child {
            child.kill();
        }
    }
}
