//! Accepts the names of a CRD in the transaction that writes it.
//!
//! A transaction that gives out a name compares and moves a key for that name, so two servers cannot give the same
//! name to two CRDs. The key of the group stands for all of its names.

use std::collections::BTreeSet;

use api::doc::Doc;
use api::metadata;
use apiserver_protocol::error::Outcome;
use apiserver_storage::failure;
use apiserver_storage::{Along, keys};
use apiserver_strategies::kinds::apiextensions::status::{self, Names};
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::registry::{Call, Context, WriteHook};

/// A CRD with more names moves the key of its group, since the store limits the compares of a transaction.
const NAME_KEYS_MAX: usize = 32;

/// The write hook of CustomResourceDefinitions.
pub(crate) struct AcceptNames;

impl WriteHook for AcceptNames {
    /// Validating a CRD compiles its patterns and rules.
    fn is_expensive(&self) -> bool {
        true
    }

    fn prepare<'a>(
        &'a self,
        call: &'a Call<'_>,
        new: &'a mut Doc,
        old: Option<&'a Doc>,
        along: &'a mut Along,
    ) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move {
            if call.info.subresource.is_empty() {
                status::report_structure(new, &call.now);
                return accept(call.context, new, &call.now, along, call.deadline).await;
            }
            // The status is written as it was sent, and the loop corrects it afterwards.
            let accepted = |crd: &Doc| Names::requested_and_accepted(crd).1;
            if old.map(accepted) != Some(accepted(new)) {
                along.puts(group_key(new), "");
            }
            Ok(())
        })
    }

    fn commit(&self, _: &Call<'_>, new: Option<&Doc>, old: Option<&Doc>, along: &mut Along) {
        if let Some(old) = old {
            release(old, new, along);
        }
    }
}

/// Sets the accepted names and the conditions of a CRD, and adds to its transaction what makes them safe.
pub(super) async fn accept(
    context: &Context,
    crd: &mut Doc,
    now: &str,
    along: &mut Along,
    deadline: Instant,
) -> Outcome<()> {
    // Validation would report invalid names twice.
    if !status::has_valid_names(crd) {
        return Ok(());
    }
    let (requested, accepted) = Names::requested_and_accepted(crd);
    if requested == accepted {
        status::reconcile(crd, &[], now);
        return Ok(());
    }
    // In this order: the names that were given out up to these revisions are in the cache.
    let seen = context.storage.cache.applied();
    let key = group_key(crd);
    let found = context.storage.writer.read(&key, deadline).await;
    let found = found.map_err(|error| failure::of_store(&error))?;
    let definitions = context.catch_up_with_definitions(deadline).await?;
    let (group, name) = (
        crd.root().text(&["spec", "group"]),
        metadata::text(crd, "name"),
    );
    let others = definitions.iter();
    let others = others.filter(|other| other.group == group && other.name() != name);
    let others: Vec<Names> = others.map(|other| other.names.clone()).collect();
    status::reconcile(crd, &others, now);
    if Names::requested_and_accepted(crd).1 == accepted {
        return Ok(());
    }
    along.needs(key.clone(), found.map_or(0, |pair| pair.mod_revision));
    let name_keys = name_keys(crd);
    // Masters of 0.3.0 compare only the key of the group, and run until this format level.
    if name_keys.len() <= NAME_KEYS_MAX && context.storage.cache.confines_tenants() {
        for name_key in name_keys {
            along.needs_unchanged(&name_key, seen);
            along.puts(name_key, "");
        }
    } else {
        along.needs_unchanged(&format!("{key}/"), seen);
        along.puts(key, "");
    }
    Ok(())
}

/// Deletes the keys of the names that a CRD gives up. `new` is `None` if it is removed.
pub(super) fn release(old: &Doc, new: Option<&Doc>, along: &mut Along) {
    let kept = new.map(name_keys).unwrap_or_default();
    for name_key in name_keys(old).difference(&kept).take(NAME_KEYS_MAX) {
        along.deletes(name_key.clone());
    }
}

/// The keys of a CRD's accepted names. Each ends with a slash, so that none is a prefix of another.
fn name_keys(crd: &Doc) -> BTreeSet<String> {
    let (group, names) = (group_key(crd), Names::requested_and_accepted(crd).1);
    let required = [names.plural, names.singular, names.kind, names.list_kind];
    let all = required.into_iter().chain(names.short_names);
    all.filter(|name| !name.is_empty())
        .map(|name| format!("{group}/{name}/"))
        .collect()
}

fn group_key(crd: &Doc) -> String {
    format!(
        "{}{}",
        keys::CRD_GROUPS,
        crd.root().text(&["spec", "group"])
    )
}
