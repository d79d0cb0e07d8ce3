//! NodeOwnership: a Node records the machine that its name belongs to, and no other machine gets a certificate for it.
//!
//! Upstream lets every holder of a bootstrap token take any name. [`node_owner`] describes the record, and checks it
//! for each request. The plugin cannot be disabled.

use api::doc::Doc;
use apiserver_protocol::error::Outcome;
use apiserver_strategies::kinds::certificates::node_claim;

use super::{Attempt, Plugin};
use crate::authentication::node_owner::{self, Holder, MACHINE_KEY, OWNER, RESERVATION, Record};

const NODES: (&str, &str) = ("", "nodes");
const REQUESTS: (&str, &str) = ("certificates.k8s.io", "certificatesigningrequests");

pub(super) struct NodeOwnership;

impl Plugin for NodeOwnership {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[NODES, REQUESTS]
    }

    async fn admit(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&mut Doc>,
        old: Option<&Doc>,
    ) -> Outcome<()> {
        match (attempt.resource(), new, old) {
            (REQUESTS, Some(new), None) => check_request(attempt, new).await,
            (NODES, Some(new), None) => record_creator(attempt, new),
            (NODES, Some(new), Some(old)) => keep_record(attempt, new, old),
            _ => Ok(()),
        }
    }
}

/// A Node without a record has no key, so nobody gets its name with a token.
async fn check_request(attempt: &Attempt<'_>, request: &Doc) -> Outcome<()> {
    let Some((node, key)) = node_claim(attempt.request.user, request) else {
        return Ok(());
    };
    attempt.barrier().await?;
    match attempt.objects().try_get("", "nodes", "", &node)? {
        Some(found) if Record::of(found.doc().root()).has_key(&key) => Ok(()),
        Some(_) => Err(node_owner::taken(&node)),
        None => check_reservations(attempt, &node, &key),
    }
}

/// A running master keeps the name of its own node, also while that has no Node.
fn check_reservations(attempt: &Attempt<'_>, node: &str, owner: &str) -> Outcome<()> {
    let objects = attempt.objects();
    let mut is_reserved = false;
    for lease in objects.try_list("coordination.k8s.io", "leases", "kube-system")? {
        let lease = lease.doc();
        let reservation = lease.root().text(&["metadata", "annotations", RESERVATION]);
        match reservation.split_once(' ') {
            Some(reserved) if reserved == (node, owner) => return Ok(()),
            Some((name, _)) => is_reserved |= name == node,
            None => {}
        }
    }
    if is_reserved {
        let why = "it is that of a master's own node. Give this machine another name";
        return Err(node_owner::refusal(node, why));
    }
    Ok(())
}

/// Of machines that register at once, the store lets one create the Node.
fn record_creator(attempt: &Attempt<'_>, new: &mut Doc) -> Outcome<()> {
    if let Some(holder) = own_holder(attempt) {
        check_reservations(attempt, &attempt.name, &holder.owner)?;
        let record = new_record(attempt, &holder);
        new.set_path(&["metadata", "annotations", OWNER], &record);
    }
    Ok(())
}

/// Enrols a node whose Node has no record, and lets nobody change one. CNI plugins may patch every Node.
fn keep_record(attempt: &Attempt<'_>, new: &mut Doc, old: &Doc) -> Outcome<()> {
    let record = Record::of(old.root());
    let mut owner = record.owner.to_string();
    let mut machine_key = record.machine_key.to_string();
    if let Some(holder) = own_holder(attempt) {
        // The request was checked against the cache, which may be older.
        if !record.admits(&holder) {
            return Err(node_owner::taken(&attempt.name));
        }
        if owner.is_empty() {
            owner = new_record(attempt, &holder);
        }
        let declared = Record::of(new.root()).machine_key;
        if !declared.is_empty() {
            machine_key = declared.to_string();
        }
    }
    for (key, value) in [(OWNER, &owner), (MACHINE_KEY, &machine_key)] {
        let path = ["metadata", "annotations", key];
        let given = new.root().text(&path);
        if given == value.as_str() {
            continue;
        }
        let why = format!("the annotation {key} stays until the Node is deleted");
        if !given.is_empty() {
            return Err(attempt.forbidden(why));
        }
        // A replacement need not repeat it.
        if !old.root().text(&path).is_empty() {
            attempt.warn(why);
        }
        new.set_path(&path, value);
    }
    Ok(())
}

/// The certificate of a node that writes its own Node.
fn own_holder(attempt: &Attempt<'_>) -> Option<Holder> {
    let (node, holder) = Holder::of_user(attempt.request.user)?;
    (node == attempt.name).then_some(holder)
}

fn new_record(attempt: &Attempt<'_>, holder: &Holder) -> String {
    format!("{} {}", holder.owner, attempt.request.moment.seconds)
}
