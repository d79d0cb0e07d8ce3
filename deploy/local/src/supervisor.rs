//! Starts the processes of a local cluster, tells when they serve, and stops them.
//!
//! A member that ends stays down until it is asked for again: the point of a local cluster is to
//! see what the others do meanwhile.

mod down;
mod faults;
mod leftovers;
mod machines;
mod readiness;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::{self, File};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use deploy::config::PREFIX;
use hosts::process::Process;
use hosts::{Balancer, log};
use nix::fcntl::Flock;
use nix::sys::signal::Signal;
use seams::{Tasks, Threads, error_chain, lock};
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::control::{self, Answer, Request};
use super::layout::directory;
use super::network::Switch;
use super::nodes::{self, Nodes};
use super::{Layout, LocalError, Options, Unit, balancer, pid_file, temporary};
pub use down::{Down, down};
use readiness::{Readiness, api_probe};
use routes::PodRoutes;

/// Makes the command that runs a member from its configuration file. The path must be among the
/// arguments: by it a left-over process is told from a stranger with the same ID.
pub type Launch = Arc<dyn Fn(&Path) -> Command + Send + Sync>;

/// What happens to the cluster, for the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A process was started.
    Started {
        /// Which master.
        name: String,
        /// Its process ID.
        pid: u32,
    },
    /// All members serve, for the first time.
    Ready,
    /// Still waiting for members to serve.
    Waiting {
        /// Which master, and why it does not.
        reasons: Vec<(String, String)>,
    },
    /// A part of the cluster does not work on this machine; the text says what to do.
    Warning(String),
    /// A process ended without being asked to; it stays down.
    Down {
        /// Which master.
        name: String,
        /// Exit status or signal.
        how: String,
    },
}

/// How long a member may take to stop: its own bound on draining is half of that.
const STOP_GRACE: Duration = Duration::from_secs(20);

/// How long a process may take to be gone after it was killed from outside, so that a start right
/// after the kill does not mistake the dying process for a running one.
const KILL_GRACE: Duration = Duration::from_secs(1);

/// Between two looks at members that do not serve yet.
const PROBE_PAUSE: Duration = Duration::from_millis(100);

/// A running local cluster.
pub struct Supervisor {
    layout: Layout,
    launch: Launch,
    members: BTreeMap<Unit, Process>,
    /// The machines of real nodes.
    nodes: Option<Nodes>,
    switch: Switch,
    balancer: Option<Balancer>,
    /// Members that were asked to end: their end is no news.
    stopping: BTreeSet<Unit>,
    /// Masters that ought to serve; the probe's view.
    wanted: Arc<Mutex<Vec<Unit>>>,
    wakes: mpsc::Receiver<Wake>,
    wake: mpsc::Sender<Wake>,
    tasks: Tasks,
    ready: bool,
    /// The highest epoch that the machine provider was called with.
    provider_epoch: Option<i64>,
    report: Report,
    _lock: Flock<File>,
}

/// Hears what happens to the cluster that the layout describes.
type Report = Box<dyn FnMut(&Layout, Event) + Send>;

/// Everything that can wake the supervisor.
enum Wake {
    Ended {
        unit: Unit,
        pid: u32,
        status: ExitStatus,
    },
    Asked {
        request: Request,
        reply: oneshot::Sender<Answer>,
    },
    Stopped {
        /// None is one that was down already.
        ended: Vec<(Unit, Option<u32>)>,
        signal: Signal,
        reply: oneshot::Sender<Answer>,
    },
    Serving,
    Waiting(Vec<(String, String)>),
}

