//! ClaimStatusAccess: parts of a ResourceClaim's status need permissions beyond `resourceclaims/status`.
//!
//! Upstream checks them during validation, so a denial is a 422 and the plugin cannot be disabled.

use std::collections::{BTreeMap, BTreeSet};

use api::at::{At, same};
use api::doc::Doc;
use api::field::FieldError;
use api::status::{Qualified, Status};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::user::User;
use apiserver_storage::Along;

use super::{Attempt, Plugin};
use crate::authentication::service_account::NODE_NAME;
use crate::authorization::{Attributes, Decision, forbidden};

const GROUP: &str = "resource.k8s.io";
const RESOURCE: &str = "resourceclaims";

pub(super) struct ClaimStatusAccess;

impl Plugin for ClaimStatusAccess {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[(GROUP, RESOURCE)]
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let (Some(new), Some(old), "status") = (new, old, attempt.subresource()) else {
            return Ok(());
        };
        let [new, old] = [new, old].map(|claim| At::root(claim).get("status"));
        let mut errors = Vec::new();
        if ["allocation", "reservedFor"]
            .iter()
            .any(|key| !same(new.get(key), old.get(key)))
        {
            errors.extend(check_binding(attempt).await?);
        }
        // Deallocation drops the status of all devices, which needs no driver's permission.
        if new.has("allocation") {
            for driver in changed_drivers(new, old) {
                errors.extend(check_driver(attempt, driver, new.get("allocation")).await?);
            }
        }
        if errors.is_empty() {
            return Ok(());
        }
        let of = Qualified {
            group: GROUP,
            name: attempt.request.kind,
        };
        Err(Status::invalid(of, &attempt.name, &errors).into())
    }
}

/// Devices belong to the cluster, so this permission must hold in all namespaces.
async fn check_binding(attempt: &Attempt<'_>) -> Outcome<Option<FieldError>> {
    let verb = &*attempt.request.info.verb;
    let denial = denial(attempt, &attributes(attempt, verb, "binding")).await?;
    Ok(denial.map(|why| {
        let detail = format!(
            "changing status.allocation or status.reservedFor requires \
             resource=\"resourceclaims/binding\", verb=\"{verb}\" permission: {why}"
        );
        FieldError::forbidden("status.allocation", detail)
    }))
}

async fn check_driver(
    attempt: &Attempt<'_>,
    driver: &str,
    allocation: At<'_>,
) -> Outcome<Option<FieldError>> {
    let verb = &*attempt.request.info.verb;
    let mut verbs = vec![format!("arbitrary-node:{verb}")];
    if allocated_node(allocation).is_some_and(|node| runs_on(attempt.request.user, node)) {
        verbs.insert(0, format!("associated-node:{verb}"));
    }
    let mut first = None;
    for verb in &verbs {
        let wanted = Attributes {
            namespace: attempt.namespace(),
            name: driver,
            ..attributes(attempt, verb, "driver")
        };
        match denial(attempt, &wanted).await.transpose() {
            None => return Ok(None),
            denied => first = first.or(denied),
        }
    }
    Ok(first.transpose()?.map(|why| {
        let detail = format!(
            "changing status.devices requires resource=\"resourceclaims/driver\", verb=\"[{}]\" \
             permission: {why}",
            verbs.join(" ")
        );
        FieldError::forbidden("status.devices", detail)
    }))
}

fn attributes<'a>(attempt: &Attempt<'a>, verb: &'a str, subresource: &'a str) -> Attributes<'a> {
    Attributes {
        version: &attempt.request.info.version,
        subresource,
        ..Attributes::resource(attempt.request.user, verb, GROUP, RESOURCE)
    }
}

/// The message of a denial. A failure of the authorizer is an error, which clients retry.
async fn denial(attempt: &Attempt<'_>, wanted: &Attributes<'_>) -> Outcome<Option<String>> {
    match attempt.server.authorizer.authorize(wanted).await {
        Decision::Allow(_) => Ok(None),
        Decision::Failed(why) => Err(Status::internal(why).into()),
        denied => Ok(Some(forbidden(wanted, denied.reason()).message)),
    }
}

/// The drivers whose entries in `status.devices` are added, changed or removed.
fn changed_drivers<'d>(new: At<'d>, old: At<'d>) -> BTreeSet<&'d str> {
    let key =
        |device: At<'d>| ["driver", "pool", "device", "shareID"].map(|key| device.get(key).str());
    let mut before: BTreeMap<_, _> = old
        .get("devices")
        .items()
        .map(|one| (key(one), one))
        .collect();
    let mut drivers = BTreeSet::new();
    for device in new.get("devices").items() {
        if before
            .remove(&key(device))
            .is_none_or(|old| !same(old, device))
        {
            drivers.insert(device.get("driver").str());
        }
    }
    drivers.extend(before.into_keys().map(|[driver, ..]| driver));
    drivers
}

/// The node of an allocation that selects exactly one, by name.
fn allocated_node(allocation: At<'_>) -> Option<&str> {
    let term = only_item(allocation.path(&["nodeSelector", "nodeSelectorTerms"]))?;
    let field = only_item(term.get("matchFields"))?;
    let is_by_name = term.get("matchExpressions").is_empty()
        && field.get("key").str() == "metadata.name"
        && field.get("operator").str() == "In";
    only_item(field.get("values"))
        .filter(|_| is_by_name)
        .map(At::str)
}

fn only_item(list: At<'_>) -> Option<At<'_>> {
    list.items().next().filter(|_| list.len() == 1)
}

/// Whether the user is a service account whose token is bound to a node, or to a pod on it.
fn runs_on(user: &User, node: &str) -> bool {
    user.service_account().is_some()
        && user
            .extra
            .get(NODE_NAME)
            .is_some_and(|nodes| *nodes == [node])
}

#[cfg(test)]
mod tests;
