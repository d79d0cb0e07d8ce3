//! `NodeGetVolumeStats`. `volumes::usage` decides when to call it, and keeps the result.

use std::path::Path;

use super::Csi;
use super::proto::volume_usage::Unit;
use super::proto::{NodeGetVolumeStatsRequest, VolumeUsage, node_rpc};
use crate::stats::storage::{Filesystem, Usage};

impl Csi {
    /// The usage of a pod's volume, if its driver reports it.
    pub(in crate::volumes) async fn usage(&self, uid: &str, path: &Path) -> Option<Filesystem> {
        let volume = self.published(uid, path).await?;
        if !volume.client.supports(node_rpc::Type::GetVolumeStats) {
            return None;
        }
        let request = NodeGetVolumeStatsRequest {
            volume_id: volume.handle,
            volume_path: volume.path.to_string_lossy().into(),
            staging_target_path: volume
                .staging_path
                .unwrap_or_default()
                .to_string_lossy()
                .into(),
        };
        match volume.client.stats(request).await {
            Ok(response) => filesystem(&response.usage),
            Err(error) => {
                tracing::debug!(volume = volume.volume_name, %error, "cannot get statistics from the CSI driver");
                None
            }
        }
    }
}

/// `None` without a valid figure in bytes. Block volumes and many network file systems have no inodes.
fn filesystem(usage: &[VolumeUsage]) -> Option<Filesystem> {
    let figures = |unit: Unit| {
        let one = usage.iter().find(|one| one.unit() == unit)?;
        let valid = |figure: i64| u64::try_from(figure).ok();
        Some((valid(one.total)?, valid(one.available)?, valid(one.used)?))
    };
    let (capacity, available, bytes) = figures(Unit::Bytes)?;
    let (inodes, inodes_free, inodes_used) = figures(Unit::Inodes).unwrap_or_default();
    let used = Usage::new(bytes, inodes_used);
    Some(Filesystem {
        capacity,
        available,
        inodes,
        inodes_free,
        used,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_required_and_nonsense_is_left_out() {
        let usage = |unit: Unit, total| VolumeUsage {
            unit: unit.into(),
            total,
            available: 2,
            used: 1,
        };
        let both = filesystem(&[usage(Unit::Inodes, 4), usage(Unit::Bytes, 3)]).unwrap();
        assert_eq!(
            (both.capacity, both.available, both.used.bytes, both.inodes),
            (3, 2, 1, 4)
        );
        assert_eq!(filesystem(&[usage(Unit::Bytes, 3)]).unwrap().inodes, 0);
        assert_eq!(filesystem(&[usage(Unit::Bytes, -1)]), None);
        assert_eq!(filesystem(&[usage(Unit::Unknown, 3)]), None);
    }
}
