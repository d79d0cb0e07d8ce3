//! Finds the parameter objects of a binding in the watch cache.
//!
//! Any kind can be a parameter, so the policy epoch cannot cover them. A request waits for the
//! cache instead, once, before it reads the first.

use std::sync::Arc;

use api::at::At;
use api::resources::split_group_version;
use api::selector::LabelSelector;
use apiserver_storage::{Object, Unreadable};

use crate::admission::matching::Fault;
use crate::admission::{Attempt, ServedKind};

/// A policy's `paramKind`.
pub(super) struct ParamKind {
    pub(super) api_version: String,
    pub(super) kind: String,
}

impl ParamKind {
    pub(super) fn parse(at: At<'_>) -> Option<Self> {
        at.is_set().then(|| Self {
            api_version: at.get("apiVersion").str().to_string(),
            kind: at.get("kind").str().to_string(),
        })
    }

    /// The resource that serves the kind.
    pub(super) async fn resolve(&self, attempt: &Attempt<'_>) -> Result<ServedKind, Fault> {
        let (group, version) = split_group_version(&self.api_version);
        let find = || attempt.request.host.find_kind(group, version, &self.kind);
        if let Some(served) = find() {
            return Ok(served);
        }
        attempt.barrier().await?;
        find().ok_or_else(|| {
            Fault::Configuration(format!(
                "failed to find resource referenced by paramKind: '{group}/{version}, Kind={}'",
                self.kind
            ))
        })
    }
}

/// A binding's `paramRef`.
pub(super) struct ParamRef {
    name: String,
    namespace: String,
    selector: Option<Result<LabelSelector, String>>,
    denies_if_missing: bool,
}

impl ParamRef {
    pub(super) fn parse(at: At<'_>) -> Option<Self> {
        at.is_set().then(|| Self {
            name: at.get("name").str().to_string(),
            namespace: at.get("namespace").str().to_string(),
            selector: at.get("selector").node().map(LabelSelector::from_node),
            denies_if_missing: at.get("parameterNotFoundAction").str() == "Deny",
        })
    }

    /// The parameters, in the version of the policy's `paramKind`.
    pub(super) async fn collect(
        &self,
        attempt: &Attempt<'_>,
        source: &ServedKind,
    ) -> Result<Vec<Option<Arc<Object>>>, Fault> {
        attempt.barrier().await?;
        let found = self.find(attempt, source).map_err(Fault::Configuration)?;
        if found.is_empty() && self.denies_if_missing {
            let why = "no params found for policy binding with `Deny` parameterNotFoundAction";
            return Err(Fault::Configuration(why.to_string()));
        }
        let served = attempt.request.host.serve(source, found).await;
        let served = served.map_err(|status| Fault::Configuration(status.message))?;
        Ok(served.into_iter().map(Some).collect())
    }

    fn find(&self, attempt: &Attempt<'_>, source: &ServedKind) -> Result<Vec<Arc<Object>>, String> {
        let namespace = match (source.is_namespaced, &*self.namespace) {
            (false, "") => "",
            (false, _) => {
                let why =
                    "paramRef.namespace must not be provided for a cluster-scoped `paramKind`";
                return Err(why.to_string());
            }
            (true, "") if attempt.request_namespace().is_empty() => {
                let why = "cannot use namespaced paramRef in policy binding that matches \
                           cluster-scoped resources";
                return Err(why.to_string());
            }
            (true, "") => attempt.request_namespace(),
            (true, namespace) => namespace,
        };
        let (objects, group, resource) = (attempt.objects(), &source.group, &source.resource);
        let unreadable = |error: Unreadable| error.to_string();
        if !self.name.is_empty() {
            let found = objects.try_get(group, resource, namespace, &self.name);
            return Ok(found.map_err(unreadable)?.into_iter().collect());
        }
        let selector = self.selector.as_ref();
        let selector = selector.ok_or("one of name or selector must be provided")?;
        let selector = selector.as_ref().map_err(String::clone)?;
        let all = objects.try_list(group, resource, namespace);
        let mut found = all.map_err(unreadable)?;
        found.retain(|one| selector.matches(one.kept_doc().root().path(&["metadata", "labels"])));
        Ok(found)
    }
}
