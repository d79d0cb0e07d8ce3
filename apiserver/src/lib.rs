//! The API server: from an HTTPS request to a transaction of the store and back.
//!
//! It programs against `raft_store::Store`, so that the store may run in the same process or anywhere. It leaves the
//! meaning of documents to `api`, and composes the crates `apiserver_protocol`, `apiserver_storage`,
//! `apiserver_strategies` and `apiserver_access`. In the order in which a request passes through:
//!
//! - [`start`]: builds a server and starts its [`controllers`]; [`instance`]: what requests share, with
//!   [`leases`] of the store; `definitions`: the life cycle of CustomResourceDefinitions
//! - [`server`] and [`tls`]: connections, with [`stall`], which cuts off those who do not take what
//!   they asked for; [`handler`]: one request from its head to its response, with
//!   [`trace`] and [`flow`], which says when it is its turn; [`tracking`] counts it and `estimate` gives its cost
//! - `heartbeats`: batches the renewals of nodes' Leases; `disruptions`: the evictions under one PodDisruptionBudget
//! - [`in_process`]: requests of components in the same process, without connections
//! - [`endpoints`]: what answers, with [`health`]
//! - [`registry`]: the generic path of every kind; [`allocation`]: what services get
//! - [`streams`]: requests that are handed on to nodes, pods and services; `reservations`: each user's share of them
//! - [`aggregation`]: group versions that other servers serve; `resource_metrics`: the data of the Metrics API
//! - `policy_feed`: the NetworkPolicy streams of nodes; `compact_feed`: their watches of Nodes, Services and
//!   EndpointSlices
//! - `testing`: a whole server in a test's process; `cost`: what requests cost there; `storage_suite`: the contract of
//!   storage, on every kind of store

pub mod aggregation;
pub mod allocation;
mod compact_feed;
pub mod controllers;
#[cfg(test)]
mod cost;
mod definitions;
mod disruptions;
pub mod endpoints;
mod estimate;
pub mod flow;
pub mod handler;
pub mod health;
mod heartbeats;
pub mod in_process;
pub mod instance;
pub mod leases;
mod policy_feed;
pub mod registry;
mod reservations;
mod resource_metrics;
pub mod server;
pub mod stall;
pub mod start;
#[cfg(test)]
mod storage_suite;
pub mod streams;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tls;
pub mod trace;
pub mod tracking;

pub use instance::peers::{
    ADDRESS as LEASE_ADDRESS, GROUP as LEASE_GROUP, NAMESPACE as LEASE_NAMESPACE,
    PREFIX as LEASE_PREFIX, announced_level, announced_minor, is_faltering,
};
