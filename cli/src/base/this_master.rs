//! The master on this machine, for commands that are given no other cluster.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use deploy::config::ServerConfig;
use deploy::config::values::Url;
use deploy::master::{self, CONFIG_FILE};

use crate::base::access::Cluster;
use crate::base::run;
use crate::cli::{Connection, MACHINE_DIR};

/// A master's directory and settings.
pub(crate) struct ThisMaster {
    pub(crate) dir: PathBuf,
    pub(crate) config: ServerConfig,
}

impl ThisMaster {
    /// The master in the default directory, if there is one.
    pub(crate) fn find() -> Result<Option<ThisMaster>> {
        ThisMaster::find_in(Path::new(MACHINE_DIR))
    }

    /// The master in `dir`, if there is one.
    pub(crate) fn find_in(dir: &Path) -> Result<Option<ThisMaster>> {
        is_in(dir).then(|| ThisMaster::open(dir)).transpose()
    }

    /// The master in `dir`.
    pub(crate) fn open(dir: &Path) -> Result<ThisMaster> {
        if !is_in(dir) {
            let dir = dir.display();
            return Err(anyhow!(
                "there is no master in {dir}: run this on a master, or pass its directory with --dir"
            ));
        }
        let config = master::settings(dir).with_context(|| {
            format!(
                "cannot read the settings of the master in {}",
                dir.display()
            )
        })?;
        Ok(ThisMaster {
            dir: dir.to_path_buf(),
            config,
        })
    }

    /// The variables of this command, and after them those of the master's `server.env`, which therefore win.
    pub(crate) fn environment(&self) -> Result<Vec<(String, String)>> {
        Ok([run::environment(), master::environment(&self.dir)?].concat())
    }

    /// The endpoints of its store, with the administrator's credentials.
    pub(crate) fn connection(&self) -> Connection {
        let urls = self.config.store.advertise_client_urls.iter();
        if let Some(data) = self.dev_dir() {
            return Connection {
                endpoints: urls.map(Url::to_string).collect(),
                data: Some(data.to_path_buf()),
                ..Connection::default()
            };
        }
        let file = |name: &str| Some(self.dir.join("pki").join(name));
        Connection {
            endpoints: urls.map(Url::to_string).collect(),
            cacert: file("ca.crt"),
            cert: file("admin.crt"),
            key: file("admin.key"),
            ..Connection::default()
        }
    }

    /// The master's own kubeconfig, with the administrator's credentials.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        match self.dev_dir() {
            Some(data) => data.join("kubeconfig"),
            None => master::local_kubeconfig(&self.dir),
        }
    }

    /// The API, as the administrator.
    pub(crate) async fn cluster(&self) -> Result<Cluster> {
        Cluster::open(&[self.kubeconfig()], None).await
    }

    /// The masters of `trireme dev` share the credentials in their cluster's directory.
    fn dev_dir(&self) -> Option<&Path> {
        let parent = self.dir.parent()?;
        (!self.dir.join("pki").exists() && parent.join("etcdctl.env").exists()).then_some(parent)
    }
}

/// Settings that cannot be read count as present, so that the reason is reported.
fn is_in(dir: &Path) -> bool {
    let found = dir.join(CONFIG_FILE).metadata();
    !found.is_err_and(|error| error.kind() == ErrorKind::NotFound)
}
