//! The machines of a local cluster's real nodes. Each is a [holder](super::holder) with its
//! namespaces, a cgroup root, a port on the cluster's bridge and a containerd. The supervisor runs
//! the agents in them.

mod egress;
mod network;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as StdUnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use deploy::{files, preflight};
use futures::future::{join_all, try_join_all};
use hosts::process::Process;
use hosts::{Containerd, cgroups, images};
use ipnet::Ipv4Net;
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;
use seams::{Backoff, RealRng, Tasks};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};

use super::holder::{self, Spec};
use super::images::Staged;
use super::layout::cluster_id;
use super::{Launch, Layout, LocalError, Subnets, Unit, pid_file, temporary};
use network::{Host, Network};

const HOLDER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a holder that was just killed may take to end.
const POWER_OFF_GRACE: Duration = Duration::from_secs(1);
const RESTART_BACKOFF: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(30));

/// The machines of a cluster's real nodes. Dropping it removes them from the host.
pub(super) struct Nodes {
    layout: Layout,
    subnets: Subnets,
    launch: Launch,
    network: Network,
    /// The image archives that every node imports.
    archives: Vec<PathBuf>,
    /// The proxy variables of containerd.
    environment: Vec<(&'static str, String)>,
    machines: BTreeMap<u16, Machine>,
    tasks: Tasks,
}

/// The machine of one node. Dropping it kills all of its processes.
struct Machine {
    holder: Process,
    namespaces: hosts::Host,
    /// The holder exits when this closes, also when the supervisor is killed.
    _lifeline: BufReader<UnixStream>,
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.holder.signal(Signal::SIGKILL);
    }
}

impl Nodes {
    /// Chooses the cluster's address ranges and creates its network; `None` without real nodes.
    pub(super) fn connect(
        layout: &mut Layout,
        launch: &Launch,
        tasks: &Tasks,
    ) -> Result<Option<Nodes>, LocalError> {
        if layout.real_nodes().next().is_none() {
            return Ok(None);
        }
        preflight::check_local_cluster()?;
        let id = cluster_id(layout.dir());
        let host = Host::lock().map_err(LocalError::Network)?;
        // Another cluster may have been killed and left its table.
        let routes = host.clean_up(&id).and_then(|()| host.routes());
        let subnets = layout.choose_subnets(&routes.map_err(LocalError::Network)?)?;
        // The cgroup comes first and goes last: it tells the next start that there are leftovers.
        cgroups::create(&format!("/{id}"))?;
        let connected = host.connect(&id, subnets);
        drop(host);
        let network = connected.map_err(|error| {
            // The first error is the one to report.
            let _ = clean_up(layout.dir());
            LocalError::Network(error)
        })?;
        Ok(Some(Nodes {
            layout: layout.clone(),
            subnets,
            launch: launch.clone(),
            network,
            archives: Vec::new(),
            environment: Vec::new(),
            machines: BTreeMap::new(),
            tasks: tasks.clone(),
        }))
    }

    /// Boots every machine and imports `archives` into it. Returns warnings for the user.
    pub(super) async fn start(&mut self, archives: &[PathBuf]) -> Result<Vec<String>, LocalError> {
        let mut warnings = self.start_egress().await?;
        let (dir, registries) = (self.layout.dir().join("images"), self.layout.registries());
        for dir in [&dir, &registries] {
            files::private_dir(dir).map_err(LocalError::io("create", dir))?;
        }
        let failed = || LocalError::io("write the built-in images to", &dir);
        self.archives = vec![images::write_pause(&dir).map_err(failed())?];
        match images::write_demo(&dir).map_err(failed())? {
            Some(demo) => self.archives.push(demo),
            None => warnings.push(format!(
                "the nodes lack the demo image, which is built from a static busybox: {}",
                preflight::install_command("busybox-static")
            )),
        }
        let loaded = super::images::recover(self.layout.dir());
        self.archives.extend(loaded.map_err(LocalError::io(
            "list the loaded images of",
            self.layout.dir(),
        ))?);
        self.archives.extend_from_slice(archives);
        let machines = try_join_all(self.layout.real_nodes().map(|n| self.boot(n))).await?;
        self.machines = self.layout.real_nodes().zip(machines).collect();
        Ok(warnings)
    }

