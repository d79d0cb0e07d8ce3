//! Copies of the DNS state, which serve a restart without the API.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use seams::{Disk, RealDisk};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::config::Config;
use crate::context::Context;
use crate::files;
use crate::network::retry;
pub(super) use crate::run_state::{DNS_ADDRESSES as ADDRESSES, DNS_ZONE as ZONE};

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
    let path = path(&ctx.config, name);
    let read = move || io::Result::Ok(client::from_slice(&std::fs::read(path)?)?);
    match ctx.tasks.blocking(read).await {
        Ok(value) => Some(value),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(%error, file = name, "cannot read the saved DNS state");
            None
        }
    }
}

/// Saves what `snapshot` returns, retrying until it succeeds.
pub(super) async fn save<T>(ctx: &Context, name: &str, snapshot: impl Fn() -> T)
where
    T: Serialize + Send + 'static,
{
    retry(ctx, "save the DNS state", || {
        let (path, value) = (path(&ctx.config, name), snapshot());
        ctx.tasks.blocking(move || {
            files::create_dirs(&seams::disk::parent(&path), 0o700)?;
            RealDisk.write_atomic(&path, &serde_json::to_vec(&value)?)
        })
    })
    .await;
}

pub(super) async fn save_changes<T>(ctx: Context, name: &'static str, mut value: watch::Receiver<T>)
where
    T: Clone + Serialize + Send + Sync + 'static,
{
    while value.changed().await.is_ok() {
        save(&ctx, name, || value.borrow().clone()).await;
    }
}