impl Supervisor {
    /// Starts all members of a new or existing cluster; `report` hears what happens.
    ///
    /// # Errors
    /// If the directory is in use or unusable, or a process cannot be started.
    pub async fn start(
        options: &Options,
        launch: Launch,
        report: impl FnMut(&Layout, Event) + Send + 'static,
    ) -> Result<Supervisor, LocalError> {
        let dir = directory(&options.data)?;
        let lock = leftovers::lock(&dir)?;
        leftovers::clear(&dir).await?;
        nodes::clean_up(&dir)?;
        match options.is_temporary {
            true => temporary::begin(&dir)?,
            false => temporary::keep(&dir)?,
        }
        let mut layout = Layout::open(options)?;
        let tasks = Tasks::new(Threads::Real);
        let nodes = Nodes::connect(&mut layout, &launch, &tasks)?;
        // A member that found its port taken would say so in its log.
        for address in layout.listened().map(|url| url.authority()) {
            let listening = TcpListener::bind(&address).await;
            listening.map_err(LocalError::listening(&address))?;
        }
        layout.prepare()?;
        let (wake, wakes) = mpsc::channel(64);
        let listener = control::listen(layout.dir())?;
        tasks.spawn("control", accept(listener, wake.clone(), tasks.clone()));
        let mut balancer = None;
        if layout.balancer().is_some() {
            let probe = api_probe(&layout)?;
            let masters = layout.masters().filter_map(|n| layout.api_url(n));
            let balancer = balancer.insert(balancer::start(masters.collect(), &probe, &tasks));
            for url in layout.balanced() {
                let address = url.authority();
                let listening = balancer.listen(&address, |_| async { true }, &tasks).await;
                listening.map_err(LocalError::listening(&address))?;
            }
        }
        let (switch, warning) = Switch::start(&layout, options.impairment, &tasks);
        let mut supervisor = Supervisor {
            layout,
            launch,
            members: BTreeMap::new(),
            nodes,
            switch,
            balancer,
            stopping: BTreeSet::new(),
            wanted: Arc::default(),
            wakes,
            wake,
            tasks,
            ready: false,
            provider_epoch: None,
            report: Box::new(report),
            _lock: lock,
        };
        if let Some(warning) = warning {
            supervisor.tell(Event::Warning(warning));
        }
        if let Err(error) = supervisor.launch_all(options).await {
            // The first error is the one to report.
            let _ = supervisor.stop(&CancellationToken::new()).await;
            return Err(error);
        }
        Ok(supervisor)
    }

    /// The machines of real nodes boot while the masters start.
    async fn launch_all(&mut self, options: &Options) -> Result<(), LocalError> {
        for master in self.layout.masters() {
            self.launch(Unit::Master(master))?;
        }
        if let Some(nodes) = &mut self.nodes {
            for warning in nodes.start(&options.images).await? {
                self.tell(Event::Warning(warning));
            }
        }
        for node in self.layout.nodes() {
            self.launch(node)?;
        }
        self.probe()
    }

    /// Files, addresses and ports of the cluster.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Runs the cluster until `stop`, then stops all members gracefully, or at once on `kill`. The directory is
    /// this supervisor's until it is dropped.
    ///
    /// # Errors
    /// [`LocalError::Failed`] if a member ends by itself before all have served: most likely it
    /// cannot start at all. The others are stopped then.
    pub async fn run(
        &mut self,
        stop: CancellationToken,
        kill: CancellationToken,
    ) -> Result<(), LocalError> {
        let result = loop {
            let wake = tokio::select! {
                () = stop.cancelled() => break Ok(()),
                wake = self.wakes.recv() => wake,
            };
            // The sender lives in `self`, so there always is a next one.
            let Some(wake) = wake else { break Ok(()) };
            let handled = tokio::select! {
                () = stop.cancelled() => break Ok(()),
                handled = self.handle(wake) => handled,
            };
            if handled.is_err() {
                break handled;
            }
        };
        let stopped = self.stop(&kill).await;
        result.and(stopped)
    }

    async fn handle(&mut self, wake: Wake) -> Result<(), LocalError> {
        match wake {
            Wake::Serving => {
                self.ready = true;
                self.tell(Event::Ready);
            }
            Wake::Waiting(reasons) => self.tell(Event::Waiting { reasons }),
            Wake::Ended { unit, pid, status } => return self.ended(unit, pid, status),
            Wake::Stopped {
                ended,
                signal,
                reply,
            } => {
                // Who asked may have gone.
                let _ = reply.send(Ok(self.stopped(ended, signal)));
            }
            Wake::Asked { request, reply } => self.respond(request, reply).await,
        }
        Ok(())
    }

