//! NetworkPolicy without IO, shared by the API server, the node agent and the command line.
//!
//! The API server parses each [`Policy`], resolves its peer selectors to sets of addresses, and sends both to nodes
//! as [`Message`]s. A node's [`Decoder`] groups them into batches, and its [`State`] applies those.
//!
//! - `model`, `selector`, `parse`: a policy, and how it is read; `limits`: its bounds
//! - `endpoint`, `sets`: pods, and the addresses of peers
//! - `evaluate`: the verdict on a connection
//! - `mode`, `wire`, `state`: the setting, the stream, and a node's copy; [`report`]: a node's status
//! - `tests`: parsing, limits and the stream's format

mod endpoint;
mod evaluate;
mod limits;
mod mode;
mod model;
mod parse;
pub mod report;
mod selector;
mod sets;
mod state;
#[cfg(test)]
mod tests;
mod wire;

pub use endpoint::{DNS_NAME, DNS_NAMESPACE, Endpoint};
pub use evaluate::{Flow, Peers, Pods, RuleMatch, Verdict, allows, evaluate};
pub use limits::{COMPARISONS_MAX, MEMBERS_MAX, OVER_LIMIT, POLICIES_MAX, within_limits};
pub use mode::{Mode, UnknownMode};
pub use model::{Direction, IpBlock, NamedPort, Peer, Policy, Port, Protocol, Rule};
pub use parse::PolicyError;
pub use selector::{Labels, Selector};
pub use sets::{Member, Namespaces, PodSet, SetId, SetSpec};
pub use state::{Changes, Policies, State};
pub use wire::{
    Batch, Decoder, HEARTBEAT, MODE_PATH, Message, PATH, QUIET_HEARTBEAT, QUIET_PARAMETER,
    StreamError,
};
