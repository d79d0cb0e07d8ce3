//! LocalPathTakeover: the built-in StorageClass `local-path` gives way to Rancher's, and returns after it.
//!
//! The provisioner's controller creates the built-in class unless a ConfigMap records that it has done so. This hook
//! deletes that record. A replacement by update needs no hook: the kind's validation allows it.

use api::doc::Doc;
use api::metadata;
use apiserver_protocol::error::Outcome;
use apiserver_storage::failure;
use apiserver_storage::{Along, keys};
use apiserver_strategies::kinds::storage::local_path::{NAME, is_built_in, is_replacement};
use apiserver_strategies::validation::At;
use futures::future::BoxFuture;

use super::delete::DeleteOptions;
use super::{Call, Own, WriteHook};

const CLASSES: (&str, &str, &str) = ("storage.k8s.io", "v1", "storageclasses");
/// The namespace and name of the controller's ConfigMap.
const MARKER: (&str, &str) = ("kube-system", "trireme-local-path");
const IS_DEFAULT: [&str; 3] = [
    "metadata",
    "annotations",
    "storageclass.kubernetes.io/is-default-class",
];

/// The write hook of StorageClasses.
pub(crate) struct LocalPathTakeover;

impl WriteHook for LocalPathTakeover {
    /// Deletes the built-in class before a replacement is created. If that fails, the controller creates it again.
    fn prepare<'a>(
        &'a self,
        call: &'a Call<'_>,
        new: &'a mut Doc,
        old: Option<&'a Doc>,
        _along: &'a mut Along,
    ) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move {
            if old.is_some() || call.dry_run || !is_replacement(At::root(new)) {
                return Ok(());
            }
            let api = call.context;
            let caught_up = api.storage.cache.catch_up(call.deadline).await;
            caught_up.map_err(|error| failure::of_read(&error))?;
            let existing = api.objects().try_get(CLASSES.0, CLASSES.2, "", NAME)?;
            let existing = existing.map(|class| class.doc());
            let Some(existing) = existing.filter(|class| is_built_in(At::root(class))) else {
                return Ok(());
            };
            // As after an apply, the cluster keeps a default class.
            if existing.root().text(&IS_DEFAULT) == "true"
                && new.root().text(&IS_DEFAULT).is_empty()
            {
                new.set_path(&IS_DEFAULT, "true");
            }
            let version = metadata::text(&existing, "resourceVersion").to_string();
            for (resource, name, resource_version) in [
                (("", "v1", "configmaps"), MARKER, None),
                (CLASSES, ("", NAME), Some(version)),
            ] {
                let request = Own::new(api, "delete", resource, name)?;
                let options = DeleteOptions {
                    resource_version,
                    ..DeleteOptions::default()
                };
                if let Err(status) = request.call(api)?.delete(&options).await
                    && !matches!(status.reason, "NotFound" | "Conflict")
                {
                    return Err(status);
                }
            }
            Ok(())
        })
    }

    /// The record goes in the transaction that deletes a replacement, so no controller has to observe either.
    fn commit(&self, _call: &Call<'_>, new: Option<&Doc>, old: Option<&Doc>, along: &mut Along) {
        if new.is_none() && old.is_some_and(|old| is_replacement(At::root(old))) {
            along.deletes(keys::prefix("", "configmaps", false) + &keys::local(MARKER.0, MARKER.1));
        }
    }
}
