//! The pod lifecycle. Each pod has a worker, which repeats one cycle:
//!
//! ```text
//! observation ─► lifecycle (record → record) ─► plan (record → actions) ─► jobs ─► actions
//!                                            └► status ─► writer ─► API
//! ```
//!
//! - Pure: `record` (a pod's state), `roles` (restart policies), `lifecycle`, `plan`, `resize`,
//!   `clock_steps`, `start_gate`, `status`, `conditions`, `status_patch`, `admit` (admission rules), `config` (CRI messages).
//! - Per pod: `worker`, its mailbox `signals`, `observation`, `jobs`, `actions`, `writer`,
//!   `record_file`, `trace`.
//! - Per node: `manager`, `workers`, `admission`, `relist`, `static_pods`, `runtime_class`,
//!   `user_namespaces`; `host` is the interface to volumes, images and cgroups.
//! - `hollow` runs the pure parts without a runtime, for hollow nodes.

mod actions;
mod admission;
pub(crate) mod admit;
mod clock_steps;
mod conditions;
pub(crate) mod config;
pub(crate) mod hollow;
mod host;
mod host_ports;
mod jobs;
mod lifecycle;
mod manager;
mod observation;
mod plan;
mod record;
mod record_file;
mod relist;
mod resize;
mod roles;
pub(crate) mod runtime_class;
mod signals;
mod start_gate;
pub(crate) mod static_pods;
mod status;
mod status_patch;
#[cfg(test)]
mod stories;
mod timing;
mod trace;
pub(crate) mod user_namespaces;
mod worker;
mod workers;
mod writer;

use std::sync::Arc;

use client::{Informer, Selection};
use k8s_openapi::api::core::v1::Pod;
use node_base::context::Context;
use node_base::pod_table::PodTable;
use node_network::policy::Policies;

use crate::probes::Prober;
use crate::runtime::Runtime;
pub(crate) use admission::Admission;
pub(crate) use host::{Host, HostError, NewContainer};
pub(crate) use manager::Manager;
pub(crate) use record::terminal_phase;
pub(crate) use workers::Workers;

/// Everything that workers and their actions share.
pub(crate) struct Services {
    pub(crate) ctx: Context,
    pub(crate) runtime: Arc<dyn Runtime>,
    /// The scheme of container IDs in statuses.
    pub(crate) runtime_name: String,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) prober: Prober,
    pub(crate) admission: Admission,
    pub(crate) table: PodTable,
    pub(crate) boot_id: String,
}

/// Reports the sandboxes in the records of this boot, before their workers exist.
pub(crate) async fn track_recorded(ctx: &Context, boot_id: &str, policies: &Policies) {
    // The manager logs this error, and the reconciler waits for pods that have an address.
    for uid in record_file::uids(ctx).await.unwrap_or_default() {
        let record = record_file::load(ctx, &uid).await;
        if let Some(record) = record.filter(|record| record.boot_id == boot_id) {
            policies.track(&record.network_update(None));
        }
    }
}

/// The pods that are bound to this node.
pub(crate) fn api_pods(ctx: &Context) -> Informer<Pod> {
    ctx.informers.selected(Selection {
        fields: Some(format!("spec.nodeName={}", ctx.config.name)),
        ..Selection::default()
    })
}
