//! What a local cluster consists of, and where its files and ports are.

mod definition;
mod machines;
mod prepare;
mod regions;
mod subnets;

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use deploy::config::values::{Span, Url};
use deploy::config::{Declared, ServerConfig};
use deploy::files;
use deploy::kubeconfig::Entry;
use deploy::pki::Pair;
use ipnet::Ipv4Net;
use ring::digest::{SHA256, digest};

use super::LocalError;
use definition::Definition;
pub use machines::Machine;
pub use subnets::Subnets;

/// Ports that belong to one master.
pub const PORTS_PER_MASTER: u16 = 10;

/// The first master then has etcd's own ports, 2379 and 2380.
pub const DEFAULT_PORT_BASE: u16 = 2369;

/// What a directory says of its cluster.
pub(super) const DEFINITION: &str = "cluster.yaml";

/// So many hollow nodes have a process each.
const NODES_APART: u32 = 9;

/// What cluster to run. What is `None` is taken from the directory, else from the defaults.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The directory of the cluster.
    pub data: PathBuf,
    /// Whether the directory goes when the cluster stops, and what is left there of a former such cluster at
    /// the start. Default: all is kept.
    pub is_temporary: bool,
    /// How many masters, from 1 to 9. Default: 3.
    pub masters: Option<u16>,
    /// See [`PORTS_PER_MASTER`]. Default: [`DEFAULT_PORT_BASE`].
    pub port_base: Option<u16>,
    /// Plain text on loopback instead of mTLS. Default: mTLS.
    pub insecure: Option<bool>,
    /// The store alone instead of whole masters. Default: masters.
    pub store_only: Option<bool>,
    /// How many real nodes. Default: none.
    pub nodes: Option<u16>,
    /// Image archives that every real node imports.
    pub images: Vec<PathBuf>,
    /// How many hollow nodes. Default: none.
    pub hollow: Option<u32>,
    /// Whether the masters may create, delete and power off nodes, from now on.
    pub machine_provider: bool,
    /// Further settings of every member, by key.
    pub settings: BTreeMap<String, String>,
    /// Further settings of every process that runs nodes, by key.
    pub node_settings: BTreeMap<String, String>,
    /// A directory of manifests that is kept applied as long as this supervisor runs. Default: none.
    pub manifests: Option<PathBuf>,
    /// An address of this machine at which pods reach the API: that of the service `kubernetes`. Default:
    /// none, the API is reached over loopback alone.
    pub advertise_address: Option<IpAddr>,
    /// Regions, which masters and nodes take in turn. Default: none.
    pub regions: Vec<String>,
    /// Round-trip times between the regions: one for all pairs, or one each for a-b, a-c, b-c and so on. Default: none.
    pub rtt: Vec<Span>,
    /// Jitter and loss between the regions, for this start only.
    pub impairment: super::network::Impairment,
}

/// A process of a local cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unit {
    /// A master, from 1.
    Master(u16),
    /// The agent of a real node, or a process that runs hollow nodes, from 1.
    Node(u16),
}

impl Unit {
    /// The unit whose directory has this name.
    pub(super) fn from_name(name: &str) -> Option<Unit> {
        let number = name.split_once('-')?.1.parse().ok()?;
        let units = [Unit::Master(number), Unit::Node(number)];
        units.into_iter().find(|unit| unit.to_string() == name)
    }
}

impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unit::Master(number) => write!(f, "master-{number}"),
            Unit::Node(number) => write!(f, "node-{number}"),
        }
    }
}

/// A cluster's directory: its files, addresses and ports.
#[derive(Debug, Clone)]
pub struct Layout {
    dir: PathBuf,
    definition: Definition,
    machines: machines::Machines,
    manifests: Option<PathBuf>,
    /// Whether the directory held no cluster yet.
    is_new: bool,
}

impl Layout {
    /// Opens the directory, which is made for a new cluster. What it holds is changed by [`Self::prepare`] alone.
    ///
    /// # Errors
    /// If the directory cannot be used, or holds another cluster than the options describe.
    pub fn open(options: &Options) -> Result<Layout, LocalError> {
        let dir = directory(&options.data)?;
        let held = read_definition(&dir)?;
        let definition = Definition::new(options, held.as_ref(), &dir)?;
        if definition.nodes == 0 && !options.images.is_empty() {
            let why = "--images needs real nodes to import into: add --nodes N";
            return Err(LocalError::Options(why.into()));
        }
        for archive in &options.images {
            fs::File::open(archive).map_err(LocalError::io("read the image archive", archive))?;
        }
        let manifests = options.manifests.as_deref();
        let manifests = manifests
            .map(|dir| manifests_dir(dir, &definition))
            .transpose()?;
        Ok(Layout {
            machines: machines::read(&dir)?,
            dir,
            definition,
            manifests,
            is_new: held.is_none(),
        })
    }

