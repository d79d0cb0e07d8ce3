//! ComponentStatuses: how the parts of the control plane are. Nothing is stored; whoever asks makes us look.

use std::sync::Arc;

use api::doc::{Doc, New};
use api::status::{Qualified, Status};
use api::values::time::{self, Precision};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::respond::{Form, Reply};
use apiserver_storage::Object;
use apiserver_strategies::validation::canonical;
use tokio::time::{Duration, Instant};

use super::list::Page;
use super::selection::Selection;
use super::shape::Shape;
use super::{get, list};
use crate::registry::Call;

/// How long the store may take to answer.
const PATIENCE: Duration = Duration::from_secs(2);
/// The parts, with the leases that their leaders hold.
const PARTS: [(&str, &str); 3] = [
    ("controller-manager", "kube-controller-manager"),
    ("scheduler", "kube-scheduler"),
    ("etcd-0", ""),
];

/// Answers GET of one part or of those that are selected.
///
/// # Errors
///
/// If there is no such part.
pub async fn answer(call: &Call<'_>, shape: Shape, form: Form) -> Outcome<Reply> {
    if call.info.verb == "list" {
        let selection = Selection::read(call)?;
        let mut objects = Vec::new();
        for part in PARTS {
            let object = Arc::new(look(call, part).await?);
            if selection.matches(&object) {
                objects.push(object);
            }
        }
        return list::answer(call, Page::whole(objects), shape, form).await;
    }
    let found = PARTS.into_iter().find(|part| part.0 == call.info.name);
    let found = found.ok_or_else(|| {
        let of = Qualified {
            group: "",
            name: call.row.resource().singular,
        };
        Status::not_found(of, &call.info.name)
    })?;
    Ok(get::answer(call, &look(call, found).await?, shape, form))
}

/// A part as it is now.
async fn look(call: &Call<'_>, (name, lease): (&str, &str)) -> Outcome<Object> {
    let health = health(call, lease).await;
    let (status, message) = match &health {
        Ok(()) => ("True", "ok"),
        Err(why) => ("False", &**why),
    };
    let mut doc = Doc::of_kind(&call.row.api_version, call.row.resource().kind);
    let top = doc.top();
    doc.set_path(&["metadata", "name"], name);
    let conditions = doc.list(top, "conditions");
    let condition = doc.push(conditions, New::Object);
    doc.set(condition, "type", "Healthy");
    doc.set(condition, "status", status);
    doc.set(condition, "message", message);
    canonical(&mut doc, &call.row.schema)?;
    Ok(Object::new(0, doc.to_string()))
}

/// The store by asking it; the loops by the lease of their leader.
async fn health(call: &Call<'_>, lease: &str) -> Result<(), String> {
    if lease.is_empty() {
        let caught_up = call
            .context
            .storage
            .cache
            .catch_up(Instant::now() + PATIENCE)
            .await;
        return caught_up.map(drop).map_err(|error| format!("{error:?}"));
    }
    let found = call
        .context
        .objects()
        .get("coordination.k8s.io", "leases", "kube-system", lease);
    let found = found.ok_or("nobody leads")?.doc();
    let renewed = found.root().text(&["spec", "renewTime"]);
    let lasts = found.root().path(&["spec", "leaseDurationSeconds"]);
    let lasts = lasts.and_then(api::doc::Node::as_i64).unwrap_or_default();
    match time::parse(renewed, Precision::Micros) {
        Ok(renewed) if renewed.seconds + lasts >= call.moment.seconds => Ok(()),
        _ => Err("the leader has not renewed its lease".to_string()),
    }
}
