//! End-to-end tests: the real binary in real processes, with Debian's etcdctl and etcd beside it.
//!
//! - [`support`]: clusters, members, etcdctl; everything ends with the test that started it.
//! - [`command_line`]: what the binary does alone.
//! - [`manual`]: the commands in the README and `docs/`.
//! - [`drills`]: an operator's procedures, on hosts in namespaces.
//! - [`takeover`]: one of two sites continues alone.
//! - [`needs_etcdctl`]: everything that is looked at through etcdctl; counted as skipped where it is
//!   missing (`deploy/skips.sh`).
//! - [`needs_kubectl`]: whole masters, looked at through an unmodified kubectl; likewise.
//! - [`needs_containerd`]: real nodes that run containers; likewise.
//! - [`needs_kube_apiserver`]: upstream's own API server on our store; likewise.
//! - [`needs_promtool`]: the alert rules and the dashboard's queries, checked by Prometheus's own tool; likewise.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "real processes and files are what is tested"
)]

mod command_line;
mod drills;
mod manual;
mod needs_containerd;
mod needs_etcdctl;
mod needs_kube_apiserver;
mod needs_kubectl;
mod needs_promtool;
mod support;
mod takeover;
