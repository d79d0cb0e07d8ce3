//! `bench envtest`: starts and stops an environment as controller-runtime's envtest does, in turns with the stock pair.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, bail};
use clap::Parser;
use deploy::config::values::Url;
use deploy::pki::{Authority, Request, Usage};
use harness::memory;
use hosts::log;
use hosts::process::Process;
use hosts::programs::output;
use local::health::Probe;
use nix::sys::signal::Signal;
use tokio::time::{sleep, timeout};

use crate::report::Report;

const DEADLINE: Duration = Duration::from_secs(120);

/// Measures an envtest environment, and prints the medians
#[derive(Parser)]
pub(crate) struct Arguments {
    /// The binary of Trireme
    #[arg(long, value_name = "FILE")]
    trireme: PathBuf,
    /// Upstream's API server, to compare with
    #[arg(long, value_name = "FILE", env = "KUBE_APISERVER")]
    kube_apiserver: Option<PathBuf>,
    /// The etcd under that server
    #[arg(long, value_name = "FILE", default_value = "etcd")]
    etcd: PathBuf,
    /// Environments of each kind
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Milliseconds between health checks; the default is envtest's
    #[arg(long, default_value_t = 100)]
    poll_millis: u64,
}

pub(crate) async fn run(arguments: Arguments) -> Result<()> {
    let assets = tempfile::tempdir()?;
    output(
        Command::new(&arguments.trireme)
            .args(["envtest", "--dir"])
            .arg(assets.path()),
    )?;
    let ours = ["etcd", "kube-apiserver"].map(|name| assets.path().join(name));
    let mut subjects = vec![("trireme", ours)];
    if let Some(api) = arguments.kube_apiserver {
        subjects.push(("stock", [arguments.etcd, api]));
    }
    let (report, poll) = (
        Report::default(),
        Duration::from_millis(arguments.poll_millis),
    );
    for _ in 0..arguments.rounds {
        for (name, programs) in &subjects {
            report.begin(name, "envtest");
            measure(programs, poll, &report).await.context(*name)?;
        }
    }
    report.finish(None)
}

async fn measure([etcd, api]: &[PathBuf; 2], poll: Duration, report: &Report) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let dir = dir.path();
    let probe = certify(dir)?;
    let port = seams::reserve_ports(3)?;
    let (client, secure) = (Url::loopback(false, port), Url::loopback(true, port + 2));

    let started = Instant::now();
    let etcd = Server::start(etcd_command(etcd, dir, &client)?, dir.join("etcd.log"))?;
    etcd.wait(&Probe::plain(), &client, "/health", poll).await?;
    let api = Server::start(
        api_command(api, dir, &client, &secure)?,
        dir.join("api.log"),
    )?;
    api.wait(&probe, &secure, "/healthz", poll).await?;
    let ready = started.elapsed();

    let mut resident = 0;
    for server in [&api, &etcd] {
        resident += memory(server.process.pid())
            .context("a server has exited")?
            .resident;
    }
    let disk = output(Command::new("du").arg("-sm").arg(dir.join("data")))?;
    let disk = disk.split_whitespace().next().unwrap_or_default().parse()?;

    let stopping = Instant::now();
    for server in [api, etcd] {
        server.process.signal(Signal::SIGTERM);
        timeout(DEADLINE, server.process.ended()).await?;
    }
    let stop = stopping.elapsed();
    report.add("ready", ready.as_secs_f64() * 1e3, "ms");
    report.add("stop", stop.as_secs_f64() * 1e3, "ms");
    report.add("memory", (resident >> 20) as f64, "MiB");
    report.add("disk", disk, "MiB");
    Ok(())
}

/// One certificate serves the API and authenticates the probe.
fn certify(dir: &Path) -> Result<Probe> {
    let authority = Authority::open_or_create(dir, "ca", "envtest")?;
    let request = Request {
        names: vec!["127.0.0.1".into()],
        usage: Usage::Peer,
        ..Request::client("admin", "system:masters")
    };
    let pair = authority.ensure(dir, "apiserver", &request)?;
    Probe::with_certificate(authority.certificate(), &pair).map_err(Error::msg)
}

fn etcd_command(program: &Path, dir: &Path, client: &Url) -> Result<Command> {
    let help = output(Command::new(program).arg("--help"))?;
    let mut command = Command::new(program);
    command.args([
        format!("--advertise-client-urls={client}"),
        format!("--listen-client-urls={client}"),
        format!(
            "--listen-peer-urls={}",
            Url::loopback(false, client.port + 1)
        ),
        format!("--data-dir={}/data", dir.display()),
    ]);
    command.args(
        help.contains("--unsafe-no-fsync")
            .then_some("--unsafe-no-fsync=true"),
    );
    Ok(command)
}

fn api_command(program: &Path, dir: &Path, etcd: &Url, own: &Url) -> Result<Command> {
    // envtest looks for --insecure-port there at every start.
    output(Command::new(program).arg("--help"))?;
    let dir = dir.display();
    let mut command = Command::new(program);
    command.args([
        // Without a default route, the stock server needs an address to publish. Nothing connects to it.
        "--advertise-address=192.0.2.1",
        "--allow-privileged=true",
        "--authorization-mode=RBAC",
        "--bind-address=127.0.0.1",
        "--disable-admission-plugins=ServiceAccount",
        "--service-cluster-ip-range=10.0.0.0/24",
    ]);
    command.args([
        format!("--cert-dir={dir}"),
        format!("--client-ca-file={dir}/ca.crt"),
        format!("--etcd-servers={etcd}"),
        format!("--secure-port={}", own.port),
        format!("--service-account-issuer={own}/"),
        format!("--service-account-key-file={dir}/ca.crt"),
        format!("--service-account-signing-key-file={dir}/ca.key"),
    ]);
    Ok(command)
}

/// Dropping it kills the process.
struct Server {
    process: Process,
    log: PathBuf,
}

impl Server {
    fn start(mut command: Command, log: PathBuf) -> Result<Server> {
        log::redirect(&mut command, &log)?;
        Ok(Server {
            process: Process::spawn(command)?,
            log,
        })
    }

    async fn wait(&self, probe: &Probe, url: &Url, path: &str, poll: Duration) -> Result<()> {
        let started = Instant::now();
        while probe.lacks(url, &[path]).await != Ok(None) {
            if self.process.status().is_some() || started.elapsed() > DEADLINE {
                bail!("{url} did not become healthy:\n{}", log::tail(&self.log)?);
            }
            sleep(poll).await;
        }
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.signal(Signal::SIGKILL);
    }
}
