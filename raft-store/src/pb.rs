//! The generated protocol types: etcd's client API, our log format and our peer protocol.
//!
//! The store uses the etcd messages as its own request and response types, so that a request
//! travels from the socket to the state machine without being translated.
#![allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated from proto/"
)]

/// etcd's data types.
pub mod mvccpb {
    tonic::include_proto!("mvccpb");
}

/// etcd's client API.
pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}

/// etcd's roles and permissions.
pub mod authpb {
    tonic::include_proto!("authpb");
}

/// Users and roles in the log and the database, format 1.
pub mod trireme_auth_v1 {
    tonic::include_proto!("trireme_auth_v1");
}

/// etcd's locks.
pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}

/// etcd's elections.
pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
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
