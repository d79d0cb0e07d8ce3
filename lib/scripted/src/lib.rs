//! Scripted node plugins for tests, chaos runs and benchmarks. They run on threads of the caller, in a node's
//! namespaces, and work with Trireme's agent and with a stock kubelet.
//!
//! - `server`: the [`Server`] that stands for a plugin's process; `registration`: its [`Registration`] service.
//! - [`csi`]: a CSI driver, with a checker of the calls that it receives.
//! - [`dra`]: a DRA driver.
//! - [`devices`]: a device plugin.
//! - `signer`: a [`Signer`] of pod certificates.
//! - [`proto`]: the protocols, by package.
#![allow(
    clippy::disallowed_methods,
    reason = "operates a real machine: no part of it ever runs inside a simulation"
)]

pub mod csi;
pub mod devices;
pub mod dra;
mod registration;
mod server;
mod signer;

pub use registration::Registration;
pub use server::Server;
pub use signer::Signer;

#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated from lib/grpc-socket/proto/"
)]
pub mod proto {
    include!(concat!(env!("OUT_DIR"), "/all.rs"));
}
