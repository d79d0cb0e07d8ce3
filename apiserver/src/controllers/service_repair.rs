//! Puts right what services hold. Transactions keep it right; but an operator may delete an IPAddress,
//! data that comes from etcd lacks the keys of ports, and another API server writes in several steps.
//!
//! Every server looks, now and then: each write needs what it rests on to be as it was seen, so that the
//! first one does it and the others find it done. Nothing but the log tells of it.

mod plan;

use std::sync::Arc;
use std::time::Duration;

use api::metadata;
use api::values::time::{self, Precision};
use apiserver_protocol::error::Outcome;
use apiserver_storage::failure;
use apiserver_storage::{Along, Object, WriteError, keys};
use apiserver_strategies::validation::At;
use seams::Duty;
use tokio::time::{Instant, sleep};

use self::plan::{Act, Held, Parent, Service, Step};
use crate::allocation::{addresses, ports};
use crate::instance::Api;
use crate::registry::myself;

/// Between two looks, as upstream has it.
const INTERVAL: Duration = Duration::from_secs(3 * 60);
/// Between them as long as the store does not answer.
const RETRY: Duration = Duration::from_secs(10);
/// How long one look may take.
const PATIENCE: Duration = Duration::from_secs(60);

/// Looks, and repairs, until the tasks end.
pub(crate) fn keep(api: &Arc<Api>) {
    let goal = "repair the allocations of cluster IPs and node ports";
    api.keep(
        Duty::new("repair-allocations", goal),
        |api, evidence| async move {
            loop {
                let pause = match evidence.attempt(look(&api)).await {
                    Ok(()) => INTERVAL,
                    Err(_) => RETRY,
                };
                sleep(pause).await;
            }
        },
    );
}

/// Looks once.
pub(crate) async fn look(api: &Api) -> Outcome<()> {
    let deadline = Instant::now() + PATIENCE;
    // First what is held, then, as of later, who holds: what has no holder now has none.
    let held_ports = api.storage.writer.list(ports::ROOT, deadline).await;
    let held_ports = held_ports.map_err(|error| failure::of_store(&error))?;
    let held_ports = held_ports.into_iter().filter_map(|pair| {
        let port = std::str::from_utf8(&pair.key)
            .ok()?
            .strip_prefix(ports::ROOT)?;
        Some((port.parse().ok()?, pair.mod_revision.unsigned_abs()))
    });
    let held_ports: Vec<(i64, u64)> = held_ports.collect();
    let caught_up = api.storage.cache.catch_up(deadline).await;
    caught_up.map_err(|error| failure::of_read(&error))?;
    let held = api
        .objects()
        .try_list(addresses::GROUP, "ipaddresses", "")?;
    let held: Vec<Held> = held.iter().map(|object| held_of(object)).collect();
    let services = api.objects().try_list("", "services", "")?;
    let services: Vec<Service> = services.iter().map(|object| service_of(object)).collect();

    let blocks = addresses::blocks(api, api.allocator.settings(), false);
    let is_in_block = |address| addresses::is_in(&blocks, address);
    let mut steps = plan::addresses(&services, &held, &is_in_block, api.moment());
    steps.extend(plan::ports(
        &services,
        &held_ports,
        api.allocator.ports.range(),
    ));
    for step in steps {
        take(api, &step, deadline).await?;
    }
    Ok(())
}

fn service_of(object: &Object) -> Service {
    let doc = object.doc();
    let text = |key| metadata::text(&doc, key).to_string();
    Service {
        namespace: text("namespace"),
        name: text("name"),
        revision: object.revision,
        addresses: addresses::of(&doc),
        ports: ports::of(&doc),
    }
}

fn held_of(object: &Object) -> Held {
    let doc = object.doc();
    let parent = At::root(&doc).path(&["spec", "parentRef"]);
    let text = |key| parent.get(key).str().to_string();
    let labels = At::root(&doc).path(&["metadata", "labels"]);
    let label = |key| labels.entry(key).map_or("", At::str);
    let created = metadata::text(&doc, "creationTimestamp");
    Held {
        address: metadata::text(&doc, "name").to_string(),
        revision: object.revision,
        parent: Parent {
            group: text("group"),
            resource: text("resource"),
            namespace: text("namespace"),
            name: text("name"),
        },
        family: label(addresses::LABELS.0).to_string(),
        is_given: label(addresses::LABELS.1) == addresses::LABELS.2,
        created: time::parse(created, Precision::Seconds).unwrap_or(time::UNSET),
    }
}

/// Takes a step, unless what it rests on has changed meanwhile.
async fn take(api: &Api, step: &Step<'_>, deadline: Instant) -> Outcome<()> {
    let done = act(api, &step.act, deadline).await?;
    if done {
        tracing::warn!(reason = step.reason, "{}", step.message);
    }
    Ok(())
}

/// Whether it was done.
async fn act(api: &Api, act: &Act<'_>, deadline: Instant) -> Outcome<bool> {
    let writer = &api.storage.writer;
    let mut along = Along {
        stamp: api.stamp(&myself()),
        ..Along::default()
    };
    let mut needs = |service: &Service| {
        let local = keys::local(&service.namespace, &service.name);
        let key = format!("{}{local}", keys::prefix("", "services", false));
        along.needs(key, i64::try_from(service.revision).unwrap_or(i64::MAX));
    };
    let done = match act {
        Act::Tell => return Ok(true),
        Act::Hold {
            service,
            address,
            instead,
        } => {
            needs(service);
            let key = addresses::key(address);
            let now = api.moment().text(Precision::Seconds);
            let holder = (&*service.namespace, &*service.name);
            let value = addresses::holding(api, &now, holder, address)?;
            if let Some(revision) = instead {
                let done = writer.delete(&key, *revision, &along, deadline).await;
                if !was_done(done)? {
                    return Ok(false);
                }
            }
            writer.put(&key, 0, value, &along, deadline).await
        }
        Act::Drop { address, revision } => {
            let key = addresses::key(address);
            writer.delete(&key, *revision, &along, deadline).await
        }
        Act::HoldPort { service, port } => {
            needs(service);
            let holder = keys::local(&service.namespace, &service.name);
            let key = ports::key(*port);
            writer.put(&key, 0, holder, &along, deadline).await
        }
        Act::DropPort { port, revision } => {
            let key = ports::key(*port);
            writer.delete(&key, *revision, &along, deadline).await
        }
    };
    was_done(done)
}

fn was_done(done: Result<u64, WriteError>) -> Outcome<bool> {
    match done {
        Ok(_) => Ok(true),
        Err(WriteError::Changed(_) | WriteError::Needs) => Ok(false),
        Err(WriteError::Store(error)) => Err(failure::of_store(&error)),
    }
}
