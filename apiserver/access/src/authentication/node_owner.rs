//! Which machine a node's name belongs to.
//!
//! An owner is the fingerprint of a key. The signer writes it into a node's client certificate as a URI, and passes
//! it on at each renewal. A Node records the owner of the first certificate that writes it, and all other certificates
//! for its name are then rejected. The admission plugin NodeOwnership writes and protects that record.

use std::time::Duration;

use api::doc::Node;
use api::status::{Qualified, Status};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::user::User;
use apiserver_storage::failure;
use apiserver_storage::{Objects, References, Storage};
use apiserver_strategies::kinds::node_key::{PREFIX, fingerprint};
use seams::Clock;
use tokio::time::{Instant, sleep};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::X509Certificate;

pub use apiserver_strategies::kinds::node_key::OWNER;

/// On a Node: the fingerprint of the key that its machine keeps. Only the node sets it. It differs from the owner if
/// the first certificate was a kubelet's, whose key is gone.
pub const MACHINE_KEY: &str = "trireme.io/node-key";
/// On a master's identity Lease: the name of its own node, a blank, and that node's owner.
pub const RESERVATION: &str = "trireme.io/own-node";
/// The start of every message that refuses a machine a name.
pub const TAKEN: &str = "the node name is taken";

/// The extra value with [`Holder::issued_seconds`].
const ISSUED: &str = "trireme.io/issued-at";
/// How far the signers of Kubernetes date a certificate back.
const BACKDATE_SECONDS: i64 = 300;
/// Between checks of a tunnel, on the tick that renews the server's Lease.
const POLL_INTERVAL: Duration = Duration::from_secs(4);

/// What a node's client certificate says about its machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// The owner that the certificate names, or else the fingerprint of its own key.
    pub owner: String,
    /// When a certificate that names no owner was issued, in Unix seconds.
    issued_seconds: Option<i64>,
}

/// What a Node says about its machine. Missing annotations are empty.
#[derive(Debug, Clone, Copy)]
pub struct Record<'a> {
    /// The annotation [`OWNER`].
    pub owner: &'a str,
    /// The annotation [`MACHINE_KEY`].
    pub machine_key: &'a str,
}

impl Holder {
    /// Of the first certificate in a PEM file.
    pub fn of_pem(pem: &[u8]) -> Option<Self> {
        let der = x509::pem::certificates(pem).next()?;
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
        Some(Self::of_certificate(&certificate))
    }

    pub(super) fn of_certificate(certificate: &X509Certificate<'_>) -> Self {
        let extension = certificate.subject_alternative_name().ok().flatten();
        let mut names = extension.iter().flat_map(|one| &one.value.general_names);
        let named = names.find_map(|name| match name {
            GeneralName::URI(uri) if uri.starts_with(PREFIX) => Some(uri.to_string()),
            _ => None,
        });
        let issued = certificate.validity().not_before.timestamp() + BACKDATE_SECONDS;
        Self {
            issued_seconds: named.is_none().then_some(issued),
            owner: named.unwrap_or_else(|| fingerprint(certificate.public_key().raw)),
        }
    }

    /// The node's name and the holder, if the user is a node that showed a certificate.
    pub fn of_user(user: &User) -> Option<(&str, Self)> {
        let node = user.node_name()?;
        let extra = |key: &str| user.extra.get(key).and_then(|values| values.first());
        let holder = Self {
            owner: extra(OWNER)?.clone(),
            issued_seconds: extra(ISSUED).and_then(|text| text.parse().ok()),
        };
        Some((node, holder))
    }

    pub(super) fn add_to(self, user: &mut User) {
        user.extra.insert(OWNER.into(), vec![self.owner]);
        if let Some(seconds) = self.issued_seconds {
            user.extra.insert(ISSUED.into(), vec![seconds.to_string()]);
        }
    }
}

impl<'a> Record<'a> {
    pub(crate) fn of(node: Node<'a>) -> Self {
        Self {
            owner: node.text(&["metadata", "annotations", OWNER]),
            machine_key: node.text(&["metadata", "annotations", MACHINE_KEY]),
        }
    }

    /// Whether a certificate may act as the node.
    ///
    /// One that names no owner comes from another signer or an earlier release, or from an administrator. It counts if it is newer than the
    /// record, since a kubelet's renewal by such a signer cannot be linked to the earlier key.
    pub fn admits(&self, holder: &Holder) -> bool {
        let is_newer = matches!(
            (holder.issued_seconds, self.parts().1.parse::<i64>()),
            (Some(issued), Ok(recorded)) if issued > recorded
        );
        self.owner.is_empty() || self.has_key(&holder.owner) || is_newer
    }