    async fn respond(&mut self, request: Request, reply: oneshot::Sender<Answer>) {
        let answer = match request {
            Request::Stop(names) => return self.stop_members(&names, Signal::SIGTERM, reply),
            Request::Kill(names) => return self.stop_members(&names, Signal::SIGKILL, reply),
            Request::Start(names) => self.start_members(&names).await,
            Request::Partition(names) => self.partition(&names).await,
            Request::Heal(names) => self.heal(&names).await,
            Request::LoadImage(path) => self.load_image(&path).await,
            Request::Machine(epoch, request) => self
                .serve_provider(epoch, request)
                .await
                .map_err(|error| error_chain(&error)),
            Request::Status => Ok(self.status()),
            Request::Processes => Ok(self.processes()),
        };
        // The client may have gone.
        let _ = reply.send(answer);
    }

    /// Other requests wait meanwhile, so no node boots without the archive.
    async fn load_image(&mut self, path: &Path) -> Answer {
        let nodes = self
            .nodes
            .as_mut()
            .ok_or("the cluster has no real nodes to import into: start it with --nodes N")?;
        nodes
            .load_image(path)
            .await
            .map_err(|error| error_chain(&error))
    }

    fn tell(&mut self, event: Event) {
        (self.report)(&self.layout, event);
    }

