//! What it takes to run Trireme's processes: configuration and certificates.
//!
//! In reading order:
//!
//! - [`config`]: how a process gets its settings: a YAML file, then `TRIREME_*` variables, then
//!   flags; [`config::StoreConfig`] are those of a store member.
//! - [`pki`]: certificate authorities, and certificates that are made once and renewed in place.
//! - [`master`]: the files of a master on a machine of its own; [`join`]: how machines become part
//!   of a cluster; [`kubeconfig`]: how people reach it; [`systemd`]: the units of masters and nodes.
//! - [`keys`]: the rotation of encryption keys and authorities.
//! - [`backup`]: a master's keys, sealed into backups; [`kubeadm`]: the same keys in kubeadm's layout.
//! - [`node`]: the files of a node; [`preflight`]: whether a machine can run pods.
//! - `files`, `sealing`, `yaml`: how all of them write files, encrypt and read YAML.
//!
//! It leaves what a process does with its settings to the components, and composing them to the
//! binary. Beside the source lie what an operator copies (`systemd/`) and the set-up of a build
//! machine (`setup.sh`, `skips.sh`).
#![allow(
    clippy::disallowed_methods,
    reason = "operates a real machine: no part of it ever runs inside a simulation"
)]

pub mod backup;
pub mod config;
pub mod files;
pub mod join;
pub mod keys;
pub mod kubeadm;
pub mod kubeconfig;
pub mod master;
pub mod node;
pub mod pki;
pub mod preflight;
mod sealing;
pub mod systemd;
pub mod yaml;

pub use sealing::SealingKey;
