//! A cluster of processes on this machine: for `trireme dev`, for tests and for chaos.
//!
//! - `layout`: [`Options`] say what cluster; [`Layout`] knows its files, addresses and ports.
//! - `supervisor`: [`Supervisor`] starts the processes, tells when they serve, and stops them; `error`: why it cannot.
//! - [`control`]: what another process may ask of a running supervisor.
//! - [`daemon`]: a supervisor in the background; [`down`] stops one. [`images`]: archives for a running cluster.
//! - [`health`]: whether a master serves; `pid_file`: where scripts find its process.
//! - `nodes`: the machines of real nodes; [`holder`]: the first process of each.
//! - [`network`]: partitions and delays between the processes.
//! - [`temporary`]: directories that go when their clusters stop.
//! - `balancer`: one address for the APIs of all masters; `kubeconfig`: how kubectl gets there.
//!
//! The directory of a cluster:
//!
//! ```text
//! DIR/cluster.yaml            what the cluster consists of
//! DIR/machine-provider.json   the configuration of --machine-provider
//! DIR/machines.json           the nodes that it has created, from node-101 on
//! DIR/temporary               is there if DIR goes when the cluster stops
//! DIR/etcdctl.env             ETCDCTL_ENDPOINTS, ETCDCTL_CACERT, ETCDCTL_CERT, ETCDCTL_KEY
//! DIR/kubeconfig              for kubectl, with a context per master
//! DIR/pki/                    authorities and certificates
//! DIR/control.sock            requests to the supervisor
//! DIR/lock                    held by the supervisor
//! DIR/supervisor.log          the output of a detached supervisor
//! DIR/master-N/server.yaml    the master's configuration, written anew at every start
//! DIR/master-N/store.yaml     the same where there is only a store
//! DIR/master-N/data/          the member's data
//! DIR/master-N/log            what it wrote to stdout and stderr (older: log.1)
//! DIR/master-N/pid            its process, while it runs
//! DIR/node-N/node.yaml        the same of a node; real nodes come first, and many hollow ones share a process
//! DIR/node-N/kubeconfig       how it reaches the API
//! DIR/node-N/log, pid         as a master's; of a real node, those of its agent
//! DIR/node-N/containerd.*     configuration, log and pid of a real node's containerd
//! DIR/node-N/holder.*         configuration and pid of its holder
//! DIR/node-N/var/             its /var/lib and /var/log
//! DIR/images/                 the archives of the built-in images
//! DIR/loaded-images/          the archives of `trireme dev load-image`
//! DIR/registries/             containerd's hosts.toml directories, supplied by the user
//! ```
//!
//! Ports: `port_base` is the API of whichever master is up. Master N takes those from
//! `port_base + 10 * N` on: the first for clients of the store, the second for its peers, the third
//! for the API; the rest is kept for other roles.
#![allow(
    clippy::disallowed_methods,
    reason = "operates a real machine: no part of it ever runs inside a simulation"
)]

mod balancer;
pub mod control;
pub mod daemon;
mod error;
pub mod health;
pub mod holder;
pub mod images;
mod kubeconfig;
mod layout;
pub mod network;
mod nodes;
mod pid_file;
mod supervisor;
pub mod temporary;

pub use error::LocalError;
pub use hosts::process::die_with_parent;
pub use layout::{
    DEFAULT_PORT_BASE, Layout, Machine, Options, PORTS_PER_MASTER, Subnets, Unit, default_dir,
};
pub use supervisor::{Down, Event, Launch, Supervisor, down};

/// The supervisor's lock in a cluster's directory.
const LOCK: &str = "lock";

/// How long a supervisor may take to stop its members and the machines of its nodes.
const SHUTDOWN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);
