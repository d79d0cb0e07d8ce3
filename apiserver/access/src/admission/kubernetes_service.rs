//! KubernetesServiceAccess: writing the Service `default/kubernetes` needs the permission to write its Endpoints.
//!
//! Pods reach the API through it. An editor of the namespace could otherwise cut them all off, by renaming its port or
//! by deleting it and taking its address. Upstream allows that, and repairs no change. The plugin cannot be disabled.

use api::doc::Doc;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;

use super::{Attempt, Plugin};
use crate::authorization::Attributes;

const NAMESPACE: &str = "default";
const NAME: &str = "kubernetes";

pub(super) struct KubernetesServiceAccess;

impl Plugin for KubernetesServiceAccess {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[("", "services")]
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        if !attempt.is_of("", "services")
            || attempt.namespace() != NAMESPACE
            || attempt.name != NAME
        {
            return Ok(());
        }
        // A storage version migration rewrites it unchanged.
        if new.is_some() && new == old {
            return Ok(());
        }
        let update = Attributes {
            version: "v1",
            namespace: NAMESPACE,
            name: NAME,
            ..Attributes::resource(attempt.request.user, "update", "", "endpoints")
        };
        match attempt.server.authorizer.authorize(&update).await.is_allowed() {
            true => Ok(()),
            false => Err(attempt.forbidden(
                "all pods reach the API through this Service; changing it needs the permission to update its Endpoints",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use apiserver::testing::{Server, until};
    use apiserver_protocol::user::User;
    use serde_json::json;

    const SERVICES: &str = "/api/v1/namespaces/default/services";
    const OWN: &str = "/api/v1/namespaces/default/services/kubernetes";

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_editor_writes_every_service_but_that_of_the_api() {
        let server = Server::start().await;
        let binding = json!({
            "metadata": { "name": "editor" },
            "roleRef": { "kind": "ClusterRole", "name": "system:aggregate-to-edit" },
            "subjects": [{ "kind": "User", "name": "editor" }],
        });
        let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
        server.create(bindings, &binding.to_string()).await.ok();
        let editor = User::new("editor", &[]);
        let web = r#"{"metadata":{"name":"web"},"spec":{"ports":[{"port":80}]}}"#;
        until("the editor creates a Service", || async {
            server.ask_as(&editor, "POST", SERVICES, web).await.code == 201
        })
        .await;
        let renamed = r#"{"spec":{"ports":[{"name":"other","port":443}]}}"#;
        for (method, path, body) in [
            ("PATCH", OWN, renamed),
            ("DELETE", OWN, ""),
            ("DELETE", SERVICES, ""),
        ] {
            let answer = server.ask_as(&editor, method, path, body).await;
            assert_eq!(answer.code, 403, "{method} {path}");
            assert!(answer.refusal().1.contains("to update its Endpoints"));
        }
        server.ask("PATCH", OWN, renamed).await.ok();
    }
}
