//! ResourceQuota: a namespace uses no more than it may.
//!
//! An object is charged in the transaction that writes it, so that nothing is counted twice or not at all, whatever
//! happens in between. Concurrent writes do not wait for each other while there is room for all of them.
//!
//! - `ledger`: where charges are stored, and how they reach the quota's status
//! - `window`: how many concurrent writes a write tolerates
//!
//! What objects use, and which objects a quota counts, is in [`api::quota`].

mod ledger;
mod window;

use std::time::Duration;

use api::doc::Doc;
use api::metadata;
use api::quota::extended::owning_pod;
use api::quota::{Amounts, ExtendedUsage, Kind};
use api::status::Status;
use apiserver_protocol::error::Outcome;
use apiserver_storage::{Along, Contended, Freshness, Writer};
use apiserver_strategies::validation::At;
use futures::future::join_all;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, timeout_at};

use self::ledger::{Charge, Ledger};
use super::lookups::Lookups;
use super::{Attempt, Operation, Plugin};

/// The response to a committed write waits at most so long for the quotas' status.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// A write that more quotas count is exclusive, which halves its compares. The store allows 128.
const PARALLEL_QUOTAS_MAX: usize = 32;
/// An exclusive write that has failed so often makes the other writes take turns too. A stream of them would starve it.
const RETRIES_BEFORE_CLOSING: u32 = 3;

type Turn = OwnedMutexGuard<()>;

/// Counts what is used.
#[derive(Default)]
pub(super) struct ResourceQuota {
    /// By namespace. Exclusive writes queue here to save retries; the store decides.
    turns: Contended<Mutex<()>>,
    lookups: Lookups,
}

/// A write that quotas may count.
struct Write<'a> {
    kind: Kind,
    new: &'a Doc,
    /// `None` for a create.
    old: Option<&'a Doc>,
}

impl Plugin for ResourceQuota {
    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        along: &mut Along,
    ) -> Outcome<()> {
        let is_write = matches!(attempt.operation, Operation::Create | Operation::Update);
        let (Some(new), true) = (new, is_write && !attempt.namespace().is_empty()) else {
            return Ok(());
        };
        if attempt.resource() == ("", "resourcequotas") && attempt.subresource() == "status" {
            return Box::pin(guard_status(attempt, new, along)).await;
        }
        let Some(write) = counted(attempt, new, old) else {
            return Ok(());
        };
        let mut quotas = self.lookups.list(attempt, "resourcequotas").await?;
        quotas.retain(|quota| write.kind.concerns(At::root(quota.kept_doc())));
        if quotas.is_empty() {
            return Ok(());
        }
        // Boxed, so that writes without a quota do not carry its state.
        let (charges, turn) = Box::pin(self.plan(attempt, &write)).await?;
        if charges.is_empty() || attempt.request.dry_run {
            return Ok(());
        }
        commit(attempt, &charges, turn, along)
    }
}

impl ResourceQuota {
    /// The charges of a write, and the namespace's turn if one of them is exclusive.
    async fn plan(
        &self,
        attempt: &Attempt<'_>,
        write: &Write<'_>,
    ) -> Outcome<(Vec<Charge>, Option<Turn>)> {
        let mut freshness = Freshness::AtLeast(attempt.server.storage.cache.applied());
        let mut turn = None;
        let mut may_close = attempt.request.memo.retries() >= RETRIES_BEFORE_CLOSING;
        let mut closed_at = None;
        let (writer, deadline) = (&attempt.server.storage.writer, attempt.request.deadline);
        // Each branch that repeats does so at most once for each freshness.
        loop {
            let ledgers = read_ledgers(attempt, freshness).await?;
            let charges = match charge(attempt, write, ledgers).await {
                Ok(charges) => charges,
                Err(status) if freshness == Freshness::Linearizable => {
                    // The charge before the closing does not know that it was the last.
                    if let Some(revision) = closed_at {
                        flush_if_last(writer, attempt.namespace(), revision, deadline).await;
                    }
                    return Err(status);
                }
                // No compare would show that a rejection was based on stale usage.
                Err(_) => {
                    freshness = Freshness::Linearizable;
                    turn = None;
                    continue;
                }
            };
            if attempt.request.dry_run || !charges.iter().any(Charge::is_exclusive) {
                return Ok((charges, None));
            }
            if turn.is_none() {
                turn = Some(self.wait_for_turn(attempt).await?);
            } else if std::mem::take(&mut may_close) {
                closed_at = close(writer, &charges, deadline).await;
            } else {
                return Ok((charges, turn));
            }
        }
    }

    async fn wait_for_turn(&self, attempt: &Attempt<'_>) -> Outcome<Turn> {
        let queue = self.turns.get(attempt.namespace());
        let turn = timeout_at(attempt.request.deadline, queue.lock_owned()).await;
        turn.map_err(|_| Status::internal("resource quota evaluation timed out").into())
    }
}