    /// Whether the name belongs to the key with this fingerprint.
    pub(crate) fn has_key(&self, key: &str) -> bool {
        !key.is_empty() && [self.parts().0, self.machine_key].contains(&key)
    }

    fn parts(&self) -> (&'a str, &'a str) {
        self.owner.split_once(' ').unwrap_or((self.owner, ""))
    }
}

/// The 403 for a machine that lacks the key of a Node's name.
pub(crate) fn taken(node: &str) -> Box<Status> {
    refusal(
        node,
        &format!(
            "this machine lacks the key of the Node {node}. Give the machine another name, or run \
             `kubectl delete node {node}` once the Node's machine is off for good"
        ),
    )
}

/// The 403 for a machine that may not use a name.
pub(crate) fn refusal(node: &str, why: &str) -> Box<Status> {
    let of = Qualified {
        group: "",
        name: "nodes",
    };
    Status::forbidden(of, node, format!("{TAKEN}: {why}")).into()
}

/// Rejects a node whose name belongs to another machine. Otherwise it gives the user the recorded owner, which the
/// node's next certificate inherits.
///
/// # Errors
///
/// Also if the Node is unreadable, or the cache is not filled.
pub async fn verify(storage: &Storage, user: &mut User, deadline: Instant) -> Outcome<()> {
    let Some((node, holder)) = Holder::of_user(user) else {
        return Ok(());
    };
    if storage.cache.applied() == 0 {
        return Err(Status::unavailable("this server is not in sync with the store").into());
    }
    let owner = match recorded_owner(storage, node, &holder) {
        Ok(owner) => owner,
        // The Node may have been deleted a moment ago, through another server.
        Err(_) => {
            let caught_up = Box::pin(storage.cache.catch_up(deadline)).await;
            caught_up.map_err(|error| failure::of_read(&error))?;
            recorded_owner(storage, node, &holder)?
        }
    };
    if let Some(owner) = owner {
        user.extra.insert(OWNER.into(), vec![owner]);
    }
    Ok(())
}

/// Returns once the user is a node whose name belongs to another machine.
pub async fn until_taken(objects: &dyn Objects, user: &User, clock: &dyn Clock) {
    let Some((node, holder)) = Holder::of_user(user) else {
        return std::future::pending().await;
    };
    while recorded_owner(objects, node, &holder).is_ok() {
        sleep(clock.until_tick(POLL_INTERVAL)).await;
    }
}

/// The owner in the cached Node, if there is one.
///
/// # Errors
///
/// If the Node does not admit the holder, or is unreadable.
pub fn recorded_owner(
    objects: &dyn Objects,
    node: &str,
    holder: &Holder,
) -> Outcome<Option<String>> {
    let Some(object) = objects.try_get("", "nodes", "", node)? else {
        return Ok(None);
    };
    // Kept with the object, so that a heartbeat parses no Node.
    let kept = object.references(annotations);
    let record = Record {
        owner: &kept[0].1,
        machine_key: &kept[1].1,
    };
    if !record.admits(holder) {
        return Err(taken(node));
    }
    Ok((!record.owner.is_empty()).then(|| record.parts().0.to_string()))
}

fn annotations(node: Node<'_>) -> References {
    let record = Record::of(node);
    Box::new([record.owner, record.machine_key].map(|text| (0_u8, Box::<str>::from(text))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_admits_its_keys_and_newer_certificates_without_an_owner() {
        for (recorded, owner, issued_seconds, is_admitted) in [
            ("", "other", None, true),
            ("first 100", "first", None, true),
            ("first 100", "first", Some(1), true),
            ("first 100", "machine", None, true),
            ("first 100", "other", None, false),
            ("first 100", "other", Some(100), false),
            ("first 100", "other", Some(101), true),
            ("damaged", "other", Some(101), false),
            (" 100", "", None, false),
        ] {
            let record = Record {
                owner: recorded,
                machine_key: "machine",
            };
            let holder = Holder {
                owner: owner.into(),
                issued_seconds,
            };
            assert_eq!(record.admits(&holder), is_admitted, "{record:?} {holder:?}");
        }
    }
}