    async fn start_egress(&mut self) -> Result<Vec<String>, LocalError> {
        let Subnets {
            nodes,
            pods,
            services,
        } = self.subnets;
        let gateway = self.subnets.gateway();
        let proxy = egress::start_proxy(gateway, nodes, &self.tasks).await;
        let proxy = proxy.map_err(LocalError::Network)?;
        let inherited = |name: &str| {
            let mut values = [name, &name.to_lowercase()].map(std::env::var).into_iter();
            values.find_map(|value| value.ok().filter(|value| !value.is_empty()))
        };
        let exempt = inherited("NO_PROXY").unwrap_or_default();
        let proxy = inherited("HTTPS_PROXY").unwrap_or_else(|| format!("http://{proxy}"));
        self.environment = vec![
            ("HTTPS_PROXY", proxy),
            ("NO_PROXY", format!("{nodes},{pods},{services},{exempt}")),
        ];
        let mut warnings = Vec::new();
        if let Err(error) = egress::start_dns(gateway, nodes, &self.tasks).await {
            warnings.push(format!(
                "cannot relay DNS on {gateway}:53 ({error}): pods resolve outside names only if \
                 the server on that port answers them"
            ));
        }
        if network::forwarding_is_blocked() {
            warnings.push(format!(
                "this machine's firewall drops forwarded packets, so pods cannot reach the \
                 outside; image pulls work. To allow it: iptables -I FORWARD -s {nodes} -j ACCEPT; \
                 iptables -I FORWARD -d {nodes} -j ACCEPT"
            ));
        }
        Ok(warnings)
    }

    /// Boots a node's machine unless it runs.
    pub(super) async fn revive(&mut self, number: u16) -> Result<(), LocalError> {
        if self.running_holder(number).is_none() {
            let machine = self.boot(number).await?;
            self.machines.insert(number, machine);
        }
        Ok(())
    }

    /// The holder of a machine that is on. It ends after all other processes of the machine.
    pub(super) fn running_holder(&self, number: u16) -> Option<Process> {
        let holder = &self.machines.get(&number)?.holder;
        holder.status().is_none().then(|| holder.clone())
    }

    /// Removes a machine that is off from the host.
    pub(super) fn remove(&mut self, number: u16) -> Result<(), LocalError> {
        self.machines.remove(&number);
        Ok(cgroups::remove(&self.layout.cgroup_root(number))?)
    }

    async fn boot(&self, number: u16) -> Result<Machine, LocalError> {
        let cgroup = self.layout.cgroup_root(number);
        cgroups::remove(&cgroup)?;
        cgroups::create(&cgroup)?;
        let node_dir = self.layout.unit_dir(Unit::Node(number));
        let machine = self.start_holder(number, &node_dir).await?;
        let (holder, namespaces) = (machine.holder.clone(), machine.namespaces.clone());
        let attached = self.network.attach(number, holder.pid(), &namespaces);
        attached.map_err(LocalError::Network)?;
        let pid_path = node_dir.join("containerd.pid");
        let containerd = self.containerd(number, &machine);
        let process = containerd.start(Some(&self.layout.registries())).await?;
        pid_file::write(&process, &pid_path)?;
        for archive in &self.archives {
            containerd.import(archive).await?;
        }
        let stop = self.tasks.token();
        self.tasks.spawn("containerd", async move {
            tokio::select! {
                () = supervise(&containerd, process, &pid_path) => {}
                _ = holder.ended() => {}
                () = stop.cancelled() => {}
            }
        });
        Ok(machine)
    }

    fn containerd(&self, number: u16, machine: &Machine) -> Containerd {
        let dir = self.layout.unit_dir(Unit::Node(number));
        Containerd {
            host: machine.namespaces.clone(),
            log: dir.join("containerd.log"),
            dir,
            environment: self.environment.clone(),
        }
    }

    /// Imports a staged archive into the machines that run, and keeps it for later boots. Returns lines for the user.
    pub(super) async fn load_image(&mut self, path: &Path) -> Result<Vec<String>, LocalError> {
        let staged = Staged::open(self.layout.dir(), path)?;
        let imports = self
            .machines
            .iter()
            .map(|(number, machine)| self.import(*number, machine, &staged));
        let imported: Vec<bool> = join_all(imports)
            .await
            .into_iter()
            .collect::<Result<_, _>>()?;
        // An archive that containerd rejects would fail every later boot.
        if !imported.contains(&true) {
            return Err(LocalError::Refused(
                "all real nodes are off: start one with `trireme dev start`".into(),
            ));
        }
        let kept = staged.keep(self.layout.dir(), &mut self.archives);
        kept.map_err(LocalError::io("keep", &staged.path))?;
        let mut lines = Vec::from_iter(staged.names.iter().map(|name| format!("loaded {name}")));
        let off = self
            .machines
            .keys()
            .zip(imported)
            .filter(|(_, is_imported)| !is_imported);
        lines.extend(off.map(|(number, _)| {
            format!(
                "{} is off, and imports the archive when it starts",
                Unit::Node(*number)
            )
        }));
        Ok(lines)
    }

