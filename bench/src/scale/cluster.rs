//! The servers of one system: started, killed and measured from outside.

mod stock;
mod trireme;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use harness::Service;
use nix::sys::signal::Signal;
use seams::{Seams, Tasks};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::scale::Options;
use crate::scale::api::{Api, Credentials, PORT, until};
use crate::scale::process::{add_address, address};
use crate::scale::stats::metric;

pub(crate) const MASTERS: [u8; 3] = [1, 2, 3];
/// Room for 32 768 nodes.
const POD_RANGE: &str = "10.128.0.0/9";
/// The first of the ports on loopback at which the store's members serve metrics.
const STORE_PORTS: u16 = 3000;
const METRICS_TIMEOUT: Duration = Duration::from_secs(10);
/// More restarts of stock's components are a crash loop.
const RESTARTS_MAX: u32 = 30;

pub(crate) enum System {
    Trireme(PathBuf),
    Stock { bin: PathBuf, etcd: PathBuf },
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Role {
    Master,
    /// An API server on the store member of this master.
    ApiServer(u8),
    ReadReplica,
}

pub(crate) struct Cluster {
    system: System,
    settings: Vec<String>,
    /// The processes of each server; the one with the store member is first.
    servers: RefCell<BTreeMap<u8, Vec<Service>>>,
    /// Owns the clients.
    pub(crate) tasks: Tasks,
    dir: TempDir,
}

impl Cluster {
    pub(crate) fn new(system: System, options: &Options) -> Result<Self> {
        let mut dir = TempDir::with_prefix_in("scale-bench-", &options.dir)?;
        dir.disable_cleanup(options.keep);
        if options.keep {
            println!("data and logs are in {}", dir.path().display());
        }
        Ok(Self {
            system,
            settings: options.set.clone(),
            servers: RefCell::default(),
            tasks: Seams::real().tasks(),
            dir,
        })
    }

    pub(crate) fn is_stock(&self) -> bool {
        matches!(self.system, System::Stock { .. })
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Has the API's CA, as `api-ca`.
    pub(crate) fn pki(&self) -> PathBuf {
        self.dir().join("1/pki")
    }

    pub(crate) fn admin(&self) -> Result<Credentials> {
        Credentials::issue(&self.pki(), "observer", "system:masters")
    }

    /// Starts another server, and returns its number. An added API server or read replica advertises the first master's
    /// address, so no node moves to it.
    pub(crate) async fn add(&self, role: Role) -> Result<u8> {
        let number = u8::try_from(self.servers.borrow().len() + 1)?;
        ensure!(number <= 100, "no address is left for another server");
        add_address(number)?;
        let processes = match &self.system {
            System::Trireme(program) => vec![trireme::start(self, program, number, role).await?],
            System::Stock { bin, etcd } => stock::start(self, bin, etcd, number, role)?,
        };
        self.servers.borrow_mut().insert(number, processes);
        // etcd's members found their cluster together.
        if !self.is_stock() || role != Role::Master {
            self.wait_ready(number).await?;
        }
        Ok(number)
    }

    /// The caller sets the deadline.
    pub(crate) async fn wait_ready(&self, number: u8) -> Result<()> {
        let api = Api::new(&self.admin()?, &[number], &self.tasks)?;
        until(async || api.size("/readyz").await.is_ok()).await;
        if MASTERS.contains(&number) {
            until(async || self.store_metric(number, "etcd_server_is_learner").await == Some(0.0))
                .await;
        }
        Ok(())
    }

    /// Restarts stock's components, which exit when they lose their Lease. Fails if a Trireme master exits.
    pub(crate) async fn supervise(&self) -> Result<()> {
        let mut restarts = 0;
        loop {
            sleep(Duration::from_secs(1)).await;
            for service in self.servers.borrow().values().flatten() {
                if let Some(status) = service.status() {
                    let (name, last) = (service.name(), service.last_line());
                    let exit = format!("{status}; {name}.log ends with: {last}");
                    restarts += 1;
                    ensure!(
                        self.is_stock() && restarts <= RESTARTS_MAX,
                        "a server exited with {exit}"
                    );
                    println!("restarting a component after {exit}");
                    service.start()?;
                }
            }
        }
    }

    fn each<T>(&self, numbers: &[u8], act: impl FnMut(&Service) -> T) -> Vec<T> {
        let servers = self.servers.borrow();
        let chosen = servers
            .iter()
            .filter(|(number, _)| numbers.contains(number));
        chosen
            .flat_map(|(_, processes)| processes)
            .map(act)
            .collect()
    }

    pub(crate) fn kill(&self, numbers: &[u8]) {
        // All get the signal before any is waited for.
        self.each(numbers, |service| service.signal(Signal::SIGKILL));
        self.each(numbers, Service::kill);
    }

    /// Starts the masters that are down, without waiting.
    pub(crate) fn start_masters(&self) -> Result<()> {
        let mut started = self.each(&MASTERS, Service::start).into_iter();
        Ok(started.try_for_each(|result| result)?)
    }

    /// Starts the masters that are down, and waits for all.
    pub(crate) async fn recover(&self) -> Result<()> {
        self.start_masters()?;
        for master in MASTERS {
            self.wait_ready(master).await?;
        }
        Ok(())
    }

    pub(crate) fn pids(&self, numbers: &[u8]) -> Vec<u32> {
        self.each(numbers, Service::pid)
            .into_iter()
            .flatten()
            .collect()
    }

    /// The sum of a metric of a master's store member; `None` without a response.
    pub(crate) async fn store_metric(&self, master: u8, name: &str) -> Option<f64> {
        let read = async {
            let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, store_port(master))).await?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
            let mut page = String::new();
            stream.read_to_string(&mut page).await?;
            std::io::Result::Ok(page)
        };
        metric(&timeout(METRICS_TIMEOUT, read).await.ok()?.ok()?, name, &[])
    }

    /// Waits for the store's leader. The caller sets the deadline.
    pub(crate) async fn leader(&self) -> u8 {
        let mut leader = 0;
        until(async || {
            leader = leader % 3 + 1;
            self.store_metric(leader, "etcd_server_is_leader").await == Some(1.0)
        })
        .await;
        leader
    }

    /// The established TCP connections to a master's API, including tunnels.
    pub(crate) fn connections(&self, master: u8) -> Result<usize> {
        let ip = u32::from_ne_bytes(address(master).parse::<Ipv4Addr>()?.octets());
        let local = format!("{ip:08X}:{PORT:04X}");
        let sockets = std::fs::read_to_string("/proc/net/tcp")?;
        let established = sockets.lines().filter(|line| {
            let mut fields = line.split_whitespace();
            fields.nth(1) == Some(local.as_str()) && fields.nth(1) == Some("01")
        });
        Ok(established.count())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

fn store_port(number: u8) -> u16 {
    crate::etcd::client_port(STORE_PORTS, u16::from(number - 1))
}
