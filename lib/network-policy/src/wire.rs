//! The stream from an API server to a node: one JSON [`Message`] per line.
//!
//! Messages take effect together, at the next mark. The first batch is a snapshot, and any later one may be.

use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Member, Mode, Policy, SetId};

/// A node gets its stream with `GET PATH?node=NAME`. kube-apiserver responds with 403 or 404.
pub const PATH: &str = "/trireme/network-policy/v1";
/// Responds with the server's `mode`, and in `errors` the `namespace`, `name` and `error` of each unusable policy.
pub const MODE_PATH: &str = "/trireme/network-policy/v1/mode";
/// A healthy stream has a mark at least this often.
pub const HEARTBEAT: Duration = Duration::from_secs(10);
/// A query flag: the client accepts [`QUIET_HEARTBEAT`] in a cluster with full slack. Earlier servers ignore it.
pub const QUIET_PARAMETER: &str = "quiet";
/// The interval of marks on a quiet stream.
pub const QUIET_HEARTBEAT: Duration = Duration::from_secs(60);
/// The largest batch that a node buffers.
const BATCH_BYTES_MAX: usize = 1 << 30;

/// One line of the stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Message {
    /// Begins a batch that replaces the whole state.
    Snapshot {
        /// The cluster's setting.
        mode: Mode,
        /// The server caught up with the store's quorum after the request arrived. If the revision is lower than the
        /// node's all the same, the store was restored.
        confirmed: bool,
        /// The cluster has no policies, or the mode is `off`: every namespace is covered.
        empty: bool,
    },
    /// The addresses of the DNS pseudo pod.
    Dns(Vec<IpAddr>),
    /// A namespace is covered: the stream carries all its policies.
    Namespace(String),
    /// A namespace is no longer covered, and its policies are dropped.
    RemoveNamespace(String),
    /// Adds or replaces a policy.
    Policy(Policy),
    /// Removes a policy.
    RemovePolicy {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
    },
    /// Changes a set, which is created if it is new.
    Members {
        /// The set.
        set: SetId,
        /// New members.
        add: Vec<Member>,
        /// Former members.
        remove: Vec<Member>,
    },
    /// Removes a set.
    RemoveSet(SetId),
    /// Ends a batch. The state now includes every write up to this revision, except for namespaces that are behind.
    Mark(u64),
}

/// The messages before a mark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The messages, without the mark.
    pub messages: Vec<Message>,
    /// The mark's revision.
    pub revision: u64,
}

/// Why a node must close a stream. Its state is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    /// A line is not a message.
    #[error("malformed message: {0}")]
    Malformed(#[from] serde_json::Error),
    /// A batch exceeds the buffer.
    #[error("a batch is larger than {max} bytes", max = BATCH_BYTES_MAX)]
    TooLarge,
    /// The first message is not a snapshot.
    #[error("the stream does not begin with a snapshot")]
    NoSnapshot,
    /// The server is behind the node.
    #[error("the server is at revision {offered}, and this node already has {applied}")]
    Older {
        /// The batch's revision.
        offered: u64,
        /// The state's revision.
        applied: u64,
    },
}

/// Splits the body of one response into batches.
#[derive(Debug, Default)]
pub struct Decoder {
    line: Vec<u8>,
    messages: Vec<Message>,
    bytes: usize,
    has_snapshot: bool,
}

impl Message {
    /// The message as a line.
    pub fn encode(&self) -> Vec<u8> {
        // Serializing these types cannot fail; a node would reject the empty line.
        let mut line = serde_json::to_vec(self).unwrap_or_default();
        line.push(b'\n');
        line
    }
}

impl Decoder {
    /// Takes the next bytes, and returns the batches that they complete.
    ///
    /// # Errors
    ///
    /// If the stream violates the protocol.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Vec<Batch>, StreamError> {
        let mut batches = Vec::new();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.bytes += part.len();
            if self.bytes > BATCH_BYTES_MAX {
                return Err(StreamError::TooLarge);
            }
            self.line.extend_from_slice(part);
            if !part.ends_with(b"\n") {
                break;
            }
            let line = std::mem::take(&mut self.line);
            let message: Message = serde_json::from_str(&String::from_utf8_lossy(&line))?;
            self.has_snapshot |= matches!(message, Message::Snapshot { .. });
            match message {
                _ if !self.has_snapshot => return Err(StreamError::NoSnapshot),
                Message::Mark(revision) => {
                    self.bytes = 0;
                    let messages = std::mem::take(&mut self.messages);
                    batches.push(Batch { messages, revision });
                }
                message => self.messages.push(message),
            }
        }
        Ok(batches)
    }
}
