//! The life cycle of CustomResourceDefinitions.
//!
//! - `names`: a write of a CRD accepts its names and establishes it in the same transaction
//! - `cleanup`: the objects of a deleted CRD
//!
//! One idempotent loop in every API server does the rest: it finishes deletions, hands over names that became free,
//! restores overwritten conditions and keeps an APIService for each group version. No route depends on it. It is not
//! among the control plane's controllers, because a stock controller manager does not have it.

mod cleanup;
mod names;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use api::doc::Doc;
use api::schema;
use api::status::{Qualified, Status};
use api::values::time::Precision;
use apiserver_protocol::error::Outcome;
use apiserver_storage::failure;
use apiserver_storage::{Along, WriteError, object};
use apiserver_strategies::kinds::apiextensions::status::{self, Names};
use futures::future::select_all;
use seams::{Backoff, Duty};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

pub(crate) use self::names::AcceptNames;
use crate::controllers::bootstrap::api_services;
use crate::instance::Api;
use crate::registry::custom::{Definition, GROUP, RESOURCE};
use crate::registry::myself;

/// The least time between two passes, each of which visits all CRDs.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// Backoff after a failed pass, up to the resync interval.
const RETRY: Backoff = Backoff::new(Duration::from_millis(400), RESYNC);
const RESYNC: Duration = Duration::from_secs(60);
/// The deadline of one read or write.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Starts the loop. It ends with the server's tasks.
pub(crate) fn start(api: &Arc<Api>) {
    // A pass may delete all objects of a CRD.
    let duty = Duty::new("definitions", "reconcile CustomResourceDefinitions")
        .timeout(Duration::from_secs(600));
    api.keep(duty, |api, evidence| async move {
        let mut controller = Controller::default();
        let mut backoff = RETRY;
        loop {
            let pause = match evidence.attempt(controller.pass(&api)).await {
                Ok(()) => {
                    backoff.reset();
                    RESYNC
                }
                Err(_) => backoff.next(&*api.seams.rng),
            };
            sleep(DEBOUNCE).await;
            let changes = controller
                .bells
                .iter_mut()
                .map(|bell| Box::pin(bell.changed()));
            // A timeout is the resync.
            let _ = timeout(pause, select_all(changes)).await;
        }
    });
}

#[derive(Default)]
struct Controller {
    /// The revisions of CRDs whose status is known to be right and to depend on no other CRD.
    settled: HashMap<String, u64>,
    /// Changes that call for another pass.
    bells: Vec<watch::Receiver<u64>>,
}

impl Controller {
    /// Visits all CRDs. One that fails does not hold up the others; the last error is returned.
    async fn pass(&mut self, api: &Arc<Api>) -> Outcome<()> {
        let index = api.registry.definitions();
        self.bells = vec![index.collection().bell()];
        let services = api
            .registry
            .get(api_services::GROUP, "v1", api_services::RESOURCE);
        let services = services.as_ref().and_then(|row| row.stored.as_ref());
        self.bells
            .extend(services.map(|stored| stored.collection.bell()));
        let definitions = api
            .catch_up_with_definitions(Instant::now() + TIMEOUT)
            .await?;
        let settled = std::mem::take(&mut self.settled);
        let mut outcome = Ok(());
        for definition in definitions.iter() {
            let (name, revision) = (definition.name(), definition.object.revision);
            let visited = match settled.get(name) == Some(&revision) {
                true => Ok(true),
                false => {
                    api.tasks
                        .computing(true, pin!(self.visit(api, definition)))
                        .await
                }
            };
            match visited {
                Ok(true) => drop(self.settled.insert(name.to_string(), revision)),
                Ok(false) => {}
                Err(mut status) => {
                    status.message = format!("{name}: {}", status.message);
                    outcome = Err(status);
                }
            }
        }
        forget_metrics(api, &definitions);
        keep_api_services(api, &definitions).await.and(outcome)
    }

    /// Brings one CRD up to date, and says whether it is settled.
    async fn visit(&mut self, api: &Api, definition: &Arc<Definition>) -> Outcome<bool> {
        let mut crd = definition.object.doc();
        let mut along = Along::default();
        let now = api.moment().text(Precision::Seconds);
        if !status::is_structure_reported(&crd) {
            status::report_structure(&mut crd, &now);
        }
        if !definition.is_terminating {
            names::accept(api, &mut crd, &now, &mut along, Instant::now() + TIMEOUT).await?;
        } else if status::has_cleanup_finalizer(&crd) {
            match cleanup::delete_objects(api, definition, &mut self.bells).await? {
                cleanup::Objects::Gone => status::finish_cleanup(&mut crd, &now),
                cleanup::Objects::Held => status::mark_cleanup_running(&mut crd, &now),
                cleanup::Objects::Going => {}
            }
        }
        let (requested, accepted) = Names::requested_and_accepted(&crd);
        let is_changed = commit(api, definition, crd, along).await?;
        Ok(!is_changed && !definition.is_terminating && requested == accepted)
    }
}

/// Writes a changed CRD, or removes one that nothing holds any more; false if there is nothing to write.
///
/// Admission and validation are left out: neither a webhook nor a spec that an older release accepted may block this.
async fn commit(
    api: &Api,
    definition: &Definition,
    mut crd: Doc,
    mut along: Along,
) -> Outcome<bool> {
    let schema = schema::kind(GROUP, "v1", "CustomResourceDefinition");
    let schema =
        schema.ok_or_else(|| Status::internal("CustomResourceDefinition has no schema"))?;
    apiserver_strategies::validation::canonical(&mut crd, schema)?;
    along.stamp = api.stamp(&myself());
    let (key, revision) = (&definition.key, definition.object.revision);
    let (writer, deadline) = (&api.storage.writer, Instant::now() + TIMEOUT);
    let is_held = crd.root().path(&["metadata", "finalizers"]).is_some();
    let is_removed = definition.is_terminating && !is_held;
    let new = (!is_removed).then_some(&crd);
    names::release(&definition.object.doc(), new, &mut along);
    let written = if is_removed {
        writer.delete(key, revision, &along, deadline).await
    } else {
        let value = object::to_stored(&mut crd);
        if definition.object.is_stored_as(&value) {
            return Ok(false);
        }
        writer.put(key, revision, value, &along, deadline).await
    };
    match written {
        // The write that came first causes another pass.
        Ok(_) | Err(WriteError::Changed(_) | WriteError::Needs) => Ok(true),
        Err(error) => {
            let of = Qualified {
                group: GROUP,
                name: RESOURCE,
            };
            Err(failure::of_write(of, definition.name(), &error))
        }
    }
}

async fn keep_api_services(api: &Arc<Api>, definitions: &[Arc<Definition>]) -> Outcome<()> {
    let mut versions = BTreeSet::new();
    for definition in definitions {
        let served = definition.served();
        versions.extend(served.map(|(_, version)| (&*definition.group, &*version.name)));
    }
    api_services::keep_custom(api, versions).await
}

/// Drops the series of custom resources that no longer exist.
fn forget_metrics(api: &Api, definitions: &[Arc<Definition>]) {
    let built_in = api::resources::resources().iter();
    let mut known: HashSet<(&str, &str)> = built_in.map(|one| (one.group, one.name)).collect();
    known.extend(definitions.iter().map(|one| (&*one.group, &*one.plural)));
    let is_kept = |group: &str, name: &str| !group.contains('.') || known.contains(&(group, name));
    api.metrics.retain_resources(&is_kept);
}