/// Closes the ledgers of the exclusive charges, and returns the revision if that wrote any.
async fn close(writer: &Writer, charges: &[Charge], deadline: Instant) -> Option<u64> {
    let mut along = Along::default();
    for charge in charges.iter().filter(|charge| charge.is_exclusive()) {
        charge.close(&mut along);
    }
    if along.operations.is_empty() {
        return None;
    }
    writer.try_commit(along, deadline).await
}

async fn read_ledgers(attempt: &Attempt<'_>, freshness: Freshness) -> Outcome<Vec<Ledger>> {
    let writer = &attempt.server.storage.writer;
    let deadline = attempt.request.deadline;
    Ledger::read_all(writer, attempt.namespace(), freshness, deadline).await
}

/// Masters of 0.3.0 read only a quota's status, so ledgers begin at the format level that keeps them out.
fn may_create_ledger(attempt: &Attempt<'_>) -> bool {
    attempt.server.storage.cache.confines_tenants()
}

/// Keeps a recount from losing or repeating a charge: the status is replaced only while none is pending.
async fn guard_status(attempt: &Attempt<'_>, new: &Doc, along: &mut Along) -> Outcome<()> {
    // The ledger is deleted by a write that removes the last finalizer.
    let finalizers = At::root(new).path(&["metadata", "finalizers"]);
    let is_deleted = !metadata::text(new, "deletionTimestamp").is_empty();
    if attempt.request.dry_run || (is_deleted && finalizers.items().next().is_none()) {
        return Ok(());
    }
    let ledgers = read_ledgers(attempt, Freshness::Linearizable).await?;
    let is_written = |ledger: &&Ledger| metadata::text(&ledger.quota, "name") == attempt.name;
    // If the quota is gone, or was just flushed, the write fails on its own revision.
    let Some(ledger) = ledgers.iter().find(is_written) else {
        return Ok(());
    };
    if ledger.has_pending() {
        let writer = &attempt.server.storage.writer;
        if !ledger.flush(writer, attempt.request.deadline).await {
            return Err(Status::modified(attempt.request.of, &attempt.name).into());
        }
    } else if ledger.has_head() || may_create_ledger(attempt) {
        ledger.start_epoch(along);
    }
    Ok(())
}

/// How a write is counted; none if it changes nothing that is.
fn counted<'a>(attempt: &Attempt<'_>, new: &'a Doc, old: Option<&'a Doc>) -> Option<Write<'a>> {
    let (group, resource) = attempt.resource();
    let old = old.filter(|_| attempt.operation == Operation::Update);
    let kind = Kind::of(group, resource)?;
    let is_changed = kind.is_changed_by(attempt.subresource(), At::root(new), old.map(At::root));
    is_changed.then_some(Write { kind, new, old })
}

/// A write's charge for each quota, if all of them allow it.
async fn charge(
    attempt: &Attempt<'_>,
    write: &Write<'_>,
    ledgers: Vec<Ledger>,
) -> Outcome<Vec<Charge>> {
    let (kind, new, old) = (&write.kind, write.new, write.old);
    let mut now = kind.usage(At::root(new), attempt.request.moment);
    let is_new_claim = kind.is_resource_claims() && old.is_none();
    if is_new_claim {
        now.add(&extended_usage(attempt, new).await?);
    }
    reject_negative(attempt, &now)?;
    let before = old.map(|old| kind.usage(At::root(old), attempt.request.moment));
    let mut charges = Vec::new();
    for ledger in ledgers {
        let quota = At::root(&ledger.quota);
        if !kind.concerns(quota) || !kind.matches(quota, At::root(new)) {
            continue;
        }
        judge_constraints(attempt, kind, &ledger.quota, new)?;
        // What moves into a quota counts as a whole.
        let counted = old.filter(|old| kind.matches(quota, At::root(old)));
        let delta = match (counted, &before) {
            (Some(_), Some(before)) => now.beyond(before),
            _ => now.only(|name| now.get(name).is_some_and(|amount| !amount.is_zero())),
        };
        let requested = delta.only(|name| ledger.hard.get(name).is_some());
        if !requested.0.is_empty() {
            reject_excess(attempt, &ledger, &requested)?;
            charges.push(ledger.charge(requested));
        }
    }
    // The usage of a pod's claim depends on the pod's earlier claims, so none may come in between.
    let depends_on_others = is_new_claim && owning_pod(At::root(new)).is_some();
    if depends_on_others || charges.len() > PARALLEL_QUOTAS_MAX {
        charges.iter_mut().for_each(Charge::make_exclusive);
    }
    Ok(charges)
}

