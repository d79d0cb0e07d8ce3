//! Copies of the DNS state, which serve a restart without the API.

use std::path::PathBuf;

use node_base::config::Config;
use node_base::context::{Context, saving};
pub(super) use node_base::run_state::{DNS_ADDRESSES as ADDRESSES, DNS_ZONE as ZONE};
use node_base::state_file::StateFile;
use seams::Evidence;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::network::retry;

pub(super) const SETTINGS: &str = "dns-settings.v1.json";

/// The settings survive a reboot, because the API cannot supply them while the ConfigMap is invalid.
pub(super) fn path(config: &Config, name: &str) -> PathBuf {
    match name {
        SETTINGS => config.checkpoints_dir().join(name),
        _ => config.run_dir.join(name),
    }
}

/// Returns `None`, for "not known yet", if there is no readable copy.
pub(super) async fn load<T>(ctx: &Context, name: &str) -> Option<T>
where
    T: DeserializeOwned + Send + 'static,
{
    let file = StateFile::new(path(&ctx.config, name));
    let read = ctx.tasks.blocking(move || file.read()).await;
    read.unwrap_or_else(|error| {
        tracing::warn!(%error, file = name, "cannot read the saved DNS state");
        None
    })
}

/// Saves what `snapshot` returns, retrying until it succeeds.
pub(super) async fn save<T>(
    ctx: &Context,
    name: &str,
    evidence: &Evidence,
    snapshot: impl Fn() -> T,
) where
    T: Serialize + Send + 'static,
{
    retry(ctx, evidence, || {
        let file = StateFile::new(path(&ctx.config, name));
        let value = snapshot();
        ctx.tasks.blocking(move || file.write_synced(&value))
    })
    .await;
}

/// Saves each change of `value` until the agent stops.
pub(super) fn keep<T>(ctx: &Context, name: &'static str, mut value: watch::Receiver<T>)
where
    T: Clone + Serialize + Send + Sync + 'static,
{
    let own = ctx.clone();
    ctx.keep(saving(name), |evidence| async move {
        evidence.succeeded();
        while value.changed().await.is_ok() {
            save(&own, name, &evidence, || value.borrow().clone()).await;
        }
    });
}
