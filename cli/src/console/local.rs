//! The cluster's directory on this machine, if the user can read one: that of `trireme dev`, or of a master. It has the
//! credentials for the store, which no kubeconfig has.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::base::access::Cluster;
use crate::base::client::Client;
use crate::base::this_master::ThisMaster;
use crate::cli::MACHINE_DIR;
use crate::commands::status;

#[derive(Default)]
pub(super) struct Local {
    store: Option<Client>,
    dev: Option<PathBuf>,
    api_url: Option<String>,
}

impl Local {
    /// Looks in `data`, beside the kubeconfigs, and in the default directories.
    pub(super) async fn find(
        cluster: &Cluster,
        data: Option<&Path>,
        kubeconfigs: &[PathBuf],
    ) -> Result<Local> {
        if let Some(dir) = data {
            return Local::at(cluster, dir).await.with_context(|| {
                format!(
                    "{} is not the directory of the kubeconfig's cluster",
                    dir.display()
                )
            });
        }
        let beside = kubeconfigs.iter().filter_map(|path| path.parent());
        let defaults = [local::default_dir().ok(), Some(MACHINE_DIR.into())];
        let defaults = defaults.iter().flatten().map(PathBuf::as_path);
        for dir in beside.chain(defaults).collect::<Vec<_>>() {
            if let Some(local) = Local::at(cluster, dir).await {
                return Ok(local);
            }
        }
        Ok(Local::default())
    }

    /// A directory belongs to the cluster if its own kubeconfig trusts the same authority.
    async fn at(cluster: &Cluster, dir: &Path) -> Option<Local> {
        let (connection, kubeconfig) = status::of_dir(dir)?;
        let own = Cluster::open(&[kubeconfig?], None).await.ok()?;
        if own.authority().ok()?? != cluster.authority().ok()?? {
            return None;
        }
        let store = Client::new(&connection).and_then(|client| client.impatient());
        let master = ThisMaster::open(dir).ok();
        let api_url = master
            .as_ref()
            .and_then(|master| master.config.api.advertise_api_urls.first());
        Some(Local {
            api_url: api_url.map(ToString::to_string),
            store: store.ok(),
            dev: connection.data,
        })
    }

    pub(super) fn store(&self) -> Option<&Client> {
        self.store.as_ref()
    }

    /// The own URL of the master on this machine.
    pub(super) fn api_url(&self) -> Option<&str> {
        self.api_url.as_deref()
    }

    /// The directory, if this is a cluster of `trireme dev`.
    pub(super) fn dev(&self) -> Option<&Path> {
        self.dev.as_deref()
    }
}
