//! The compact form of the watches that every node has on all Nodes, Services and EndpointSlices, without IO.
//! `docs/design/compact-watch.md` describes the protocol.
//!
//! - `projection`: the fields that are sent
//! - `record`: one change, as a delta against the object's previous text
//! - `block`: framing and compression
//! - `expander`: turns a stream back into the events of a plain watch
//! - `tests`: all of these together

mod block;
mod expander;
mod projection;
mod record;
#[cfg(test)]
mod tests;

pub use block::{Block, Blocks, Kind};
pub use expander::Expander;
pub use projection::{ENDPOINT_SLICES, NODES, PROJECTIONS, Projection, SERVICES};
pub use record::Record;

/// The parameter of `Accept` that names a [`Projection`].
pub const PARAMETER: &str = "projection";
/// The `Content-Type` of a compact watch. Any other response is a plain watch.
pub const MEDIA_TYPE: &str = "application/vnd.trireme.compact-watch";

/// Bounds a block and an object when they are decoded. It is far above the largest value that the store accepts.
const DECODED_BYTES_MAX: usize = 64 << 20;

/// Why a client must list again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The equivalent of 410 Gone.
    #[error("the server no longer has the changes after this revision")]
    Expired,
    /// Expected after a plain watch or list, which leaves no text to apply a delta to.
    #[error("a delta does not match the cached object")]
    WrongBase,
    /// The bytes do not follow the protocol.
    #[error("the compact watch is malformed")]
    Malformed,
}
