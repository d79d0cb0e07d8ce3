//! ProtectedMarks: the labels and annotations that Trireme sets on tenants' objects, and later trusts, need a permission
//! that tenants lack. Anybody who may write the object may remove them. The plugin cannot be disabled.
//!
//! A forged mark is ignored with a warning, since operators and `kubectl get | kubectl apply` copy metadata innocently.

use api::doc::Doc;
use apiserver_protocol::error::Outcome;

use super::{Attempt, Plugin};
use crate::authorization::Attributes;

struct Mark {
    /// `labels` or `annotations`.
    map: &'static str,
    key: &'static str,
    /// The resource and subresource that its writer may update.
    resource: (&'static str, &'static str),
}

const MARKS: [Mark; 3] = [
    // `trireme status` reports these objects, and `backup confirm` starts them.
    Mark {
        map: "labels",
        key: "trireme.io/unconfirmed-restore",
        resource: ("namespaces", ""),
    },
    // The restore of a namespace takes these objects for its own unfinished work.
    Mark {
        map: "labels",
        key: "trireme.io/restoring",
        resource: ("namespaces", ""),
    },
    // That node answers for the addresses of a load balancer.
    Mark {
        map: "annotations",
        key: "lb.trireme.io/announced-by",
        resource: ("services", "status"),
    },
];

/// Their controllers find these by a selector, and would create them without end if they lost a selected label.
const SELECTED: [(&str, &str); 3] = [
    ("", "pods"),
    ("apps", "replicasets"),
    ("apps", "controllerrevisions"),
];

impl Mark {
    fn value<'d>(&self, object: Option<&'d Doc>) -> Option<&'d str> {
        let path = ["metadata", self.map, self.key];
        object?.root().path(&path)?.as_str()
    }

    async fn is_permitted(&self, attempt: &Attempt<'_>) -> bool {
        let (resource, subresource) = self.resource;
        let update = Attributes {
            version: "v1",
            subresource,
            ..Attributes::resource(attempt.request.user, "update", "", resource)
        };
        let decision = attempt.server.authorizer.authorize(&update).await;
        decision.is_allowed()
    }

    fn explanation(&self) -> String {
        let (resource, subresource) = self.resource;
        let separator = if subresource.is_empty() { "" } else { "/" };
        format!(
            "{} is set by Trireme; setting it needs the cluster-wide permission to update {resource}{separator}{subresource}",
            self.key
        )
    }

    fn revert(&self, object: &mut Doc, stored: Option<&str>) {
        let Some(map) = object.find_path(&["metadata", self.map]) else {
            return;
        };
        match stored {
            Some(value) => _ = object.set(map, self.key, value),
            None => _ = object.remove(map, self.key),
        }
    }
}

pub(super) struct ProtectedMarks;

impl Plugin for ProtectedMarks {
    async fn admit(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&mut Doc>,
        old: Option<&Doc>,
    ) -> Outcome<()> {
        let Some(new) = new else {
            return Ok(());
        };
        for mark in &MARKS {
            let Some(wanted) = mark.value(Some(&*new)) else {
                continue;
            };
            let stored = mark.value(old);
            if stored == Some(wanted) || mark.is_permitted(attempt).await {
                continue;
            }
            if SELECTED.contains(&attempt.resource()) && mark.map == "labels" {
                return Err(attempt.forbidden(mark.explanation()));
            }
            attempt.warn(format!("ignored: {}", mark.explanation()));
            mark.revert(new, stored);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use apiserver::testing::{Server, until};
    use apiserver_protocol::user::User;
    use serde_json::{Value, json};

    const SERVICES: &str = "/api/v1/namespaces/default/services";

    async fn editor(server: &Server) -> User {
        let binding = json!({
            "metadata": { "name": "editor" },
            "roleRef": { "kind": "ClusterRole", "name": "system:aggregate-to-edit" },
            "subjects": [{ "kind": "User", "name": "editor" }],
        });
        let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
        server.create(bindings, &binding.to_string()).await.ok();
        let editor = User::new("editor", &[]);
        until("the editor has its rights", || async {
            server
                .ask_as(&editor, "DELETE", &format!("{SERVICES}/absent"), "")
                .await
                .code
                == 404
        })
        .await;
        editor
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_editor_keeps_or_removes_a_mark_but_sets_none() {
        let server = Server::start().await;
        let editor = editor(&server).await;
        let marks = [
            ("labels", "trireme.io/unconfirmed-restore"),
            ("labels", "trireme.io/restoring"),
            ("annotations", "lb.trireme.io/announced-by"),
        ];
        for (index, (map, key)) in marks.into_iter().enumerate() {
            let name = format!("web{index}");
            let path = format!("{SERVICES}/{name}");
            let service = json!({"metadata": {"name": name, map: {key: "forged"}}, "spec": {"ports": [{"port": 80}]}});
            let created = server
                .ask_as(&editor, "POST", SERVICES, &service.to_string())
                .await;
            assert!(created.warnings[0].contains(key), "{:?}", created.warnings);
            assert_eq!(created.ok().root().text(&["metadata", map, key]), "");

            let patch = |value: Value| json!({"metadata": {map: {key: value}}}).to_string();
            server.ask("PATCH", &path, &patch(json!("real"))).await.ok();
            for (value, stored, warnings) in [
                (json!("real"), "real", 0),
                (json!("forged"), "real", 1),
                (Value::Null, "", 0),
                (json!("real"), "", 1),
            ] {
                let patched = server.ask_as(&editor, "PATCH", &path, &patch(value)).await;
                assert_eq!(patched.warnings.len(), warnings, "{key}");
                assert_eq!(patched.ok().root().text(&["metadata", map, key]), stored);
            }
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_mark_that_the_cache_has_not_seen_causes_no_warning() {
        let server = Server::start().await;
        let editor = editor(&server).await;
        let service = r#"{"metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}]}}"#;
        server.create(SERVICES, service).await.ok();
        let path = format!("{SERVICES}/web");
        let (lagging, store) = server.another_with_losses("two").await;
        until("the other server knows the editor", || async {
            lagging.ask_as(&editor, "PATCH", &path, "{}").await.code == 200
        })
        .await;
        store.silence(true);
        let mark = r#"{"metadata": {"labels": {"trireme.io/restoring": "real"}}}"#;
        server.ask("PATCH", &path, mark).await.ok();
        let patched = lagging.ask_as(&editor, "PATCH", &path, mark).await;
        assert_eq!((patched.code, patched.warnings), (200, Vec::new()));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_selected_object_with_a_forged_label_is_rejected() {
        let server = Server::start().await;
        let labels = json!({"trireme.io/unconfirmed-restore": "true"});
        let metadata = json!({"name": "p", "labels": labels});
        let pod =
            json!({"metadata": metadata, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        let set = json!({"metadata": metadata, "spec": {"selector": {"matchLabels": labels}, "template": pod}});
        let revision = json!({"metadata": metadata, "revision": 1, "data": {}});
        for (controller, group, resource, object) in [
            ("replicaset", "api", "pods", &pod),
            ("deployment", "apis/apps", "replicasets", &set),
            ("statefulset", "apis/apps", "controllerrevisions", &revision),
        ] {
            let name = format!("system:serviceaccount:kube-system:{controller}-controller");
            let user = User::new(name.as_str(), &[]);
            let path = format!("/{group}/v1/namespaces/default/{resource}");
            let body = object.to_string();
            until(resource, || async {
                let answer = server.ask_as(&user, "POST", &path, &body).await;
                answer.code == 403 && answer.refusal().1.contains("is set by Trireme")
            })
            .await;
        }
    }
}
