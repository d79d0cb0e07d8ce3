//! The client with which a master's tasks call its own API server.

use std::sync::Arc;

use apiserver::in_process::InProcess;
use apiserver::instance::Api;
use apiserver_protocol::user::{MASTERS, User};
use client::transport::transport;
use client::{Access, Identity};

/// A client with all rights. `name` is its user and its user agent.
pub fn own_client(api: &Arc<Api>, name: &'static str) -> kube::Client {
    let api = api.clone();
    let connect =
        move |_: &Identity| transport(InProcess::new(api.clone(), User::new(name, &[MASTERS])));
    Access::new(name, connect).client(&Identity::Component, None)
}
