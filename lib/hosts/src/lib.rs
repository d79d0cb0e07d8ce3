//! Several hosts on one machine, made of Linux namespaces: for `trireme dev`, chaos runs and tests.
//!
//! - `host`: a [`Host`], and how to run code on it; `mounts`: the [`Mounts`] that give it files of its own.
//! - `bridge`: the [`Bridge`] between hosts; `relay`: a [`Relay`] that delays and drops their packets.
//! - [`bed`]: hosts that boot systemd and have the package installed.
//! - `balancer`: a TCP [`Balancer`]; `capture`: a packet [`Capture`].
//! - `containerd`: a host's [`Containerd`]; [`images`]: images that need no registry; [`cgroups`]: its cgroup root.
//! - [`process`], [`log`]: child processes and their output; `error`: [`Error`].
//! - [`programs`]: the machine's tools; [`packages`]: how to install them.
//!
//! ```text
//! let bridge = Bridge::create(&Host::current()?, "site")?;
//! let host = Host::new()?.boot("m1", Mounts::default().overlay("/etc"))?;
//! bridge.connect("port1", &host, "10.0.0.1/24".parse()?)?;
//! host.command("trireme").arg("init").status()?;
//! ```
#![allow(
    clippy::disallowed_methods,
    reason = "operates a real machine: no part of it ever runs inside a simulation"
)]

mod balancer;
pub mod bed;
mod bridge;
mod capture;
pub mod cgroups;
mod containerd;
mod error;
mod host;
pub mod images;
pub mod log;
mod mounts;
pub mod packages;
pub mod process;
pub mod programs;
mod relay;

pub use balancer::Balancer;
pub use bridge::Bridge;
pub use capture::Capture;
pub use containerd::Containerd;
pub use error::Error;
pub use host::Host;
pub use mounts::Mounts;
pub use relay::Relay;
