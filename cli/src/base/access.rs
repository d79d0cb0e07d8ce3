//! How commands reach the API: a kubeconfig, found as kubectl finds it, and the servers that it leads to.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use api::kubeconfig::{Kubeconfig, Server};
use client::Identity;
use client::remote::{Config, Remote, Source, Timings};
use deploy::master::{KUBECONFIG, check_local_kubeconfig, local_kubeconfig};
use seams::{Seams, Tasks};

/// Whose requests these are, to the API server.
const AGENT: &str = "trireme";

/// The cluster that a kubeconfig leads to. Its connections end with the process.
pub(crate) struct Cluster {
    pub(crate) seams: Seams,
    /// The namespace of the context.
    pub(crate) namespace: Option<String>,
    config: Config,
    /// The server of the context, then others of the same cluster.
    servers: Vec<Server>,
    tasks: Tasks,
}

impl Cluster {
    /// Merges the files as kubectl does, and runs the credential plugin, if there is one.
    ///
    /// A master's local kubeconfig also leads to that master, since its virtual IP or load balancer may be down.
    pub(crate) async fn open(paths: &[PathBuf], context: Option<&str>) -> Result<Cluster> {
        let seams = Seams::real();
        let owner = match (paths, context) {
            ([path], None) => owner(path),
            _ => None,
        };
        owner.map(check_local_kubeconfig).transpose()?;
        let file = Kubeconfig::load(paths, |path| seams.disk.read(path))?;
        let names = Vec::from_iter(paths.iter().map(|path| path.display().to_string()));
        let connection = file.connection(context).with_context(|| names.join(":"))?;
        let mut servers = file.servers(context)?;
        servers[0].url.clone_from(&connection.server);
        let mut urls = HashSet::new();
        servers.retain(|server| urls.insert(server.url.clone()));
        let namespace = connection.namespace.clone();
        let config = Config::from(connection).logged_in(&seams).await?;
        let tasks = seams.tasks();
        let mut cluster = Cluster {
            seams,
            namespace,
            config,
            servers,
            tasks,
        };
        if let Some(url) = owner.and_then(own_url) {
            cluster.add_server(&url);
        }
        Ok(cluster)
    }

    /// The server of the context.
    pub(crate) fn server(&self) -> &str {
        self.config.servers.first().map_or("", String::as_str)
    }

    /// The authority by which its servers are known, in PEM; none if the kubeconfig names none.
    pub(crate) fn authority(&self) -> Result<Option<Vec<u8>>> {
        Ok(match &self.config.ca {
            None => None,
            Some(Source::Bytes(bytes)) => Some(bytes.clone()),
            Some(Source::File(path)) => Some(self.seams.disk.read_text(path)?.into_bytes()),
        })
    }

    /// All servers that the kubeconfig names.
    pub(crate) fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// Adds a server of the same cluster, unless it is known.
    pub(crate) fn add_server(&mut self, url: &str) {
        if self.servers.iter().all(|server| server.url != url) {
            self.servers.push(Server {
                name: url.into(),
                url: url.into(),
            });
        }
    }

    /// A client of all servers, whichever is up.
    pub(crate) fn client(&self) -> Result<kube::Client> {
        let servers = self.servers.iter().map(|server| server.url.clone());
        self.connected(servers.collect(), Timings::default())
    }

    /// A transport over all servers that also finds the masters that come later.
    pub(crate) fn remote(&self) -> Result<Remote> {
        let servers = self.servers.iter().map(|server| server.url.clone());
        let config = self.config_for(servers.collect(), Timings::default());
        let remote = Remote::new(&config, &self.seams, &self.tasks)?;
        remote.follow_masters(config.servers);
        Ok(remote)
    }

    /// A client of one server, which fails soon if that is down.
    pub(crate) fn of_one(&self, url: &str, patience: Duration) -> Result<kube::Client> {
        let timings = Timings {
            connect: patience,
            ..Timings::default()
        };
        self.connected(vec![url.to_string()], timings)
    }

    fn connected(&self, servers: Vec<String>, timings: Timings) -> Result<kube::Client> {
        let config = self.config_for(servers, timings);
        let access = Remote::access(AGENT, &config, &self.seams, &self.tasks)?;
        Ok(access.client(&Identity::Component, None))
    }

    fn config_for(&self, servers: Vec<String>, timings: Timings) -> Config {
        let servers = servers.iter().map(|url| url.trim_end_matches('/').into());
        Config {
            servers: servers.collect(),
            timings,
            ..self.config.clone()
        }
    }
}

/// The directory of the master whose local kubeconfig this is.
fn owner(kubeconfig: &Path) -> Option<&Path> {
    let dir = kubeconfig.parent()?.parent()?;
    (local_kubeconfig(dir) == kubeconfig).then_some(dir)
}

fn own_url(dir: &Path) -> Option<String> {
    let config = deploy::master::settings(dir).ok()?;
    Some(config.api.advertise_api_urls.first()?.to_string())
}

/// The kubeconfig that somebody means: the named one, else those of $KUBECONFIG, else ~/.kube/config, else
/// that of the user's own `trireme dev`, else that of the master on this machine.
pub(crate) fn kubeconfig(named: Option<&Path>) -> Result<Vec<PathBuf>> {
    let own = || {
        let config = PathBuf::from(std::env::var_os("HOME")?).join(".kube/config");
        config.exists().then_some(config)
    };
    let dev = || {
        let config = local::default_dir().ok()?.join("kubeconfig");
        config.exists().then_some(config)
    };
    let master = || {
        // Only root sees the local one; the operator may have shared the other.
        let dir = Path::new(crate::cli::MACHINE_DIR);
        [local_kubeconfig(dir), dir.join(KUBECONFIG)]
            .into_iter()
            .find(|path| path.exists())
    };
    let found = named
        .map(|path| vec![path.to_path_buf()])
        .or_else(from_environment);
    let found = found.or_else(|| own().or_else(dev).or_else(master).map(|path| vec![path]));
    found.context("no kubeconfig found: pass --kubeconfig or set KUBECONFIG")
}

/// The files of $KUBECONFIG, if it names any.
pub(crate) fn from_environment() -> Option<Vec<PathBuf>> {
    let listed = std::env::var_os("KUBECONFIG")?;
    let files = std::env::split_paths(&listed).filter(|path| !path.as_os_str().is_empty());
    Some(Vec::from_iter(files)).filter(|files| !files.is_empty())
}

/// The kubeconfig that entries are merged into: the named one, else the first of $KUBECONFIG, else
/// ~/.kube/config.
pub(crate) fn to_write(named: Option<PathBuf>) -> Result<PathBuf> {
    let listed = || {
        let listed = std::env::var_os("KUBECONFIG")?;
        std::env::split_paths(&listed).find(|path| !path.as_os_str().is_empty())
    };
    let own = || Some(PathBuf::from(std::env::var_os("HOME")?).join(".kube/config"));
    let found = named.or_else(listed).or_else(own);
    found.context("neither KUBECONFIG nor HOME is set: pass --write-kubeconfig=FILE")
}
