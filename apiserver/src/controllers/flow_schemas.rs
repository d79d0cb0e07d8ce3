//! Applies stored FlowSchemas and priority levels, and reports dangling schemas in their status.

use std::sync::Arc;
use std::time::Duration;

use api::doc::{Doc, Node};
use api::values::time::Precision;
use apiserver_protocol::error::Outcome;
use apiserver_strategies::kinds::conditions;
use seams::Duty;
use tokio::time::sleep;

use crate::controllers::bootstrap;
use crate::flow::schema::{Level, Schema};
use crate::flow::{GROUP, LEVELS, SCHEMAS};
use crate::instance::Api;
use crate::registry::Own;
use crate::registry::change::Replace;

/// Between two looks at whether schemas or levels have changed.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Between two divisions of the seats.
const BORROWING_INTERVAL: Duration = Duration::from_secs(10);

/// Follows what is stored, and lets levels borrow, until the tasks end.
pub(crate) fn start(api: &Arc<Api>) {
    let duty = Duty::new("priority-and-fairness", "apply the FlowSchemas").every(LOOK_INTERVAL);
    api.keep(duty, |api, evidence| async move {
        let (mut seen, mut divided) = (None, api.seams.clock.now());
        loop {
            api.memory.look(&*api.seams.disk);
            let is_filled = api.storage.cache.applied() > 0;
            let objects = api.objects();
            let found = [LEVELS, SCHEMAS].map(|resource| objects.version(GROUP, resource));
            // A new cluster's levels precede its schemas. Alone, they leave all requests the few seats of `catch-all`.
            if seen != Some(found) && is_filled && bootstrap::has_finished_once(&api) {
                seen = reload(&api).await.then_some(found);
            }
            let now = api.seams.clock.now();
            if now.saturating_duration_since(divided) >= BORROWING_INTERVAL {
                divided = now;
                api.flow.borrow(now);
            }
            evidence.succeeded();
            sleep(api.seams.clock.until_tick(LOOK_INTERVAL)).await;
        }
    });
}

/// Puts what is stored into force. Whether all that follows from it is done.
async fn reload(api: &Arc<Api>) -> bool {
    let levels = api.objects().list(GROUP, LEVELS, "");
    let levels: Vec<Level> = levels
        .iter()
        .filter_map(|object| Level::read(&object.doc()))
        .collect();
    let docs = api.objects().list(GROUP, SCHEMAS, "");
    let docs: Vec<_> = docs.iter().map(|object| object.doc()).collect();
    let schemas: Vec<Schema> = docs.iter().map(Schema::read).collect();
    let names: Vec<String> = levels.iter().map(|level| level.name.clone()).collect();
    api.flow
        .configure(levels, schemas.clone(), api.seams.clock.now());
    let now = api.moment().text(Precision::Seconds);
    let mut is_done = true;
    for (doc, schema) in docs.iter().zip(&schemas) {
        let Some(doc) = wanted(doc, names.contains(&schema.level), &now) else {
            continue;
        };
        if let Err(error) = write(api, doc).await {
            tracing::debug!(%error, schema = schema.name, "cannot update the FlowSchema's status");
            is_done = false;
        }
    }
    is_done
}

/// A status that is to be written, if it is not as it should be.
fn wanted(doc: &Doc, level_exists: bool, now: &str) -> Option<Doc> {
    let level = doc
        .root()
        .text(&["spec", "priorityLevelConfiguration", "name"]);
    let start = "This FlowSchema references the PriorityLevelConfiguration object named";
    let (status, reason, message) = match level_exists {
        true => ("False", "Found", format!("{start} {level:?} and it exists")),
        false => (
            "True",
            "NotFound",
            format!("{start} {level:?} but there is no such object"),
        ),
    };
    let want = [
        ("status", status),
        ("reason", reason),
        ("message", &*message),
    ];
    let conditions = doc.root().path(&["status", "conditions"]);
    let mut conditions = conditions.into_iter().flat_map(Node::children);
    let found = conditions.find(|one| one.text(&["type"]) == "Dangling");
    if found.is_some_and(|one| want.iter().all(|(key, text)| one.text(&[key]) == *text)) {
        return None;
    }
    let mut doc = doc.clone();
    let condition = conditions::of_type(&mut doc, "Dangling");
    for (key, text) in want {
        doc.set(condition, key, text);
    }
    doc.set(condition, "lastTransitionTime", now);
    Some(doc)
}

/// Writes the status of a schema. That somebody else was faster is fine: what is left to do shows
/// when the schema is looked at again.
async fn write(api: &Arc<Api>, doc: Doc) -> Outcome<()> {
    let name = doc.root().text(&["metadata", "name"]);
    let own = Own::new(api, "update", (GROUP, "v1", SCHEMAS), ("", name))?.part("status");
    match own.call(api)?.update(&Replace(doc)).await {
        Err(status) if !matches!(status.reason, "Conflict" | "NotFound") => Err(status),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_is_written_when_it_is_wrong() {
        let schema = Doc::literal(
            r#"{"metadata":{"name":"a"},"spec":{"priorityLevelConfiguration":{"name":"l"}}}"#,
        );
        let found = wanted(&schema, true, "2026-01-01T00:00:00Z").unwrap();
        assert!(wanted(&found, true, "2026-02-01T00:00:00Z").is_none());
        let gone = wanted(&found, false, "2026-02-01T00:00:00Z").unwrap();
        let want = r#""conditions":[{"type":"Dangling","status":"True","reason":"NotFound","message":"This FlowSchema references the PriorityLevelConfiguration object named \"l\" but there is no such object","lastTransitionTime":"2026-02-01T00:00:00Z"}]"#;
        assert!(gone.to_string().contains(want), "{gone}");
    }
}
