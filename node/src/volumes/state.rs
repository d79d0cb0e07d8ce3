//! The state of one pod's volumes, and its record in `run_dir`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind::InvalidData};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};

use client::{Subscription, View};
use k8s_openapi::api::core::v1::Pod;
use node_base::config::Config;
use node_base::context::Context;
use node_base::run_state;
use node_base::state_file::StateFile;
use seams::{Tasks, lock};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, OnceCell, OwnedMutexGuard, watch};
use tokio_util::sync::CancellationToken;

use super::certificates::{Credential, Latest};
use super::lazy_watch::Watch;
use super::ledger::Ledger;
use super::tokens::Token;
use super::trust_bundles::Bundle;
use super::usage::Gauge;
use super::{Cause, handles};

/// A volume that containers can mount.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ReadyVolume {
    pub(super) path: PathBuf,
    pub(super) is_mount: bool,
    /// The agent manages the ownership and labels of its files.
    pub(super) is_managed: bool,
    pub(super) is_read_only: bool,
    /// A raw block volume: `path` is a link to its device.
    pub(super) is_block: bool,
    /// The supplemental group that its PersistentVolume asks for.
    pub(super) group: Option<i64>,
    /// The name of its PersistentVolume.
    pub(super) persistent_volume: Option<String>,
    pub(super) csi_driver: Option<String>,
}

impl ReadyVolume {
    /// Not an inline CSI volume without a mount, whose directory the runtime may have to create.
    pub(super) fn can_vanish(&self) -> bool {
        match self.persistent_volume {
            Some(_) => self.is_mount || self.csi_driver.is_some(),
            None => self.is_mount && !self.is_managed,
        }
    }

    pub(super) fn exists(&self) -> io::Result<bool> {
        // `stat` would hang on the mount of a dead server.
        Ok(handles::is_mount_point(&self.path)? || (!self.is_mount && self.path.try_exists()?))
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    pub(super) volumes: BTreeMap<String, ReadyVolume>,
    pub(super) tokens: BTreeMap<String, Token>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) certificates: BTreeMap<String, Credential>,
}

pub(super) fn record_path(config: &Config, uid: &str) -> PathBuf {
    config
        .run_dir
        .join(run_state::VOLUMES)
        .join(format!("{uid}.json"))
}

/// Exclusive access to a pod's volume directories. Blocking work owns the guard, because it goes on
/// when its caller is cancelled.
pub(super) type DiskGuard = OwnedMutexGuard<()>;

pub(super) struct PodState {
    tasks: Tasks,
    record_path: PathBuf,
    pod: Mutex<Arc<Pod>>,
    disk: Arc<tokio::sync::Mutex<()>>,
    adopted: OnceCell<()>,
    /// By volume name.
    pub(super) gauges: Mutex<BTreeMap<String, Arc<Gauge>>>,
    pub(super) record: Mutex<Record>,
    /// The PersistentVolumes that no other pod may use.
    pub(super) reserved: Mutex<BTreeSet<String>>,
    pub(super) ledger: Mutex<Ledger>,
    /// Held by the one volume whose large sources are in memory.
    pub(super) large_sources: Arc<tokio::sync::Mutex<()>>,
    /// Wakes the task that refreshes projected volumes.
    pub(super) changed: Arc<Notify>,
    pub(super) trust_bundles: OnceLock<(Arc<Watch<Bundle>>, Subscription)>,
    /// The `podCertificate` sources that have a task, by their key in the record.
    pub(super) certificates: Mutex<BTreeMap<String, watch::Receiver<Latest>>>,
    pub(super) is_refreshing: AtomicBool,
    /// Cancelled when the tear-down begins.
    pub(super) closed: CancellationToken,
}

impl PodState {
    /// `previous` is the state of an unfinished tear-down, whose work may still be running.
    pub(super) fn new(ctx: &Context, pod: &Arc<Pod>, previous: Option<&Self>) -> Self {
        Self {
            tasks: ctx.tasks.clone(),
            record_path: record_path(&ctx.config, pod.uid()),
            pod: Mutex::new(pod.clone()),
            disk: previous.map(|one| one.disk.clone()).unwrap_or_default(),
            adopted: OnceCell::new(),
            gauges: Mutex::default(),
            record: Mutex::default(),
            reserved: Mutex::default(),
            ledger: Mutex::default(),
            large_sources: Arc::default(),
            changed: Arc::default(),
            trust_bundles: OnceLock::new(),
            certificates: Mutex::default(),
            is_refreshing: AtomicBool::new(false),
            closed: ctx.tasks.token().child_token(),
        }
    }

    pub(super) fn pod(&self) -> Arc<Pod> {
        lock(&self.pod).clone()
    }

    pub(super) fn update(&self, pod: &Arc<Pod>) {
        let old = std::mem::replace(&mut *lock(&self.pod), pod.clone());
        let (before, after) = (&old.metadata, &pod.metadata);
        if before.labels != after.labels
            || before.annotations != after.annotations
            || old.spec != pod.spec
        {
            self.changed.notify_one();
        }
    }

    pub(super) fn volumes(&self) -> BTreeMap<String, ReadyVolume> {
        lock(&self.record).volumes.clone()
    }

    pub(super) async fn lock_disk(&self) -> Result<DiskGuard, Cause> {
        let guard = self.disk.clone().lock_owned().await;
        if self.closed.is_cancelled() {
            return Err(Cause::Closed);
        }
        Ok(guard)
    }

    /// Runs blocking work on the pod's directories, unless the tear-down has begun.
    pub(super) async fn on_disk<T, E>(
        &self,
        work: impl FnOnce() -> Result<T, E> + Send + 'static,
    ) -> Result<T, Cause>
    where
        T: Send + 'static,
        E: Into<Cause>,
    {
        let guard = self.lock_disk().await?;
        let work = move || {
            let _guard = guard;
            work().map_err(Into::into)
        };
        self.tasks.blocking(work).await
    }

    /// Rejects further work and waits for the work that is running.
    pub(super) async fn close(&self) -> DiskGuard {
        self.closed.cancel();
        let guard = self.disk.clone().lock_owned().await;
        *lock(&self.record) = Record::default();
        guard
    }

    /// Loads the record of an earlier agent process, once, without the volumes that have vanished.
    pub(super) async fn adopt(&self) -> Result<(), Cause> {
        let path = self.record_path.clone();
        let load = move || -> io::Result<Record> {
            let mut record: Record = match StateFile::new(path).read() {
                // Set-up is idempotent, so a damaged record only costs requests to the API server.
                Err(error) if error.kind() == InvalidData => Record::default(),
                result => result?.unwrap_or_default(),
            };
            for (name, volume) in std::mem::take(&mut record.volumes) {
                if volume.exists()? {
                    record.volumes.insert(name, volume);
                }
            }
            Ok(record)
        };
        let adopt = || async {
            let record = self.on_disk(load).await?;
            *lock(&self.record) = record;
            Ok(())
        };
        self.adopted.get_or_try_init(adopt).await.copied()
    }

    pub(super) async fn save(self: &Arc<Self>) -> Result<(), Cause> {
        let this = self.clone();
        let save = move || {
            let record = lock(&this.record).clone();
            StateFile::new(this.record_path.clone()).write_unsynced(&record)
        };
        self.on_disk(save).await
    }
}