    fn launch(&mut self, unit: Unit) -> Result<(), LocalError> {
        let config = self.layout.config_file(unit);
        let mut command = (self.launch)(&config);
        // The user's own variables are not meant for three members alike.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with(PREFIX) {
                command.env_remove(name);
            }
        }
        log::redirect(&mut command, &self.layout.log_file(unit))?;
        // Its own group: Ctrl-C reaches the supervisor alone, which then stops the members.
        command.process_group(0);
        let attached = self.switch.attach(unit, &mut command);
        attached.map_err(LocalError::io("create a socket for", &config))?;
        let failed = LocalError::io("start", Path::new(command.get_program()));
        let spawned = match self.nodes.as_ref().zip(self.layout.real_node(unit)) {
            Some((nodes, number)) => nodes.spawn(number, command),
            None => Process::spawn(command),
        };
        let process = spawned.map_err(failed)?;
        let pid = process.pid();
        self.members.insert(unit, process.clone());
        self.want(unit, true);
        pid_file::write(&process, &self.layout.pid_file(unit))?;
        let wake = self.wake.clone();
        self.tasks.spawn("wait for a member", async move {
            let status = process.ended().await;
            // The supervisor may be gone, and does not care then.
            let _ = wake.send(Wake::Ended { unit, pid, status }).await;
        });
        self.tell(Event::Started {
            name: unit.to_string(),
            pid,
        });
        Ok(())
    }

    fn ended(&mut self, unit: Unit, pid: u32, status: ExitStatus) -> Result<(), LocalError> {
        if self
            .members
            .get(&unit)
            .is_none_or(|process| process.pid() != pid)
        {
            return Ok(());
        }
        let expected = self.stopping.contains(&unit);
        self.forget(unit);
        if expected {
            return Ok(());
        }
        let name = unit.to_string();
        let how = describe(status);
        if !self.ready && status.signal().is_none() {
            let path = self.layout.log_file(unit);
            let tail = log::tail(&path).unwrap_or_default();
            return Err(LocalError::Failed {
                name,
                how,
                log: path,
                tail,
            });
        }
        self.tell(Event::Down { name, how });
        Ok(())
    }

    /// A member is down.
    fn forget(&mut self, unit: Unit) {
        self.members.remove(&unit);
        self.stopping.remove(&unit);
        self.want(unit, false);
        // At worst a stale file stays, which the next start clears.
        let _ = fs::remove_file(self.layout.pid_file(unit));
    }

    fn want(&self, unit: Unit, up: bool) {
        let mut wanted = lock(&self.wanted);
        wanted.retain(|n| *n != unit);
        if up {
            wanted.push(unit);
        }
    }

    async fn start_members(&mut self, names: &[String]) -> Answer {
        let mut lines = Vec::new();
        for unit in self.layout.select(names)? {
            let name = unit.to_string();
            if let Some(process) = self.members.get(&unit) {
                let process = process.clone();
                let stopping = self.stopping.contains(&unit);
                let grace = if stopping { STOP_GRACE } else { KILL_GRACE };
                let Ok(status) = timeout(grace, process.ended()).await else {
                    lines.push(format!("{name} runs already (pid {})", process.pid()));
                    continue;
                };
                self.forget(unit);
                self.tell(Event::Down {
                    name: name.clone(),
                    how: describe(status),
                });
            }
            if let Some((nodes, number)) = self.nodes.as_mut().zip(self.layout.real_node(unit)) {
                nodes
                    .revive(number)
                    .await
                    .map_err(|error| error_chain(&error))?;
            }
            self.launch(unit).map_err(|error| error_chain(&error))?;
            let pid = self.members.get(&unit).map_or(0, Process::pid);
            lines.push(format!("{name} started (pid {pid})"));
        }
        Ok(lines)
    }

    /// Answers once they have ended, without keeping the supervisor from its other work.
    fn stop_members(&mut self, names: &[String], signal: Signal, reply: oneshot::Sender<Answer>) {
        let numbers = match self.layout.select(names) {
            Ok(numbers) => numbers,
            // Who asked may have gone, here as below.
            Err(why) => return drop(reply.send(Err(why))),
        };
        let mut ending = Vec::new();
        for unit in numbers {
            let process = self.members.get(&unit).cloned();
            if let Some(process) = &process {
                process.signal(signal);
                self.stopping.insert(unit);
                self.want(unit, false);
            }
            ending.push((unit, process));
        }
        let wake = self.wake.clone();
        self.tasks.spawn("stop members", async move {
            let deadline = Instant::now() + STOP_GRACE;
            for process in ending.iter().filter_map(|(_, process)| process.as_ref()) {
                end(process, deadline, &CancellationToken::new()).await;
            }
            let ended = ending
                .into_iter()
                .map(|(unit, process)| (unit, process.map(|process| process.pid())));
            let _ = wake
                .send(Wake::Stopped {
                    ended: ended.collect(),
                    signal,
                    reply,
                })
                .await;
        });
    }

    /// Members that were asked to end have ended.
    fn stopped(&mut self, ended: Vec<(Unit, Option<u32>)>, signal: Signal) -> Vec<String> {
        let how = match signal {
            Signal::SIGKILL => "killed",
            _ => "stopped",
        };
        let mut lines = Vec::new();
        for (unit, pid) in ended {
            let Some(pid) = pid else {
                lines.push(format!("{unit} was down already"));
                continue;
            };
            if self
                .members
                .get(&unit)
                .is_some_and(|process| process.pid() == pid)
            {
                self.forget(unit);
            }
            lines.push(format!("{unit} {how} (pid {pid})"));
        }
        lines
    }

    fn status(&self) -> Vec<String> {
        let address = |unit| match unit {
            Unit::Master(number) => self.layout.client_url(number).to_string(),
            Unit::Node(_) => match self.layout.subnets().zip(self.layout.real_node(unit)) {
                Some((subnets, number)) => subnets.node(number).to_string(),
                None => "-".into(),
            },
        };
        let line = |unit| {
            let state = match self.members.get(&unit) {
                Some(process) => format!("up, pid {}", process.pid()),
                None => "down".into(),
            };
            let mut line = format!("{unit}  {}  {state}", address(unit));
            if let Some(machine) = self.layout.machine(unit) {
                line.push_str(&format!(", machine {}", machine.name));
            }
            if let Some(region) = self.layout.region(unit) {
                line.push_str(&format!(", region {region}"));
            }
            if self.switch.is_partitioned(unit) {
                line.push_str(", partitioned");
            }
            line
        };
        self.layout.units().map(line).collect()
    }

    /// Waits until all members that ought to serve do, then maintains the routes to pods.
    fn probe(&mut self) -> Result<(), LocalError> {
        let readiness = Readiness::of(&self.layout)?;
        let routes = self.nodes.as_ref().map(|n| PodRoutes::new(&self.layout, n));
        let mut routes = routes.transpose()?;
        let (wanted, wake) = (self.wanted.clone(), self.wake.clone());
        let probe = async move {
            readiness.wait(&wanted, &wake).await;
            if let Some(routes) = &mut routes {
                routes.sync().await;
            }
            // The supervisor may be gone.
            let _ = wake.send(Wake::Serving).await;
            while let Some(routes) = &mut routes {
                sleep(routes::SYNC_INTERVAL).await;
                routes.sync().await;
            }
        };
        let stop = self.tasks.token();
        self.tasks
            .spawn("probe", stop.run_until_cancelled_owned(probe));
        Ok(())
    }

    /// Stops all members, gracefully unless `kill` says otherwise, and cleans up.
    async fn stop(&mut self, kill: &CancellationToken) -> Result<(), LocalError> {
        for process in self.members.values() {
            process.signal(Signal::SIGTERM);
        }
        let members: Vec<(Unit, Process)> = self
            .members
            .iter()
            .map(|(n, process)| (*n, process.clone()))
            .collect();
        let deadline = Instant::now() + STOP_GRACE;
        for (unit, process) in members {
            end(&process, deadline, kill).await;
            self.forget(unit);
        }
        self.tasks.cancel();
        self.wakes.close();
        // A left-over socket is removed by the next start as well.
        let _ = control::remove(self.layout.dir());
        self.tasks.shutdown().await;
        if let Some(nodes) = self.nodes.take() {
            nodes.stop().await;
        }
        nodes::clean_up(self.layout.dir())
    }
}

