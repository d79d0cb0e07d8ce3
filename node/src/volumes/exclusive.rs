//! ReadWriteOncePod for volumes without a CSI driver; `csi` has its own records. The scheduler's check misses a pod
//! that the API has lost, by a forced deletion or a restore, and that is still stopping.

use std::io;
use std::path::Path;

use client::View;
use node_base::files::if_exists;
use node_base::state_file::StateFile;
use seams::lock;

use super::state::{PodState, Record, record_path};
use super::{Cause, Volumes};

impl Volumes {
    /// Makes the pod the only user of a PersistentVolume until its tear-down.
    pub(super) async fn reserve(&self, state: &PodState, volume: &str) -> Result<(), Cause> {
        let pod = state.pod();
        let own = record_path(&self.ctx.config, pod.uid());
        let name = volume.to_owned();
        // After a restart of the agent, a pod that is stopping has only its record.
        let is_recorded = self
            .ctx
            .tasks
            .blocking(move || is_in_other_record(&own, &name))
            .await?;
        let pods = lock(&self.pods);
        let mut others = pods.iter().filter(|(uid, _)| *uid != pod.uid());
        if is_recorded || others.any(|(_, other)| lock(&other.reserved).contains(volume)) {
            return Err(Cause::InUse);
        }
        lock(&state.reserved).insert(volume.into());
        Ok(())
    }
}

fn is_in_other_record(own: &Path, volume: &str) -> io::Result<bool> {
    for entry in if_exists(seams::disk::parent(own).read_dir())?
        .into_iter()
        .flatten()
    {
        let path = entry?.path();
        if path == own || path.extension() != own.extension() {
            continue;
        }
        let record: Record = StateFile::new(path).read()?.unwrap_or_default();
        if record
            .volumes
            .values()
            .any(|one| one.persistent_volume.as_deref() == Some(volume))
        {
            return Ok(true);
        }
    }
    Ok(false)
}
