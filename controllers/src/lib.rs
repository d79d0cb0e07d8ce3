//! The loops that make the cluster what its objects say: those of kube-controller-manager and of
//! cloud-controller-manager.
//!
//! Every controller observes, plans and applies. The plan is a pure function in its `plan.rs`, with
//! upstream's cases as tests beside it.
//!
//! - [`manager`]: the table of controllers, and what runs them; [`settings`]
//! - [`controller`]: what a controller is; [`context`]: what it gets; [`note`]: what it tells users;
//!   [`fresh`] and [`merge`]: how it changes objects; `testing`: a server for its tests
//! - `standby`: waits that a new leader continues; `pace`: pauses between the syncs of an object with many pods
//! - `retained`: state that outlasts a term; `steady_clock`: durations that ignore steps of the wall clock
//! - `metrics`: how a controller serves its metrics
//! - What all see of objects: [`pod`], [`node`], [`apps`], [`metadata`], with [`selector`], [`template`]
//!   and [`raw`]; [`go`]: how messages show them
//! - Owners and what they own: [`adoption`], [`expectations`], [`pod_control`], [`replacement`], [`ranking`],
//!   [`history`], [`status`], [`scale`]
//!
//! The controllers:
//!
//! - Pods that run: [`replicaset`] (and ReplicationController), [`deployment`], [`statefulset`],
//!   [`daemonset`], [`horizontal_pod_autoscaling`], [`disruption`]
//! - Work that ends: [`job`], [`cronjob`], [`ttl_after_finished`]
//! - Services: [`endpointslice`], [`endpoints`] and [`endpointslice_mirroring`], with what they share in
//!   [`service_endpoints`]; [`service_cidr`]; [`kube_dns`]
//! - Nodes: how they join ([`certificates`], [`bootstrap`]), what they get ([`node_ipam`], [`ttl`], [`pod_encryption`]), and
//!   what becomes of their pods ([`node_lifecycle`], [`taint_eviction`], with [`taint`]); [`cloud`]: the
//!   place they run in
//! - Storage and devices: [`volumes`], [`devices`]
//! - What goes: [`garbage_collector`], [`namespace`], [`pod_gc`]; [`catalog`] watches what there is
//! - What every namespace has: [`service_account`] (with [`service_account_token`] and
//!   [`legacy_token_cleaner`]), [`root_ca`]; quotas: [`resource_quota`]
//! - Of the cluster: [`cluster_role_aggregation`], [`validating_admission_policy_status`], [`manifests`],
//!   [`storage_migration`]
//!
//! It leaves reaching the API server, informers and leadership to `client`, placing pods to
//! `scheduler`, and running them to `node`.

pub mod adoption;
pub mod apps;
pub mod bootstrap;
mod catalog;
pub mod certificates;
pub mod cloud;
mod cluster_role_aggregation;
pub mod context;
pub mod controller;
mod cronjob;
pub mod daemonset;
pub mod deployment;
pub mod devices;
pub mod disruption;
pub mod endpoints;
pub mod endpointslice;
pub mod endpointslice_mirroring;
pub mod expectations;
pub mod fresh;
mod garbage_collector;
pub mod go;
pub mod history;
pub mod horizontal_pod_autoscaling;
mod job;
mod kube_dns;
mod legacy_token_cleaner;
pub mod manager;
pub mod manifests;
mod merge;
mod metadata;
mod metrics;
mod namespace;
pub mod node;
pub mod node_ipam;
pub mod node_lifecycle;
pub mod note;
mod pace;
pub mod pod;
pub mod pod_control;
pub mod pod_encryption;
mod pod_gc;
pub mod ranking;
mod raw;
mod replacement;
pub mod replicaset;
mod resource_quota;
mod retained;
mod root_ca;
pub mod scale;
pub mod selector;
mod service_account;
mod service_account_token;
pub mod service_cidr;
pub mod service_endpoints;
pub mod settings;
mod standby;
pub mod statefulset;
pub mod status;
mod steady_clock;
mod storage_migration;
pub mod taint;
pub mod taint_eviction;
pub mod template;
#[cfg(test)]
pub(crate) mod testing;
pub mod ttl;
mod ttl_after_finished;
mod validating_admission_policy_status;
pub mod volumes;

pub use context::Context;
pub use controller::{Again, Controller, Error, Row};
pub use cronjob::next_cron_time;
pub use settings::Settings;