    /// The cluster in a directory, if there is one. An unreadable definition is an error.
    pub(super) fn existing(dir: &Path) -> Result<Option<Layout>, LocalError> {
        let Some(definition) = read_definition(dir)? else {
            return Ok(None);
        };
        Ok(Some(Layout {
            machines: machines::read(dir)?,
            dir: dir.canonicalize().map_err(LocalError::io("open", dir))?,
            definition,
            manifests: None,
            is_new: false,
        }))
    }

    /// The directory; an absolute path.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The numbers of the masters.
    pub fn masters(&self) -> impl Iterator<Item = u16> + use<> {
        1..=self.definition.masters
    }

    /// The processes that run nodes: real nodes, then hollow ones. Each has its own, so that it can
    /// be killed alone; more than nine hollow nodes share one. Those of the machine provider come last.
    pub fn nodes(&self) -> impl Iterator<Item = Unit> + use<> {
        let hollow = match self.nodes_share_process() {
            true => 1,
            false => u16::try_from(self.definition.hollow).unwrap_or(1),
        };
        (1..=self.definition.nodes + hollow)
            .chain(self.machine_numbers())
            .map(Unit::Node)
    }

    /// The numbers of the real nodes.
    pub fn real_nodes(&self) -> impl Iterator<Item = u16> + use<> {
        let created = (self.definition.nodes > 0).then(|| self.machine_numbers());
        (1..=self.definition.nodes).chain(created.unwrap_or_default())
    }

    /// The number of the real node whose agent a process is.
    pub(super) fn real_node(&self, unit: Unit) -> Option<u16> {
        self.real_nodes().find(|n| Unit::Node(*n) == unit)
    }

    /// The address ranges, if the cluster has real nodes.
    pub fn subnets(&self) -> Option<Subnets> {
        let has_nodes = self.definition.nodes > 0;
        self.definition.subnets.filter(|_| has_nodes)
    }

    /// Chooses address ranges that none of the host's routes leads into. A cluster keeps the ranges
    /// from which it has allocated addresses.
    pub(super) fn choose_subnets(&mut self, routes: &[Ipv4Net]) -> Result<Subnets, LocalError> {
        let candidates = self.definition.subnet_candidates(self.is_new);
        let free = candidates.iter().find(|s| s.conflict(routes).is_none());
        self.definition.subnets = free.copied();
        free.copied().ok_or_else(|| {
            let taken = candidates.iter().find_map(|s| s.conflict(routes));
            LocalError::Options(format!(
                "the address ranges of the cluster in {} overlap this machine's route to {}: stop \
                 the cluster or network that uses it, or create a new cluster with --data DIR",
                self.dir.display(),
                taken.unwrap_or_default()
            ))
        })
    }

    /// The cgroup below which a real node keeps its pods.
    pub(super) fn cgroup_root(&self, number: u16) -> String {
        format!("/{}/{}", cluster_id(&self.dir), Unit::Node(number))
    }

    /// The directory in which the nodes' containerd looks for `HOST/hosts.toml`.
    pub fn registries(&self) -> PathBuf {
        self.dir.join("registries")
    }

    /// Whether one process runs all hollow nodes, which impersonates them.
    fn nodes_share_process(&self) -> bool {
        self.definition.hollow > NODES_APART
    }

    /// How many hollow nodes there are.
    pub fn hollow(&self) -> u32 {
        self.definition.hollow
    }

    /// All processes, masters first.
    pub fn units(&self) -> impl Iterator<Item = Unit> + use<> {
        self.masters().map(Unit::Master).chain(self.nodes())
    }

    /// The name of a master.
    pub fn name(master: u16) -> String {
        Unit::Master(master).to_string()
    }

    /// Where a process keeps its files.
    pub fn unit_dir(&self, unit: Unit) -> PathBuf {
        self.dir.join(unit.to_string())
    }

    /// The configuration of a process.
    pub fn config_file(&self, unit: Unit) -> PathBuf {
        let name = match (unit, self.definition.store_only) {
            (Unit::Node(_), _) => "node.yaml",
            (Unit::Master(_), true) => "store.yaml",
            (Unit::Master(_), false) => "server.yaml",
        };
        self.unit_dir(unit).join(name)
    }

    /// The process ID of a process.
    pub fn pid_file(&self, unit: Unit) -> PathBuf {
        self.unit_dir(unit).join("pid")
    }

    /// The log of a process.
    pub fn log_file(&self, unit: Unit) -> PathBuf {
        self.unit_dir(unit).join("log")
    }

    /// The settings of etcdctl.
    pub fn env_file(&self) -> PathBuf {
        self.dir.join("etcdctl.env")
    }

    /// The certificate with which an administrator connects; `None` without TLS.
    pub fn admin(&self) -> Option<Pair> {
        (!self.definition.insecure).then(|| Pair::at(&self.pki(), "admin"))
    }

    /// The authority of the certificates that clients see.
    pub fn client_authority(&self) -> PathBuf {
        self.pki().join("ca.crt")
    }

    /// Where clients reach a master.
    pub fn client_url(&self, master: u16) -> Url {
        self.url(master, 0)
    }

    /// Where peers reach a master.
    pub fn peer_url(&self, master: u16) -> Url {
        self.url(master, 1)
    }

