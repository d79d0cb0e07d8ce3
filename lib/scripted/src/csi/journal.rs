//! The records of all nodes and the attacher. They share one lock, so their order is the order in real time.

use serde::{Deserialize, Serialize};

/// A method of the Node service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// `NodeGetInfo`.
    Info,
    /// `NodeGetCapabilities`.
    Capabilities,
    /// `NodeStageVolume`.
    Stage,
    /// `NodePublishVolume`.
    Publish,
    /// `NodeUnpublishVolume`.
    Unpublish,
    /// `NodeUnstageVolume`.
    Unstage,
    /// `NodeExpandVolume`.
    Expand,
    /// `NodeGetVolumeStats`.
    Stats,
}

impl Call {
    /// The calls that mount and unmount, in their order.
    pub const LIFE_CYCLE: [Call; 4] = [Call::Stage, Call::Publish, Call::Unpublish, Call::Unstage];
}

/// One record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The volume's handle, which is also the name of its PersistentVolume.
    pub volume: String,
    /// The node; empty for [`Event::FileLost`].
    pub node: String,
    /// The recorded event.
    pub event: Event,
}

/// An event of a volume. Calls that change nothing are not recorded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// The attacher attached it.
    Attached,
    /// The attacher detached it.
    Detached,
    /// A call arrived, with its staging or target path.
    Began(Call, String),
    /// The call took effect, whatever its response.
    Applied(Call, String),
    /// The call was answered or broke off.
    Ended,
    /// A call lacked the publish context of the current attachment.
    WrongContext,
    /// The node still had this mount of the volume after it was unstaged.
    MountLeft(String),
    /// The node lost power, and so its mounts.
    PowerCut,
    /// This file, which no workload touches, is missing or changed.
    FileLost(String),
}