fn reject_negative(attempt: &Attempt<'_>, usage: &Amounts) -> Outcome<()> {
    let negative = usage.only(|name| usage.get(name).is_some_and(|amount| amount.signum() < 0));
    if negative.0.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = negative.0.keys().map(String::as_str).collect();
    let names = names.join(",");
    Err(attempt.forbidden(format!("quota usage is negative for resource(s): {names}")))
}

fn judge_constraints(attempt: &Attempt<'_>, kind: &Kind, quota: &Doc, new: &Doc) -> Outcome<()> {
    let status = At::root(quota).get("status");
    let hard = status.get("hard").items().map(At::key);
    let restricted: Vec<&str> = hard.filter(|name| kind.counts(name)).collect();
    let name = metadata::text(quota, "name");
    if let Some(why) = kind.missing(&restricted, At::root(new)) {
        return Err(attempt.forbidden(format!("failed quota: {name}: {why}")));
    }
    let is_known = |resource: &&str| status.get("used").entry(resource).is_some();
    if !restricted.iter().all(is_known) {
        let mut restricted = restricted.clone();
        restricted.sort_unstable();
        let resources = restricted.join(",");
        let why = format!("status unknown for quota: {name}, resources: {resources}");
        return Err(attempt.forbidden(why));
    }
    Ok(())
}

/// The extended resources of a new ResourceClaim. Its spec is immutable, so updates add nothing.
async fn extended_usage(attempt: &Attempt<'_>, claim: &Doc) -> Outcome<Amounts> {
    // The class or the pod may be only moments old.
    attempt.catch_up().await;
    let (objects, namespace) = (attempt.objects(), attempt.namespace());
    let (group, claims) = attempt.resource();
    let mut usage = ExtendedUsage::default();
    for class in objects.try_list(group, "deviceclasses", "")? {
        usage.add_class(At::root(&class.doc()));
    }
    if let Some(owner) = owning_pod(At::root(claim))
        && let Some(pod) = objects.try_get("", "pods", namespace, owner.get("name").str())?
    {
        usage.add_pod(At::root(&pod.doc()), attempt.request.moment);
        for earlier in objects.try_list(group, claims, namespace)? {
            usage.charge(At::root(&earlier.doc()));
        }
    }
    Ok(usage.charge(At::root(claim)))
}

fn reject_excess(attempt: &Attempt<'_>, ledger: &Ledger, requested: &Amounts) -> Outcome<()> {
    let (hard, used) = (&ledger.hard, &ledger.used);
    let mut sum = used.clone();
    sum.add(requested);
    let exceeds = |name: &str| match (sum.get(name), hard.get(name)) {
        (Some(sum), Some(hard)) => requested.get(name).is_some() && sum > hard,
        _ => false,
    };
    let exceeded = requested.only(exceeds);
    if exceeded.0.is_empty() || attempt.subresource() == "status" {
        return Ok(());
    }
    Err(attempt.forbidden(format!(
        "exceeded quota: {}, requested: {}, used: {}, limited: {}",
        metadata::text(&ledger.quota, "name"),
        exceeded.shown(),
        used.only(exceeds).shown(),
        hard.only(exceeds).shown()
    )))
}

/// Adds the charges to the write's transaction, and keeps the turn until that has ended.
fn commit(
    attempt: &mut Attempt<'_>,
    charges: &[Charge],
    turn: Option<Turn>,
    along: &mut Along,
) -> Outcome<()> {
    for charge in charges {
        if !seams::Mutant::QuotaInTwoSteps.is_planted() {
            charge.guard(along);
        }
        charge.record(along, may_create_ledger(attempt))?;
    }
    let may_be_pending = charges.iter().any(Charge::has_head);
    let storage = attempt.server.storage.clone();
    let namespace = attempt.namespace().to_string();
    let deadline = attempt.request.deadline;
    attempt.afterwards(move |revision| async move {
        drop(turn);
        if !may_be_pending {
            return;
        }
        // The write is committed, so the request must not run into its deadline here.
        let now = Instant::now();
        let deadline = now + FLUSH_TIMEOUT.min(deadline.saturating_duration_since(now) / 2);
        flush_if_last(&storage.writer, &namespace, revision, deadline).await;
    });
    Ok(())
}

/// Flushes the ledgers whose latest charge is the write at `revision`, so that the status is exact once all writes
/// have their responses. After a failure the next write does that, or the controller's recount.
async fn flush_if_last(writer: &Writer, namespace: &str, revision: u64, deadline: Instant) {
    let ledgers = Ledger::read_all(writer, namespace, Freshness::AtLeast(revision), deadline).await;
    let mut ledgers = ledgers.unwrap_or_default();
    ledgers.retain(|ledger| ledger.has_pending() && ledger.last_charged() == revision);
    join_all(ledgers.iter().map(|ledger| ledger.flush(writer, deadline))).await;
}

#[cfg(test)]
mod tests;
