//! KubeDnsTakeover: the built-in Service `kube-dns` gives way to a user's DNS Service.
//!
//! CoreDNS manifests create a Service in `kube-system` with its name, its address or both. The
//! built-in one is deleted first. If the creation then fails, its controller creates it again.

use api::doc::Doc;
use api::metadata;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;
use apiserver_storage::failure;
use apiserver_strategies::validation::At;
use futures::future::BoxFuture;

use crate::registry::delete::DeleteOptions;
use crate::registry::{Call, Own, WriteHook};

const NAMESPACE: &str = "kube-system";
const NAME: &str = "kube-dns";
/// `true` on the Service that the controller created.
const ANNOTATION: &str = "trireme.io/built-in-dns";

/// The write hook of Services that runs before allocation.
pub(crate) struct KubeDnsTakeover;

impl WriteHook for KubeDnsTakeover {
    fn prepare<'a>(
        &'a self,
        call: &'a Call<'_>,
        new: &'a mut Doc,
        old: Option<&'a Doc>,
        _along: &'a mut Along,
    ) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move {
            if old.is_some() || call.namespace() != NAMESPACE || call.dry_run || is_built_in(new) {
                return Ok(());
            }
            let api = call.context;
            let catch_up = async || {
                let caught_up = api.storage.cache.catch_up(call.deadline).await;
                caught_up.map_err(|error| failure::of_read(&error))
            };
            catch_up().await?;
            let existing = api.objects().try_get("", "services", NAMESPACE, NAME)?;
            let existing = existing.map(|service| service.doc());
            let Some(existing) = existing.filter(|old| is_built_in(old) && collides(new, old))
            else {
                return Ok(());
            };
            let request = Own::new(api, "delete", ("", "v1", "services"), (NAMESPACE, NAME))?;
            let unchanged = DeleteOptions {
                resource_version: Some(metadata::text(&existing, "resourceVersion").to_string()),
                ..DeleteOptions::default()
            };
            match request.call(api)?.delete(&unchanged).await {
                Err(status) if !matches!(status.reason, "NotFound" | "Conflict") => {
                    return Err(status);
                }
                _ => {}
            }
            // The allocator finds free addresses in the cache.
            catch_up().await?;
            Ok(())
        })
    }
}

/// A selector means that a user has applied their own Service over the built-in one.
fn is_built_in(service: &Doc) -> bool {
    service
        .root()
        .text(&["metadata", "annotations", ANNOTATION])
        == "true"
        && At::root(service).path(&["spec", "selector"]).is_empty()
}

fn collides(new: &Doc, built_in: &Doc) -> bool {
    let spec = At::root(new).get("spec");
    let taken = At::root(built_in).path(&["spec", "clusterIPs"]);
    let mut requested = spec
        .get("clusterIPs")
        .items()
        .chain([spec.get("clusterIP")]);
    metadata::text(new, "name") == NAME || requested.any(|address| taken.contains(address.str()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::Server;

    const SERVICES: &str = "/api/v1/namespaces/kube-system/services";
    const ADDRESS: &str = "10.96.0.10";

    fn built_in() -> String {
        let metadata = json!({"name": NAME, "annotations": {ANNOTATION: "true"}});
        let spec = json!({"clusterIP": ADDRESS, "ports": [{"port": 53}]});
        json!({"metadata": metadata, "spec": spec}).to_string()
    }

    fn coredns(name: &str, address: &str) -> String {
        let spec = json!({"clusterIP": address, "selector": {"a": "b"}, "ports": [{"port": 53}]});
        json!({"metadata": {"name": name}, "spec": spec}).to_string()
    }

    #[tokio::test]
    async fn a_service_with_the_name_or_the_address_replaces_the_built_in_one() {
        let server = Server::start().await;
        for (name, address) in [(NAME, ADDRESS), (NAME, ""), ("coredns", ADDRESS)] {
            server.create(SERVICES, &built_in()).await.ok();
            server.create(SERVICES, &coredns(name, address)).await.ok();
            let path = format!("{SERVICES}/{name}");
            server.ask("DELETE", &path, "").await.ok();
            let cache = &server.api.storage.cache;
            let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(20);
            cache.catch_up(deadline).await.unwrap();
        }
    }

    #[tokio::test]
    async fn nothing_else_deletes_a_service() {
        let server = Server::start().await;
        let path = format!("{SERVICES}/{NAME}");
        let original = server.create(SERVICES, &built_in()).await.ok();
        server.create(SERVICES, &coredns("other", "")).await.ok();
        let elsewhere = "/api/v1/namespaces/default/services";
        assert_eq!(
            server.create(elsewhere, &coredns(NAME, ADDRESS)).await.code,
            422
        );
        let dry_run = format!("{SERVICES}?dryRun=All");
        server.create(&dry_run, &coredns(NAME, "")).await;
        assert_eq!(server.ask("GET", &path, "").await.ok(), original);

        let mut adopted = original;
        adopted.set_path(&["spec", "selector", "a"], "b");
        server.ask("PUT", &path, &adopted.to_string()).await.ok();
        assert_eq!(server.create(SERVICES, &coredns(NAME, "")).await.code, 409);
    }
}