    /// Where clients reach the API of a master; `None` where there is only a store.
    pub fn api_url(&self, master: u16) -> Option<Url> {
        (!self.definition.store_only).then(|| Url::loopback(true, self.url(master, 2).port))
    }

    /// Where the cluster listens.
    pub(super) fn listened(&self) -> impl Iterator<Item = Url> {
        let masters = self.masters().flat_map(|n| self.master_urls(n));
        self.balanced().chain(masters)
    }

    /// Where a master listens.
    pub(super) fn master_urls(&self, master: u16) -> impl Iterator<Item = Url> + use<> {
        let store = [self.client_url(master), self.peer_url(master)];
        store.into_iter().chain(self.api_url(master))
    }

    /// Where the balancer listens.
    pub(super) fn balanced(&self) -> impl Iterator<Item = Url> + use<> {
        let advertised = self.advertised();
        let bridge = self
            .bridge_url()
            .filter(|url| Some(url) != advertised.as_ref());
        [self.balancer(), advertised, bridge].into_iter().flatten()
    }

    /// Where real nodes reach the API.
    fn bridge_url(&self) -> Option<Url> {
        Some(self.balancer()?.with_host(self.subnets()?.gateway()))
    }

    /// Where clients reach the API whichever master is up; `None` where there is only a store.
    pub fn balancer(&self) -> Option<Url> {
        (!self.definition.store_only).then(|| Url::loopback(true, self.definition.port_base))
    }

    /// Where others than this machine reach the API: through the balancer too, for an address has one port
    /// in a service.
    pub fn advertised(&self) -> Option<Url> {
        let Some(address) = self.definition.advertise_address else {
            return self.bridge_url();
        };
        Some(self.balancer()?.with_host(address))
    }

    /// Whether masters run controllers: only then is there what these make.
    pub fn has_controllers(&self) -> bool {
        let key = "enable-controllers";
        let given = ServerConfig::setting(key).zip(self.definition.settings.get(key));
        given.is_none_or(|(setting, value)| setting.normalize(value.clone()) != "false")
    }

    /// How kubectl reaches the cluster.
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.join("kubeconfig")
    }

    /// What other kubeconfigs are given: the way to whichever master is up, then one to each.
    ///
    /// # Errors
    /// If a certificate cannot be read.
    pub fn entries(&self) -> Result<Vec<Entry>, LocalError> {
        super::kubeconfig::entries(self)
    }

    /// The authority of the certificates that clients of the API see and show.
    pub fn api_authority(&self) -> PathBuf {
        self.pki().join("api-ca.crt")
    }

    /// The certificate of the API's administrator.
    pub fn api_admin(&self) -> Pair {
        Pair::at(&self.pki(), "api-admin")
    }

    fn url(&self, master: u16, offset: u16) -> Url {
        let port = self.definition.port_base + PORTS_PER_MASTER * master + offset;
        Url::loopback(!self.definition.insecure, port)
    }

    fn pki(&self) -> PathBuf {
        self.dir.join("pki")
    }
}

/// The directory of a cluster as processes elsewhere find it; made if it is not there.
pub(super) fn directory(data: &Path) -> Result<PathBuf, LocalError> {
    files::private_dir(data).map_err(LocalError::io("create", data))?;
    data.canonicalize().map_err(LocalError::io("open", data))
}

fn read_definition(dir: &Path) -> Result<Option<Definition>, LocalError> {
    let path = dir.join(DEFINITION);
    match fs::read(&path) {
        Ok(bytes) => Definition::read(&path, &bytes).map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(LocalError::io("read", &path)(error)),
    }
}

/// The directory of a user's own cluster.
pub fn default_dir() -> Result<PathBuf, LocalError> {
    let state = std::env::var_os("XDG_STATE_HOME").filter(|dir| !dir.is_empty());
    let state = state.map(PathBuf::from).or_else(|| {
        let home = std::env::var_os("HOME").filter(|dir| !dir.is_empty())?;
        Some(PathBuf::from(home).join(".local/state"))
    });
    let state = state.ok_or(LocalError::NoHome)?;
    Ok(state.join("trireme/dev"))
}

/// The name of a cluster's cgroup and the alias of its link, derived from its directory.
pub(super) fn cluster_id(dir: &Path) -> String {
    let hash = digest(&SHA256, dir.as_os_str().as_encoded_bytes());
    format!("trireme-dev-{}", hex::encode(&hash.as_ref()[..6]))
}

/// The directory as processes elsewhere find it.
fn manifests_dir(dir: &Path, definition: &Definition) -> Result<PathBuf, LocalError> {
    if definition.store_only {
        let why = "--store-only serves no API: remove it or --manifests";
        return Err(LocalError::Options(why.into()));
    }
    let found = dir.canonicalize().map_err(LocalError::io("open", dir))?;
    match found.is_dir() {
        true => Ok(found),
        false => Err(LocalError::Options(format!(
            "--manifests {} is not a directory",
            dir.display()
        ))),
    }
}

#[cfg(test)]
mod tests;
