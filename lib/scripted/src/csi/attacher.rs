//! Attaches and detaches volumes as their VolumeAttachments say.

use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::errors::{is_conflict, is_not_found};
use client::remote::{Config, ConfigError, Remote};
use futures::TryStreamExt;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::api::{Api, ListParams, Patch, PatchParams, WatchEvent, WatchParams};
use seams::{Backoff, Seams, Tasks, lock};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::{DRIVER, Storage};
use crate::Server;

const FINALIZER: &str = "scripted.trireme.io/attacher";
/// The time after which it lists again at the next server, since a partitioned one may hang.
const RELIST_INTERVAL: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// Runs until it is dropped.
pub struct Attacher {
    last_error: Arc<Mutex<Option<String>>>,
    _server: Server,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Api(#[from] kube::Error),
}

struct Controller {
    storage: Storage,
    kubeconfig: PathBuf,
    servers: Vec<String>,
    last_error: Arc<Mutex<Option<String>>>,
}

impl Attacher {
    /// Uses the URLs in `servers` in turn or, if there are none, the kubeconfig's server.
    pub fn start(
        storage: &Storage,
        kubeconfig: &Path,
        servers: Vec<String>,
    ) -> io::Result<Attacher> {
        let controller = Controller {
            storage: storage.clone(),
            kubeconfig: kubeconfig.into(),
            servers,
            last_error: Arc::default(),
        };
        let last_error = controller.last_error.clone();
        let server = Server::start(None, Vec::new())?;
        server.spawn(controller.run());
        Ok(Attacher {
            last_error,
            _server: server,
        })
    }

    /// The last failure that it retried.
    pub fn last_error(&self) -> Option<String> {
        lock(&self.last_error).clone()
    }
}

impl Controller {
    async fn run(mut self) {
        let (seams, mut backoff) = (Seams::real(), BACKOFF);
        loop {
            let tasks = seams.tasks();
            let ended = timeout(RELIST_INTERVAL, self.follow(&seams, &tasks)).await;
            tasks.cancel();
            match ended {
                Ok(result) => {
                    *lock(&self.last_error) = result.err().map(|error| error.to_string());
                    sleep(backoff.next_exact()).await;
                }
                Err(_) => backoff.reset(),
            }
            if !self.servers.is_empty() {
                self.servers.rotate_left(1);
            }
        }
    }

    /// Lists and watches. The kubeconfig is read each time, since its certificates may be rotated.
    async fn follow(&self, seams: &Seams, tasks: &Tasks) -> Result<(), Error> {
        let mut config = Config::kubeconfig(&self.kubeconfig, None, &*seams.disk)?;
        if !self.servers.is_empty() {
            config.servers.clone_from(&self.servers);
        }
        let transport = client::transport::transport(Remote::new(&config, seams, tasks)?);
        let api = Api::<VolumeAttachment>::all(kube::Client::new(transport, "default"));
        let list = api.list(&ListParams::default()).await?;
        for attachment in &list.items {
            unless_outdated(self.reconcile(&api, attachment).await)?;
        }
        let (params, version) = (
            WatchParams::default(),
            list.metadata.resource_version.unwrap_or_default(),
        );
        let mut events = pin!(api.watch(&params, &version).await?);
        while let Some(event) = events.try_next().await? {
            if let WatchEvent::Added(attachment) | WatchEvent::Modified(attachment) = event {
                unless_outdated(self.reconcile(&api, &attachment).await)?;
            }
        }
        Ok(())
    }

    /// The finalizer is stored before the attach and removed after the detach, so the object covers both.
    async fn reconcile(
        &self,
        api: &Api<VolumeAttachment>,
        attachment: &VolumeAttachment,
    ) -> kube::Result<()> {
        let VolumeAttachment {
            metadata,
            spec,
            status,
        } = attachment;
        let volume = spec.source.persistent_volume_name.as_deref();
        let Some(volume) = volume.filter(|_| spec.attacher == DRIVER) else {
            return Ok(());
        };
        let (name, params) = (
            metadata.name.as_deref().unwrap_or_default(),
            PatchParams::default(),
        );
        if metadata.deletion_timestamp.is_some() {
            self.storage.detach(volume, &spec.node_name);
            let release = json!({"metadata": {"finalizers": null}});
            api.patch(name, &params, &if_unchanged(attachment, release))
                .await?;
        } else if !status.as_ref().is_some_and(|status| status.attached) {
            let hold = json!({"metadata": {"finalizers": [FINALIZER]}});
            let held = api
                .patch(name, &params, &if_unchanged(attachment, hold))
                .await?;
            let context = self.storage.attach(volume, &spec.node_name);
            let report = json!({"status": {"attached": true, "attachmentMetadata": context}});
            api.patch_status(name, &params, &if_unchanged(&held, report))
                .await?;
        }
        Ok(())
    }
}

fn if_unchanged(attachment: &VolumeAttachment, mut patch: Value) -> Patch<Value> {
    patch["metadata"]["resourceVersion"] = json!(attachment.metadata.resource_version);
    Patch::Merge(patch)
}

/// An object that has changed comes again in the watch.
fn unless_outdated(result: kube::Result<()>) -> kube::Result<()> {
    match result {
        Err(error) if is_conflict(&error) || is_not_found(&error) => Ok(()),
        other => other,
    }
}
