//! OwnerReferencesPermissionEnforcement: owner references cannot be used to delete an object, or to block the
//! deletion of an owner, without the permission to do so directly.

use std::collections::HashSet;

use api::doc::Doc;
use api::resources::split_group_version;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;
use apiserver_strategies::validation::{At, same};

use super::{Attempt, Operation, Plugin};
use crate::authorization::Attributes;

pub(super) struct OwnerReferencesPermissionEnforcement;

impl Plugin for OwnerReferencesPermissionEnforcement {
    fn applies(&self, attempt: &Attempt<'_>) -> bool {
        // Kubelets send the whole pod with its status.
        let is_pod_status = attempt.resource() == ("", "pods") && attempt.subresource() == "status";
        matches!(attempt.operation, Operation::Create | Operation::Update) && !is_pod_status
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let Some(new) = new.map(owners) else {
            return Ok(());
        };
        let old = old.map(owners);
        if old.is_some_and(|old| same(old, new) || (old.is_empty() && new.is_empty())) {
            return Ok(());
        }
        if attempt.operation == Operation::Update {
            require_delete(attempt).await?;
        }
        let blocking = old
            .into_iter()
            .flat_map(At::items)
            .filter(|owner| blocks(*owner));
        let blocking: HashSet<&str> = blocking.map(|owner| owner.get("uid").str()).collect();
        let added = new
            .items()
            .filter(|owner| blocks(*owner) && !blocking.contains(owner.get("uid").str()));
        let added: Vec<At<'_>> = added.collect();
        if added.is_empty() || may_finalize(attempt, ["*", "*", "*"], "", "*").await {
            return Ok(());
        }
        for owner in added {
            require_finalize(attempt, owner).await?;
        }
        Ok(())
    }
}

fn owners(object: &Doc) -> At<'_> {
    At::root(object).path(&["metadata", "ownerReferences"])
}

fn blocks(owner: At<'_>) -> bool {
    owner.get("blockOwnerDeletion").flag()
}

async fn require_delete(attempt: &Attempt<'_>) -> Outcome<()> {
    let (group, resource) = attempt.resource();
    let delete = Attributes {
        version: &attempt.request.info.version,
        subresource: attempt.subresource(),
        namespace: attempt.namespace(),
        name: &attempt.name,
        ..Attributes::resource(attempt.request.user, "delete", group, resource)
    };
    match attempt
        .server
        .authorizer
        .authorize(&delete)
        .await
        .is_allowed()
    {
        true => Ok(()),
        false => Err(attempt.forbidden("cannot set an ownerRef on a resource you can't delete")),
    }
}

async fn require_finalize(attempt: &Attempt<'_>, owner: At<'_>) -> Outcome<()> {
    let (api_version, kind) = (owner.get("apiVersion").str(), owner.get("kind").str());
    let (group, version) = split_group_version(api_version);
    let find = || attempt.request.host.find_kind(group, version, kind);
    if find().is_none() {
        attempt.barrier().await?;
    }
    let Some(served) = find() else {
        return Err(attempt.forbidden(format!(
            "cannot set blockOwnerDeletion in this case because cannot find RESTMapping for APIVersion {api_version} Kind {kind}"
        )));
    };
    let namespace = if served.is_namespaced {
        attempt.namespace()
    } else {
        ""
    };
    match may_finalize(attempt, [group, version, &served.resource], namespace, owner.get("name").str()).await {
        true => Ok(()),
        false => Err(attempt.forbidden(
            "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on",
        )),
    }
}

async fn may_finalize(
    attempt: &Attempt<'_>,
    [group, version, resource]: [&str; 3],
    namespace: &str,
    name: &str,
) -> bool {
    let update = Attributes {
        version,
        subresource: "finalizers",
        namespace,
        name,
        ..Attributes::resource(attempt.request.user, "update", group, resource)
    };
    attempt
        .server
        .authorizer
        .authorize(&update)
        .await
        .is_allowed()
}
