//! The causes of evictions, as the metric `kubelet_evictions` counts them.

use seams::metrics::Counter;

use crate::metrics::EVICTIONS;
use crate::resources::thresholds::Signal;

#[derive(Clone, Copy)]
pub(super) enum Cause {
    Pressure(Signal),
    EmptyDirLimit,
    PodLimit,
    ContainerLimit,
}

impl Cause {
    /// Starts all series at zero. Otherwise an alert on their rate would miss the first eviction.
    pub(super) fn declare_all() {
        for cause in [
            Self::Pressure(Signal::Memory),
            Self::Pressure(Signal::AllocatableMemory),
            Self::Pressure(Signal::NodeFsBytes),
            Self::Pressure(Signal::NodeFsInodes),
            Self::Pressure(Signal::ImageFsBytes),
            Self::Pressure(Signal::ImageFsInodes),
            Self::Pressure(Signal::Pids),
            Self::EmptyDirLimit,
            Self::PodLimit,
            Self::ContainerLimit,
        ] {
            cause.counter();
        }
    }

    pub(super) fn counter(self) -> Counter {
        EVICTIONS.of(&[match self {
            Self::Pressure(Signal::Memory) => "memory.available",
            Self::Pressure(Signal::AllocatableMemory) => "allocatableMemory.available",
            Self::Pressure(Signal::NodeFsBytes) => "nodefs.available",
            Self::Pressure(Signal::NodeFsInodes) => "nodefs.inodesFree",
            Self::Pressure(Signal::ImageFsBytes) => "imagefs.available",
            Self::Pressure(Signal::ImageFsInodes) => "imagefs.inodesFree",
            Self::Pressure(Signal::Pids) => "pid.available",
            Self::EmptyDirLimit => "emptydirfs.limit",
            Self::PodLimit => "ephemeralpodfs.limit",
            Self::ContainerLimit => "ephemeralcontainerfs.limit",
        }])
    }
}
