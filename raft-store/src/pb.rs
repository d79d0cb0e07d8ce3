//! The generated protocol types: etcd's client API, our log format and our peer protocol.
#![allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated from proto/"
)]

pub use raft_store_protocol::pb::*;

/// Users and roles in the log and the database, format 1.
pub(crate) mod trireme_auth_v1 {
    tonic::include_proto!("trireme_auth_v1");
}

/// The payload of log entries, format 1.
pub mod trireme_log_v1 {
    tonic::include_proto!("trireme_log_v1");
}

/// The protocol between members, version 1.
pub mod trireme_peer_v1 {
    tonic::include_proto!("trireme_peer_v1");
}

pub use trireme_log_v1 as log;
pub use trireme_peer_v1 as peer;