/// Waits for a process that was told to end; kills it when it takes too long or `kill` says so.
async fn end(process: &Process, deadline: Instant, kill: &CancellationToken) -> ExitStatus {
    tokio::select! {
        status = process.ended() => return status,
        () = sleep_until(deadline) => {}
        () = kill.cancelled() => {}
    }
    process.signal(Signal::SIGKILL);
    process.ended().await
}

/// Takes requests and hands them to the supervisor.
async fn accept(listener: UnixListener, wake: mpsc::Sender<Wake>, tasks: Tasks) {
    loop {
        let accepted = tokio::select! {
            () = tasks.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, _)) => drop(tasks.spawn("request", serve(stream, wake.clone()))),
            // Out of file descriptors, most likely: they come back.
            Err(_) => sleep(PROBE_PAUSE).await,
        }
    }
}

async fn serve(mut stream: UnixStream, wake: mpsc::Sender<Wake>) {
    let answer = match control::receive(&mut stream).await {
        Err(error) => Err(format!("not a request: {error}")),
        Ok(request) => {
            let (reply, answer) = oneshot::channel();
            let stopping = || Err("the cluster is stopping".to_string());
            match wake.send(Wake::Asked { request, reply }).await {
                Ok(()) => answer.await.unwrap_or_else(|_| stopping()),
                Err(_) => stopping(),
            }
        }
    };
    // The client may have gone.
    let _ = control::answer(&mut stream, &answer).await;
}

fn describe(status: ExitStatus) -> String {
    match (status.signal(), status.code()) {
        (Some(signal), _) => {
            Signal::try_from(signal).map_or(format!("signal {signal}"), |s| s.to_string())
        }
        (None, code) => format!("exit status {}", code.unwrap_or_default()),
    }
}

impl fmt::Debug for Supervisor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Supervisor")
            .field("layout", &self.layout)
            .finish_non_exhaustive()
    }
}
