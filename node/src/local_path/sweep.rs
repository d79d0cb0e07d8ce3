//! Gives up kept directories, oldest first, by the rules of `retention`.

use std::fs::File;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use client::local_path::{KEPT, RETENTION_KEY, RETENTION_MAP, RETENTION_NAMESPACE};
use client::{EventType, Informer, View};
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::Api;
use node_base::files::if_exists;
use seams::{Duty, Evidence};
use tokio::time::{Instant, sleep, timeout};

use super::directories::{self, Record};
use super::{LocalPath, Work, call, proof, retention};
use crate::eviction::is_same_disk;
use crate::stats::disk::filesystem;

/// The interval at which ages, the retention and the Node's list are checked.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which free space is checked while any directory is kept.
const SPACE_INTERVAL: Duration = Duration::from_secs(1);
/// A restart of the agent prolongs the keeping by up to this.
const CLOCK_INTERVAL: Duration = Duration::from_secs(60);
/// A disk that fills up cannot wait long for the API.
const URGENT_TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const DUTY: Duty = Duty::new("kept-volumes", "check the kept volumes").quiet();

impl LocalPath {
    pub(super) async fn sweep_periodically(&self, node: &Informer<Node>, evidence: &Evidence) {
        // A sweep has no deadline, since it may erase a volume of any size.
        evidence.succeeded();
        let mut saved = Instant::now();
        loop {
            evidence.record(&self.sweep(node).await);
            if self.has_kept() && saved.elapsed() >= CLOCK_INTERVAL {
                saved = Instant::now();
                if let Err(error) = self.on_disk(|disk| disk.save_clock()).await {
                    tracing::warn!(%error, "cannot record the age of the kept volumes");
                }
            }
            sleep(self.context.seams.clock.until_tick(SWEEP_INTERVAL)).await;
        }
    }

    /// Apart from the sweep, which may wait for the API.
    pub(super) async fn watch_space(&self) {
        let mut kept = self.has_kept.subscribe();
        while kept.wait_for(|has_kept| *has_kept).await.is_ok() {
            self.make_room().await;
            sleep(self.context.seams.clock.until_tick(SPACE_INTERVAL)).await;
        }
    }

    /// Erases kept directories while their file system is short of space or inodes.
    pub(crate) async fn make_room(&self) {
        if self.has_kept()
            && let Err(error) = self.try_make_room().await
        {
            tracing::warn!(%error, "cannot free the space of the kept volumes");
        }
    }

    /// How long directories are kept; `None` if the masters do not say.
    pub(super) async fn retention(&self) -> Option<Duration> {
        let maps = Api::<ConfigMap>::namespaced(self.context.client.clone(), RETENTION_NAMESPACE);
        let map = call(maps.get(RETENTION_MAP)).await.inspect_err(|error| {
            tracing::debug!(%error, "cannot read the retention of deleted volumes");
        });
        client::local_path::parse_retention(map.ok()?.data?.get(RETENTION_KEY)?)
    }

    /// Forgets the record of a volume that has returned. Returns whether the volume is still deleted.
    pub(super) async fn check_deleted(&self, name: &str) -> io::Result<bool> {
        let volume = self.volume(name).await?;
        let (node, directory) = (&self.context.config.name, self.disk.root.join(name));
        if volume.is_none() || proof::check_reclaimable(volume.as_ref(), node, &directory).is_ok() {
            return Ok(true);
        }
        let name = name.to_string();
        self.on_disk(move |disk| directories::forget(&disk.root, &name))
            .await?;
        Ok(false)
    }

    async fn sweep(&self, node: &Informer<Node>) -> io::Result<()> {
        let emptied = self.on_disk(|disk| disk.empty_trash()).await;
        let records = self.records().await?;
        let listing = directories::listing(&records);
        let node = node.get("", &self.context.config.name);
        if node.is_some_and(|node| node.annotation(KEPT) != Some(listing.as_str())) {
            self.queue.add(Work::Announce);
        }
        if !self.is_verified.load(Ordering::Relaxed) {
            for record in &records {
                self.check_deleted(&record.name).await?;
            }
            self.is_verified.store(true, Ordering::Relaxed);
        }
        if records.is_empty() {
            return emptied;
        }
        let Some(period) = self.retention().await else {
            return emptied;
        };
        for record in records {
            let (age, now) = (self.disk.age(&record), self.context.now());
            if retention::is_expired(age, &record.volume.deleted, now, period)
                && self.check_deleted(&record.name).await?
            {
                let _turn = self.erasing.lock().await;
                self.give_up(record, EventType::Normal, "its time is over")
                    .await;
            }
        }
        emptied
    }

    async fn try_make_room(&self) -> io::Result<()> {
        if !self.is_short().await? {
            return Ok(());
        }
        let _turn = self.erasing.lock().await;
        // A caller that gave up waiting may have left an erasure in progress. The sweep reports failures.
        let _ = self.on_disk(|disk| disk.empty_trash()).await;
        let mut is_offline = false;
        for record in self.records().await? {
            if !self.is_short().await? {
                break;
            }
            if !is_offline {
                match timeout(URGENT_TIMEOUT, self.check_deleted(&record.name)).await {
                    Ok(Ok(true)) => {}
                    Ok(Ok(false)) => continue,
                    _ => is_offline = true,
                }
            }
            // This agent ends a record before it mounts the directory. An older one that ran meanwhile did not.
            if is_offline && !self.is_verified.load(Ordering::Relaxed) {
                break;
            }
            let why = "its file system is running short";
            if self.give_up(record, EventType::Warning, why).await && self.is_short().await? {
                // Some file systems report freed blocks only after their next commit.
                self.on_disk(|disk| Ok(rustix::fs::syncfs(File::open(&disk.root)?)?))
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns whether the directory was erased. A failure does not hold up the others.
    async fn give_up(&self, record: Record, kind: EventType, why: &str) -> bool {
        let (volume, claim) = (record.name.clone(), record.volume.claim.clone());
        let result = self.on_disk(move |disk| disk.give_up(&record)).await;
        match &result {
            Ok(false) => {}
            Ok(true) => {
                tracing::info!(volume, claim, why, "erased a deleted volume");
                let message = format!("Erased the deleted volume {volume} of claim {claim}: {why}");
                self.context.node_event(kind, "KeptVolumeErased", message);
                self.queue.add(Work::Announce);
            }
            Err(error) => tracing::warn!(volume, %error, "cannot erase a deleted volume"),
        }
        result.unwrap_or(false)
    }

    async fn is_short(&self) -> io::Result<bool> {
        let master_dir = self.context.config.master_data_dir.clone();
        let measured = self.on_disk(move |disk| {
            let has_master = master_dir.is_some_and(|dir| is_same_disk(&dir, &disk.root));
            Ok((if_exists(filesystem(&disk.root))?, has_master))
        });
        let (disk, has_master) = measured.await?;
        Ok(disk.is_some_and(|disk| self.floor.is_crossed(&disk, has_master)))
    }

    fn has_kept(&self) -> bool {
        *self.has_kept.borrow()
    }
}
