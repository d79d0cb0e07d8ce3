//! Upstream's unsafe deletion: removes an unreadable object, without admission, finalizers or preconditions.

use api::doc::Doc;
use api::field::FieldError;
use api::status::Status;
use apiserver_access::admission::Operation;
use apiserver_access::authorization::{Attributes, Decision};
use apiserver_protocol::error::Outcome;
use apiserver_storage::encryption::Failure;
use apiserver_storage::failure;
use apiserver_storage::{Object, keys};
use bytes::Bytes;

use super::DeleteOptions;
use crate::registry::call::{Call, invalid_options};
use crate::registry::retry::{BACKOFF, Refusal};

pub(super) const GATE: &str = "AllowUnsafeMalformedObjectDeletion";
pub(super) const OPTION: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";
const VERB: &str = "unsafe-delete-ignore-read-errors";

/// Rejects the options that an unsafe deletion could not honour.
pub(super) fn check_options(options: &DeleteOptions, verb: &str) -> Outcome<()> {
    if !options.ignores_read_error {
        return Ok(());
    }
    let has_preconditions = options.uid.is_some() || options.resource_version.is_some();
    let mut errors = Vec::new();
    let invalid = |detail: &str| FieldError {
        value: Some("true".to_string()),
        ..FieldError::invalid(OPTION, "", detail)
    };
    for (field, is_set) in [
        ("propagationPolicy", options.propagation.is_some()),
        ("orphanDependents", options.orphan_dependents.is_some()),
        ("gracePeriodSeconds", options.grace_seconds.is_some()),
        ("preconditions", has_preconditions),
    ] {
        if is_set {
            errors.push(invalid(&format!("cannot be set together with .{field}")));
        }
    }
    if errors.is_empty() && verb == "deletecollection" {
        errors.push(invalid(
            "is not allowed with DELETECOLLECTION, try again after removing the option",
        ));
    }
    match errors.is_empty() {
        true => Ok(()),
        false => Err(invalid_options("DeleteOptions", &errors)),
    }
}

impl Call<'_> {
    /// Deletes the object that the request names, if its latest revision is unreadable.
    ///
    /// # Errors
    ///
    /// 403 without the permission, 409 if the object is readable, 503 while its KMS plugin fails.
    pub async fn delete_unreadable(&self, dry_run: bool) -> Outcome<()> {
        self.annotate("apiserver.k8s.io/unsafe-delete-ignore-read-error", "");
        self.authorize_unsafe_delete().await?;
        let name = &*self.info.name;
        let local = keys::local(self.namespace(), name);
        let key = format!("{}{local}", self.stored()?.prefix);
        // Enough for the hooks to move the policy epoch or remove a Lease's fence.
        let mut old = Doc::new();
        old.set_path(&["metadata", "name"], name);
        old.set_path(&["metadata", "namespace"], self.namespace());
        let writer = &self.context.storage.writer;
        let mut backoff = BACKOFF;
        loop {
            let found = writer.read(&key, self.deadline).await;
            let found = found.map_err(|error| failure::of_store(&error))?;
            let found = found.ok_or_else(|| Status::not_found(self.of(), name))?;
            let revision = found.mod_revision.unsigned_abs();
            if self.is_readable(&key, revision, found.value).await? {
                let why =
                    "unsafe deletion is not allowed because the object is decodable from storage";
                return Err(Status::conflict(self.of(), name, why).into());
            }
            if dry_run {
                return Ok(());
            }
            let mut along = self.begin(Operation::Delete).await?;
            self.accompany(None, Some(&old), &self.read_set(), &mut along);
            let Err(error) = writer.delete(&key, revision, &along, self.deadline).await else {
                tracing::warn!(key, user = ?self.user.name, "deleted an unreadable object");
                return Ok(());
            };
            if let Refusal::Failed(status) = self.refusal(name, error) {
                return Err(status);
            }
            self.settle(name, &mut backoff).await?;
        }
    }

    async fn authorize_unsafe_delete(&self) -> Outcome<()> {
        let attributes = Attributes {
            verb: VERB,
            ..self.as_create()
        };
        match self.context.authorizer.authorize(&attributes).await {
            Decision::Allow(_) => Ok(()),
            Decision::Failed(why) => Err(Status::internal(why).into()),
            Decision::Deny(reason) | Decision::NoOpinion(reason) => {
                let why = format!("not permitted to do {VERB:?}, reason: {reason}");
                Err(Status::forbidden(self.of(), &self.info.name, why).into())
            }
        }
    }

    /// A read waits only briefly for a KMS plugin, and an outage of the plugin must not pass for damage.
    async fn is_readable(&self, key: &str, revision: u64, mut value: Bytes) -> Outcome<bool> {
        if let Some(encrypted) = &self.context.encrypted {
            match encrypted.decrypt(key, &value).await {
                Ok(plain) => value = plain,
                Err(Failure::Broken(_)) => {}
                Err(Failure::Unwell(why)) => {
                    let why = format!("cannot tell whether the object is readable: {why}");
                    return Err(Status::unavailable(why).into());
                }
            }
        }
        Ok(Object::from_stored(revision, &value, self.stored_schema()).is_ok())
    }
}
