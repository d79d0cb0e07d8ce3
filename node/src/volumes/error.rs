//! Volume errors. Events and container statuses quote them.

use std::io;

use super::certificates::CertificateError;
use super::csi::Failure;
use super::ledger::OverLimit;
use super::plan::MAX_MOUNTS;
use crate::downward::DownwardError;
use crate::objects::ObjectError;

/// A failed operation on a pod's volumes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error("MountVolume.SetUp failed for volume {volume:?} : {cause}")]
    SetUp { volume: String, cause: Cause },
    #[error("cannot access the record of the pod's volumes: {0}")]
    Record(Cause),
    #[error("cannot find volume {volume:?} to mount into container {container:?}")]
    Missing { volume: String, container: String },
    #[error("the pod has more than {MAX_MOUNTS} volumes and subPath mounts")]
    TooManyMounts,
    /// A `volumeMount` that cannot be honored.
    #[error("{0}")]
    Mount(String),
    #[error(
        "failed to prepare subPath for volumeMount {volume:?} of container {container:?}: {cause}"
    )]
    SubPath {
        volume: String,
        container: String,
        cause: Cause,
    },
    #[error("failed to tear down the pod's volumes: {0}")]
    TearDown(io::Error),
    #[error(transparent)]
    Csi(Failure),
}

impl VolumeError {
    pub(super) fn set_up(volume: &str) -> impl FnOnce(Cause) -> Self {
        |cause| match cause {
            Cause::Csi(failure) => Self::Csi(failure),
            cause => Self::SetUp {
                volume: volume.into(),
                cause,
            },
        }
    }
}

/// The reason for the failure of one volume.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Cause {
    #[error(transparent)]
    Object(#[from] ObjectError),
    #[error(transparent)]
    Downward(#[from] DownwardError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Csi(#[from] Failure),
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error("combination of signerName and labelSelector matched zero ClusterTrustBundles")]
    NoTrustBundle,
    #[error("failed to fetch {what} from API server: {message}")]
    Api { what: String, message: String },
    #[error("Trireme does not support {0}")]
    Unsupported(String),
    /// The spec, or what it references, does not describe a usable volume.
    #[error("{0}")]
    Invalid(String),
    #[error("volume uses the ReadWriteOncePod access mode and is already in use by another pod")]
    InUse,
    #[error("the pod's volumes are being torn down")]
    Closed,
}
