//! A small operator for `trireme-chaos perturb`. It is correct unless its argument names a planted bug.
//!
//! A Widget has `spec.size` shards, which it owns, and one licence, which the operator must delete itself. Shards
//! change under a lock. All three are ConfigMaps.

mod cache;
mod election;
mod reconcile;

use std::path::PathBuf;
use std::sync::LazyLock;

use anyhow::Result;
use chaos::kubernetes::resource::{CONFIG_MAPS, Resource};
use chaos::kubernetes::servers::{BACKOFF, Servers};
use clap::{Parser, ValueEnum};
use tokio::sync::Notify;
use tokio::time::sleep;

use cache::Cache;
use reconcile::Reconciler;

static NAMESPACE: LazyLock<String> =
    LazyLock::new(|| std::env::var("CHAOS_NAMESPACE").unwrap_or_else(|_| "default".into()));
const WIDGETS: Resource = Resource::namespaced("example.com/v1", "widgets");

#[derive(Parser)]
struct Options {
    bug: Option<Bug>,
    #[arg(long, env)]
    kubeconfig: PathBuf,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Bug {
    /// Never takes over the lock of an earlier process.
    HeldLock,
    /// Repeats a create with `generateName` whose outcome is unknown.
    BlindRetry,
    /// Deletes shards by the size in its cache.
    StaleList,
    /// Creates another licence if its cache does not show the first within a second.
    ImpatientCreate,
    /// Deletes a licence only when it sees the Widget's DELETED event.
    EdgeTriggered,
    /// Deletes without a precondition on the UID.
    UnfencedDelete,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let options = Options::parse();
    let seams = seams::Seams::real();
    let api = Servers::from_kubeconfig(&options.kubeconfig, None, &[], &seams, &seams.tasks())?;
    let identity = std::process::id().to_string();
    let lease = election::acquire(&api, &identity).await;
    let changed = Notify::new();
    let widgets = Cache::load(&api, WIDGETS).await?;
    let config_maps = Cache::load(&api, CONFIG_MAPS).await?;
    let reconciler = Reconciler {
        api: &api,
        bug: options.bug,
        identity: &identity,
        widgets: &widgets,
        config_maps: &config_maps,
    };
    let work = async {
        loop {
            let mut backoff = BACKOFF;
            while let Err(error) = reconciler.reconcile().await {
                eprintln!("reconcile failed: {error:#}");
                sleep(backoff.next_exact()).await;
            }
            changed.notified().await;
        }
    };
    tokio::select! {
        result = work => result,
        result = election::renew(&api, lease) => result,
        result = widgets.follow(&api, &changed) => result,
        result = config_maps.follow(&api, &changed) => result,
    }
}
