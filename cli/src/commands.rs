//! The operator's commands.
//!
//! - Machines: [`init`], [`join`], [`token`], [`address`], [`reset`], [`member`], [`region`], [`upgrade`] (with its [`survey`]).
//! - For `init` and `join`: [`discovery`] authenticates the cluster, [`receipt`] recognizes a repetition, and
//!   [`membership`] checks that it still holds.
//! - A machine's node and services: [`node_setup`], [`start`], [`systemctl`].
//! - Settings: [`config`]; [`ingress`] checks that Traefik has a node.
//! - Credentials: [`certs`], [`keys`], [`kubeconfig`].
//! - Data: [`backup`], [`recover`], [`migrate`], [`volume`].
//! - Before a destructive command: [`wrong_cluster`].
//! - Test suites: [`envtest`].
//! - Diagnosis and help: [`status`], [`explain`], [`support_bundle`], [`man`].

pub(crate) mod address;
pub(crate) mod backup;
pub(crate) mod certs;
pub(crate) mod config;
mod discovery;
pub(crate) mod envtest;
pub(crate) mod explain;
mod ingress;
pub(crate) mod init;
pub(crate) mod join;
pub(crate) mod keys;
pub(crate) mod kubeconfig;
pub(crate) mod man;
pub(crate) mod member;
mod membership;
pub(crate) mod migrate;
mod node_setup;
mod preflight;
mod receipt;
pub(crate) mod recover;
pub(crate) mod region;
pub(crate) mod reset;
mod start;
pub(crate) mod status;
pub(crate) mod support_bundle;
mod survey;
mod systemctl;
pub(crate) mod token;
pub(crate) mod upgrade;
pub(crate) mod volume;
pub(crate) mod wrong_cluster;
