//! The causes of evictions, as the metric `kubelet_evictions` counts them.

use node_base::metrics::EVICTIONS;
use seams::metrics::Counter;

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
        let limits = [Self::EmptyDirLimit, Self::PodLimit, Self::ContainerLimit];
        for cause in Signal::ALL.map(Self::Pressure).into_iter().chain(limits) {
            cause.counter();
        }
    }

    pub(super) fn counter(self) -> Counter {
        EVICTIONS.of(&[match self {
            Self::Pressure(signal) => signal.name(),
            Self::EmptyDirLimit => "emptydirfs.limit",
            Self::PodLimit => "ephemeralpodfs.limit",
            Self::ContainerLimit => "ephemeralcontainerfs.limit",
        }])
    }
}
