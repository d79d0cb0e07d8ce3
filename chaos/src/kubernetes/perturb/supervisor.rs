//! Keeps one instance of the operator running, and replaces it when it is killed or deposed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::signal::Signal;
use seams::{Backoff, Tasks};
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::checks::Checks;
use super::outcome::Abort;
use super::proxy::{Credentials, Fate, Instance, Proxy};
use super::{POLL_INTERVAL, REQUEST_DEADLINE};
use crate::kubernetes::operator::Session;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::LEASES;
use crate::kubernetes::shell::{self, Shell};

const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
/// The time in which a second instance that has connected may still fail to bind its ports.
const BIND_TIME: Duration = Duration::from_secs(1);

pub(super) struct Supervisor<'a> {
    session: &'a Session<'a>,
    proxy: &'a Arc<Proxy>,
    tasks: &'a Tasks,
    credentials: Credentials,
    log: File,
    /// The Leases of the operator's election.
    leases: BTreeSet<(String, String)>,
    started: Notify,
    current: RefCell<Arc<Instance>>,
    /// Its shell, while that runs.
    pid: Cell<Option<u32>>,
    /// The process that was runnable when last asked. Trying it first saves a scan of `/proc`.
    runnable: Cell<Option<u32>>,
    /// How often the operator has exited with an error.
    crashes: Cell<usize>,
    deposed: RefCell<Option<Deposed>>,
}

struct Deposed {
    name: String,
    instance: Arc<Instance>,
    process: Shell,
}

impl<'a> Supervisor<'a> {
    pub(super) fn new(
        session: &'a Session<'a>,
        proxy: &'a Arc<Proxy>,
        tasks: &'a Tasks,
        leases: BTreeSet<(String, String)>,
    ) -> Result<Self> {
        Ok(Supervisor {
            session,
            proxy,
            tasks,
            credentials: Credentials::generate()?,
            log: shell::log(session.dir, "operator.log")?,
            leases,
            started: Notify::new(),
            current: RefCell::default(),
            pid: Cell::new(None),
            runnable: Cell::new(None),
            crashes: Cell::new(0),
            deposed: RefCell::default(),
        })
    }

    /// Lets [`Self::run`] start the first instance.
    pub(super) fn start(&self) {
        self.started.notify_one();
    }

    pub(super) fn is_working(&self) -> bool {
        self.current.borrow().is_working()
    }

    /// Whether one of its threads runs or waits for a CPU.
    pub(super) fn is_runnable(&self) -> bool {
        let known = self.runnable.get().into_iter().chain(self.pid.get());
        let mut all = known.chain(self.pid.get().into_iter().flat_map(harness::descendants));
        self.runnable.set(all.find(|pid| has_runnable_thread(*pid)));
        self.runnable.get().is_some()
    }

    pub(super) fn crashes(&self) -> usize {
        self.crashes.get()
    }

    /// The end of the operator's output.
    pub(super) fn output(&self) -> Result<String> {
        shell::tail(&self.log, 0)
    }

    pub(super) fn restart(&self) {
        self.current.borrow().strike(Fate::Killed);
    }

    pub(super) fn resume_deposed(&self) {
        if let Some(deposed) = &*self.deposed.borrow() {
            self.session.note_process(&deposed.name, "resume");
            deposed.instance.resumed.cancel();
            deposed.process.signal(Signal::SIGCONT);
        }
    }

    pub(super) fn kill_deposed(&self) {
        if let Some(deposed) = self.deposed.take() {
            self.session.note_process(&deposed.name, "kill");
        }
    }

    pub(super) async fn run(&self, checks: &Checks<'_>) -> Result<Infallible, Abort> {
        self.started.notified().await;
        let mut number = 0;
        loop {
            number += 1;
            self.run_instance(format!("instance-{number}")).await?;
            // Users may see this state for as long as the operator is down.
            checks.check().await?;
            self.expire_leases().await?;
            self.current.take();
        }
    }

    /// Returns when the instance is killed or deposed.
    async fn run_instance(&self, name: String) -> Result<()> {
        let instance = self.current.borrow().clone();
        let kubeconfig = self.connect(&name, &instance).await?;
        let mut backoff = RESTART_BACKOFF;
        let (fate, mut process) = loop {
            let mut process = self.session.start_operator(&name, &kubeconfig, &self.log)?;
            self.pid.set(process.pid());
            let status = tokio::select! {
                status = process.exit() => status?,
                fate = instance.fate.wait() => break (*fate, process),
            };
            drop(process);
            self.pid.set(None);
            self.session.note_exit(&name, status, &self.output()?)?;
            if !status.success() {
                writeln!(&self.log, "trireme-chaos: the operator ended ({status})")?;
                self.crashes.update(|count| count + 1);
            }
            self.expire_leases().await?;
            sleep(backoff.next_exact()).await;
        };
        self.pid.set(None);
        match fate {
            Fate::Killed => {
                self.session.note_process(&name, "kill");
                process.signal(Signal::SIGKILL);
                process.wait(REQUEST_DEADLINE).await?;
            }
            Fate::Deposed => {
                self.session.note_process(&name, "pause");
                process.signal(Signal::SIGSTOP);
                self.deposed.replace(Some(Deposed {
                    name,
                    instance,
                    process,
                }));
            }
        }
        Ok(())
    }

    /// Returns the path of the instance's kubeconfig.
    async fn connect(&self, name: &str, instance: &Arc<Instance>) -> Result<PathBuf> {
        let proxy = self.proxy.clone();
        let listening = proxy.listen(instance.clone(), &self.credentials, self.tasks);
        self.session.write_kubeconfig(name, &listening.await?)
    }

    /// Releases the Leases as client-go does, so that the next instance need not wait for their expiry.
    async fn expire_leases(&self) -> Result<()> {
        let servers = &self.session.endpoints.servers;
        for (namespace, name) in &self.leases {
            let spec = json!({"holderIdentity": "", "leaseDurationSeconds": 1, "renewTime": "2000-01-01T00:00:00.000000Z"});
            let request = Request::patch(LEASES, namespace, name, json!({"spec": spec}));
            let reply = servers.retry(&request, REQUEST_DEADLINE).await;
            if !reply.is(404) {
                reply.into_result().context("cannot release the Lease")?;
            }
        }
        Ok(())
    }

    /// Whether a second instance fails beside the first, as one with a fixed port does.
    pub(super) async fn is_exclusive(&self, timeout: Duration) -> Result<bool> {
        let instance = Arc::default();
        let kubeconfig = self.connect("second", &instance).await?;
        let log = shell::log(self.session.dir, "second-instance.log")?;
        let mut process = self.session.start_operator("second", &kubeconfig, &log)?;
        let deadline = Instant::now() + timeout;
        while !instance.has_connected() && process.wait(POLL_INTERVAL).await?.is_none() {
            if Instant::now() >= deadline {
                return Ok(true);
            }
        }
        let status = process.wait(BIND_TIME).await?;
        Ok(!instance.has_connected() || status.is_some_and(|one| !one.success()))
    }
}

fn has_runnable_thread(pid: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task"));
    threads.into_iter().flatten().flatten().any(|thread| {
        let status = fs::read_to_string(thread.path().join("status"));
        status.is_ok_and(|status| status.contains("\nState:\tR"))
    })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[tokio::test]
    async fn a_process_is_runnable_until_it_sleeps() {
        assert!(has_runnable_thread(std::process::id()));
        let sleeper = harness::Process::spawn(Command::new("sleep").arg("3600")).unwrap();
        seams::wait::until("it sleeps", || async {
            !has_runnable_thread(sleeper.pid())
        })
        .await;
    }
}
