//! The API server: from an HTTPS request to a transaction of the store and back.
//!
//! It programs against `raft_store::Store` and nothing else of the store, so that the store may run
//! in the same process or anywhere. It leaves the meaning of documents to `api`. In the order in
//! which a request passes through:
//!
//! - [`start`]: builds a server and starts its [`controllers`]; [`instance`]: what requests share, with
//!   [`leases`] of the store; `definitions`: the life cycle of CustomResourceDefinitions
//! - [`server`] and [`tls`]: connections, with [`stall`], which cuts off those who do not take what
//!   they asked for; [`handler`]: one request from its head to its response, with [`metrics`], [`audit`],
//!   [`trace`] and [`flow`], which says when it is its turn; [`tracking`] counts it and `estimate` gives its cost
//! - `heartbeats`: batches the renewals of nodes' Leases
//! - [`in_process`]: requests of components in the same process, without connections
//! - [`request`]: what a request asks for; [`user`]: who sends it
//! - [`negotiate`], [`respond`], [`body`], [`mod@table`], [`error`], [`failure`], `text`: in what encoding and form, and
//!   what errors say
//! - [`authentication`]: finds out who sends it; [`service_account_tokens`] issues what service
//!   accounts show
//! - [`authorization`]: what they may do; [`reviews`] answers questions about both
//! - [`endpoints`]: what answers, with [`health`]
//! - [`catalog`]: what is served, with [`discovery`] and [`openapi`], which tell clients (as a
//!   [`document`])
//! - [`registry`]: the generic path of every kind, with [`kinds`], the [`strategy`] that each kind adds to it, and
//!   [`admission`]; [`allocation`]: what services get
//! - [`streams`]: requests that are handed on to nodes, pods and services; [`outbound`]: requests to
//!   others
//! - [`aggregation`]: group versions that other servers serve; `resource_metrics`: the data of the Metrics API
//! - `policy_feed`: the NetworkPolicy streams of nodes; `compact_feed`: their watches of Nodes, Services and
//!   EndpointSlices
//! - [`validation`]: what kinds judge documents with
//! - [`storage`]: objects at rest, with the watch cache; [`encryption`]: of what is at rest
//! - `testing`: a whole server in a test's process; `cost`: what requests cost there

pub mod admission;
pub mod aggregation;
pub mod allocation;
pub mod audit;
pub mod authentication;
pub mod authorization;
pub mod body;
pub mod catalog;
mod compact_feed;
pub mod controllers;
#[cfg(test)]
mod cost;
mod definitions;
pub mod discovery;
pub mod document;
pub mod encryption;
pub mod endpoints;
pub mod error;
mod estimate;
pub mod failure;
pub mod flow;
pub mod handler;
pub mod health;
mod heartbeats;
pub mod in_process;
pub mod instance;
pub mod kinds;
pub mod leases;
pub mod metrics;
pub mod negotiate;
pub mod openapi;
pub mod outbound;
mod policy_feed;
pub mod registry;
pub mod request;
mod resource_metrics;
pub mod respond;
pub mod reviews;
pub mod server;
pub mod service_account_tokens;
pub mod stall;
pub mod start;
pub mod storage;
#[cfg(test)]
mod storage_suite;
pub mod strategy;
pub mod streams;
pub mod table;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod text;
pub mod tls;
pub mod trace;
pub mod tracking;
pub mod user;
pub mod validation;

pub use instance::peers::{
    ADDRESS as LEASE_ADDRESS, GROUP as LEASE_GROUP, NAMESPACE as LEASE_NAMESPACE,
    PREFIX as LEASE_PREFIX, announced_level, announced_minor,
};
