//! NamespaceLifecycle: objects need a namespace that lives, and some namespaces live for ever.

use api::doc::Doc;
use api::minor::Minor;
use api::status::{Cause, Qualified, Status};
use apiserver_protocol::error::Outcome;
use apiserver_storage::{Along, keys};

use super::{Attempt, Operation, Plugin};

/// Namespaces that nobody deletes.
const IMMORTAL: [&str; 3] = ["default", "kube-system", "kube-public"];
const NAMESPACES: Qualified<'static> = Qualified {
    group: "",
    name: "namespaces",
};

pub(super) struct NamespaceLifecycle;

impl Plugin for NamespaceLifecycle {
    async fn admit(
        &self,
        attempt: &mut Attempt<'_>,
        _new: Option<&mut Doc>,
        _old: Option<&Doc>,
    ) -> Outcome<()> {
        let is_deletion = attempt.operation == Operation::Delete;
        if attempt.resource() == ("", "namespaces") {
            if is_deletion && IMMORTAL.contains(&&*attempt.name) {
                let why = "this namespace may not be deleted";
                return Err(Status::forbidden(NAMESPACES, &attempt.name, why).into());
            }
            if attempt.subresource() == "finalize" {
                require_discoverable_content(attempt)?;
            }
            return Ok(());
        }
        let needs_namespace = match attempt.operation {
            Operation::Create => true,
            Operation::Update => attempt.objects().minor() < Minor::V1_37,
            Operation::Delete | Operation::Connect => false,
        };
        if attempt.namespace().is_empty() || !needs_namespace {
            return Ok(());
        }
        look(attempt).await.map(drop)
    }

    /// What is new needs the namespace to be as it was judged when the transaction commits: no other
    /// server may let it end in between.
    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        _new: Option<&Doc>,
        _old: Option<&Doc>,
        along: &mut Along,
    ) -> Outcome<()> {
        let namespace = attempt.namespace();
        if attempt.operation != Operation::Create || namespace.is_empty() {
            return Ok(());
        }
        let revision = look(attempt).await?;
        let key = format!("{}{namespace}", keys::prefix("", "namespaces", false));
        along.needs(key, i64::try_from(revision).unwrap_or(i64::MAX));
        Ok(())
    }
}

/// Discovery lacks the resources of an unreadable CRD or APIService, so the namespace controller has not deleted their
/// objects. Those of a CRD are in the cache; those of an APIService cannot be known.
fn require_discoverable_content(attempt: &Attempt<'_>) -> Outcome<()> {
    let objects = attempt.objects();
    objects.try_list("apiregistration.k8s.io", "apiservices", "")?;
    let definitions = keys::prefix("apiextensions.k8s.io", "customresourcedefinitions", false);
    let unreadable = attempt.server.storage.cache.unreadable();
    let unreadable = unreadable.iter().filter(|one| one.prefix() == definitions);
    for (name, definition) in unreadable.flat_map(|one| &one.objects) {
        let (plural, group) = name.split_once('.').unwrap_or_default();
        if !objects.try_list(group, plural, &attempt.name)?.is_empty() {
            definition.readable()?;
        }
    }
    Ok(())
}

/// The revision of the namespace, if the attempt may go on in it.
async fn look(attempt: &Attempt<'_>) -> Outcome<u64> {
    let name = attempt.namespace();
    let found = attempt.get("", "namespaces", "", name).await?;
    let found = found.ok_or_else(|| Status::not_found(NAMESPACES, name))?;
    let is_creation = attempt.operation == Operation::Create;
    if is_creation && found.kept_doc().root().text(&["status", "phase"]) == "Terminating" {
        let mut status = attempt.forbidden(format!(
            "unable to create new content in namespace {name} because it is being terminated"
        ));
        status.details.causes.push(Cause {
            kind: "NamespaceTerminating".to_string(),
            message: format!("namespace {name} is being terminated"),
            field: "metadata.namespace".to_string(),
        });
        return Err(status);
    }
    Ok(found.revision)
}

#[cfg(test)]
mod tests {
    use apiserver::testing::Server;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn objects_need_a_namespace_that_lives() {
        let server = Server::start().await;
        let map = r#"{"metadata":{"name":"m"}}"#;
        let lost = server.create("/api/v1/namespaces/no/configmaps", map).await;
        assert_eq!(lost.refusal(), (404, "namespaces \"no\" not found"));
        let immortal = server.ask("DELETE", "/api/v1/namespaces/default", "").await;
        let want = "namespaces \"default\" is forbidden: this namespace may not be deleted";
        assert_eq!(immortal.refusal(), (403, want));

        server.namespace("ending").await;
        server
            .ask("DELETE", "/api/v1/namespaces/ending", "")
            .await
            .ok();
        let late = server
            .create("/api/v1/namespaces/ending/configmaps", map)
            .await;
        let want = "configmaps \"m\" is forbidden: unable to create new content in namespace ending \
                    because it is being terminated";
        assert_eq!(late.refusal(), (403, want));
        let cause = late
            .doc
            .root()
            .path(&["details", "causes"])
            .unwrap()
            .item(0)
            .unwrap();
        assert_eq!(cause.text(&["reason"]), "NamespaceTerminating");
        assert_eq!(cause.text(&["field"]), "metadata.namespace");
    }
}
