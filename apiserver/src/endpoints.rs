//! What answers requests: the verbs of resources, and the paths around them.
//!
//! - [`resource`]: finds the resource, settles the encoding, and hands on to a verb; [`options`]: parameters
//!   that make no sense; [`deprecated`]: which resources are old
//! - [`get`], [`list`], [`watch`](mod@watch): the verbs that read, with [`selection`], `views`, `bookmarks`, `staleness` and [`mod@shape`]
//! - `compact`: the compact watches of node agents
//! - [`write`](mod@write): the verbs that write, in front of the registry
//! - [`subresource`], [`scale`], [`actions`] and [`eviction`]: parts of objects, and what can be done to them
//! - [`virtual_kinds`] and [`component_statuses`]: kinds that are asked, not stored
//! - `resource_metrics`: the Metrics API
//! - `tunnel`: the reverse tunnels of nodes, and relays to them; `policy_stream`: their NetworkPolicies
//! - [`paths`]: everything that is no resource, with `metrics`, [`findings`], [`load`] and [`zpages`] about the process

pub mod actions;
mod bookmarks;
mod compact;
pub mod component_statuses;
pub mod deprecated;
pub mod eviction;
pub mod findings;
pub mod get;
pub mod list;
pub mod load;
mod metrics;
pub mod options;
pub mod paths;
pub(crate) mod policy_stream;
mod process_metrics;
pub mod resource;
mod resource_metrics;
pub mod scale;
pub mod selection;
pub mod shape;
mod staleness;
pub mod subresource;
pub mod table;
pub(crate) mod tunnel;
mod views;
pub mod virtual_kinds;
pub mod watch;
mod webhook_problems;
pub mod write;
mod zpages;

#[cfg(test)]
mod tests;

pub use process_metrics::write_process_metrics;
