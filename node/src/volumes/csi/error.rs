//! The errors of a volume's steps, and their wording in a pod's events.

use std::io;
use std::path::PathBuf;

use super::plan::Step;
use super::source::Source;
use crate::grpc::CallError;
use crate::plugins::NotRegistered;
use crate::volumes::Cause;

const LIMIT_EXCEEDED: &str = "VolumeAttachmentLimitExceeded";

/// A failed or delayed step, as an event reports it.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Failure {
    pub(crate) reason: &'static str,
    pub(super) message: String,
    /// A normal wait, which is reported only if it lasts.
    pub(super) is_delay: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error(transparent)]
    NotRegistered(#[from] NotRegistered),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Attach(#[from] AttachError),
    #[error(transparent)]
    Conflict(Conflict),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Other(#[from] Cause),
    #[error(transparent)]
    Expansion(Cause),
    #[error("cannot read the CSIDriver object")]
    UnknownSettings,
    #[error(
        "volume mode {mode:?} not supported by driver {driver}; see volumeLifecycleModes of its CSIDriver"
    )]
    LifecycleMode { mode: &'static str, driver: String },
    #[error("NodePublishVolume succeeded without creating {}", .0.display())]
    NoTarget(PathBuf),
    #[error("the mount at {} has vanished, and NodePublishVolume did not restore it; delete the pod", .0.display())]
    NotRestored(PathBuf),
    #[error("cannot apply fsGroup: {0}")]
    Ownership(io::Error),
    #[error("cannot save the volume's record: {0}")]
    Record(io::Error),
    #[error("still waiting for {0}")]
    Unfinished(&'static str),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum AttachError {
    #[error("the Node's status.volumesInUse does not list the volume yet")]
    NotInUse,
    #[error("the volume is not attached yet; see VolumeAttachment {0}")]
    NotAttached(String),
    #[error("VolumeAttachment {0} is being deleted")]
    Detaching(String),
    #[error("the node has reached its volume attachment limit")]
    LimitExceeded,
    #[error(transparent)]
    Api(#[from] Cause),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Conflict {
    #[error("{}", Cause::InUse)]
    SinglePod,
    #[error(
        "the volume was detached while in use; its earlier pods on this node must end, and it must be unstaged"
    )]
    Reattached,
    #[error("the volume is staged with another volumeMode")]
    VolumeMode,
}

impl StepError {
    pub(super) fn is_delay(&self) -> bool {
        use AttachError::{Detaching, NotAttached, NotInUse};
        matches!(
            self,
            Self::Unfinished(_) | Self::Attach(NotInUse | NotAttached(_) | Detaching(_))
        )
    }
}

impl Failure {
    /// Reasons and operation names are the kubelet's, which alerts and tests match.
    pub(super) fn new(step: &Step, source: &Source, error: &StepError) -> Self {
        let is_undo = matches!(step, Step::Unpublish(_) | Step::Unstage);
        let (for_files, for_block) = match (step, error) {
            _ if is_undo => ("UnmountVolume.TearDown", "UnmapVolume.UnmapPodDevice"),
            (_, StepError::Attach(_)) => ("MountVolume.WaitForAttach", "MapVolume.WaitForAttach"),
            (_, StepError::Expansion(_)) => {
                ("MountVolume.NodeExpandVolume", "MapVolume.NodeExpandVolume")
            }
            (Step::Stage(_), _) => ("MountVolume.MountDevice", "MapVolume.SetUpDevice"),
            _ => ("MountVolume.SetUp", "MapVolume.MapPodDevice"),
        };
        let operation = if source.is_block {
            for_block
        } else {
            for_files
        };
        let (name, driver) = (&source.name, &source.csi.driver);
        Self {
            reason: match error {
                StepError::Attach(AttachError::LimitExceeded) => LIMIT_EXCEEDED,
                _ if is_undo => "FailedUnmount",
                _ if source.is_block => "FailedMapVolume",
                _ => "FailedMount",
            },
            message: format!(
                "{operation} failed for volume {name:?} : {error} (CSI driver {driver})"
            ),
            is_delay: error.is_delay(),
        }
    }

    /// Whether the pod must fail, so that its controller replaces it on another node.
    pub(crate) fn is_fatal(&self) -> bool {
        self.reason == LIMIT_EXCEEDED
    }
}