    /// Returns false if the machine is off.
    async fn import(
        &self,
        number: u16,
        machine: &Machine,
        staged: &Staged,
    ) -> Result<bool, LocalError> {
        if machine.holder.status().is_some() {
            return Ok(false);
        }
        let Err(error) = self.containerd(number, machine).import(&staged.path).await else {
            return Ok(true);
        };
        match timeout(POWER_OFF_GRACE, machine.holder.ended()).await {
            Ok(_) => Ok(false),
            Err(_) => Err(error.into()),
        }
    }

    async fn start_holder(&self, number: u16, node_dir: &Path) -> Result<Machine, LocalError> {
        let spec = Spec {
            hostname: self.layout.node_name(Unit::Node(number)),
            nameserver: self.subnets.gateway(),
            cluster_dir: self.layout.dir().into(),
            node_dir: node_dir.into(),
            images_in_memory: temporary::is(self.layout.dir()),
        };
        let config = node_dir.join("holder.yaml");
        deploy::yaml::encode(&spec)
            .map_err(io::Error::other)
            .and_then(|text| files::replace(&config, text.as_bytes(), files::PUBLIC))
            .map_err(LocalError::io("write", &config))?;
        let started = Machine::start((self.launch)(&config)).await;
        let machine = started.map_err(LocalError::io("start the holder of", node_dir))?;
        pid_file::write(&machine.holder, &node_dir.join("holder.pid"))?;
        Ok(machine)
    }

    /// Starts a process on a node's machine.
    pub(super) fn spawn(&self, number: u16, command: Command) -> io::Result<Process> {
        let machine = self.machines.get(&number).ok_or(io::ErrorKind::NotFound)?;
        machine.namespaces.spawn(command)
    }

    /// Kills every process of every machine and waits until they are gone.
    pub(super) async fn stop(self) {
        for Machine { holder, .. } in self.machines.values() {
            holder.signal(Signal::SIGKILL);
            // A stuck process keeps its cgroup busy, which `clean_up` reports.
            let _ = timeout(HOLDER_TIMEOUT, holder.ended()).await;
        }
    }

    /// A function that routes a node's pod range from the host.
    pub(super) fn router(&self) -> impl Fn(u16, Ipv4Net) -> io::Result<()> + use<> {
        let network = self.network.clone();
        move |number, pods| network.route_pods(number, pods)
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.machines.clear();
        for number in self.layout.real_nodes() {
            for name in ["holder.pid", "containerd.pid"] {
                // The next start overwrites a stale file.
                let _ = fs::remove_file(self.layout.unit_dir(Unit::Node(number)).join(name));
            }
        }
        // The supervisor and the next start repeat this, and report a failure.
        let _ = clean_up(self.layout.dir());
    }
}

impl Machine {
    async fn start(mut command: Command) -> io::Result<Machine> {
        let (ours, theirs) = StdUnixStream::pair()?;
        let theirs = OwnedFd::from(theirs);
        command
            .stdin(theirs.try_clone()?)
            .stdout(theirs.try_clone()?);
        command.stderr(theirs);
        let holder = Process::spawn_contained(command, || Ok(unshare(CloneFlags::CLONE_NEWPID)?))?;
        ours.set_nonblocking(true)?;
        let mut lifeline = BufReader::new(UnixStream::from_std(ours)?);
        let mut line = String::new();
        timeout(HOLDER_TIMEOUT, lifeline.read_line(&mut line)).await??;
        if line != holder::READY {
            let reason = line.trim().trim_start_matches("error: ");
            return Err(io::Error::other(reason));
        }
        Ok(Machine {
            namespaces: hosts::Host::of_holder(holder.pid())?,
            holder,
            _lifeline: lifeline,
        })
    }
}

/// Restarts containerd whenever it exits, as a service manager would. Never returns.
async fn supervise(containerd: &Containerd, mut process: Process, pid_path: &Path) {
    let mut backoff = Backoff::new(RESTART_BACKOFF.0, RESTART_BACKOFF.1);
    loop {
        let started = Instant::now();
        process.ended().await;
        // The next start overwrites a stale file.
        let _ = fs::remove_file(pid_path);
        if started.elapsed() > RESTART_BACKOFF.1 {
            backoff.reset();
        }
        sleep(backoff.next(&RealRng)).await;
        if let Ok(restarted) = containerd.spawn() {
            process = restarted;
            // containerd works without the file.
            let _ = pid_file::write(&process, pid_path);
        }
    }
}

/// Removes what the nodes of the cluster in a directory have left on the host, if anything.
pub(super) fn clean_up(dir: &Path) -> Result<(), LocalError> {
    let id = cluster_id(dir);
    let cgroup = format!("/{id}");
    if !cgroups::exists(&cgroup) {
        return Ok(());
    }
    let cleaned = Host::lock().and_then(|host| host.clean_up(&id));
    cleaned.map_err(LocalError::Network)?;
    Ok(cgroups::remove(&cgroup)?)
}
