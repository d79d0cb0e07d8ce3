//! The generated protocol types: etcd's client API.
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

/// The compiled definitions, for the JSON gateway.
pub const DEFINITIONS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/definitions.bin"));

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

/// etcd's locks.
pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}

/// etcd's elections.
pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}
