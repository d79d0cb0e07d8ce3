//! Finds webhooks that are down, or that could not be restarted once they are.

use api::at::At;
use apiserver_storage::{Objects, Storage};
use seams::lock;

use super::Webhook;
use crate::outbound::service::{Resolver, ServicePort};

impl Webhook {
    /// A sentence for each problem.
    pub(in crate::admission) fn problems(&self, storage: &Storage) -> Vec<String> {
        let (source, position) = &self.source;
        let root = At::root(source.kept_doc());
        let Some(webhook) = root.get("webhooks").items().nth(*position) else {
            return Vec::new();
        };
        let (kind, configuration) = (root.get("kind").str(), &self.configuration);
        let name = format!("webhook {} of {kind} {configuration}", self.name);
        let service = ServicePort::of(webhook.path(&["clientConfig", "service"]));
        let unresolved = service
            .as_ref()
            .and_then(|one| storage.addresses(one).err());
        let failure = unresolved.map(|error| error.to_string());
        let failure = failure.or_else(|| lock(&self.last_failure).clone());
        let effect = match self.ignores_failure {
            true => "is skipped",
            false => "rejects the requests that it matches",
        };
        let mut problems =
            Vec::from_iter(failure.map(|why| format!("{name} is down and {effect}: {why}")));
        // Whether match conditions exclude the pods depends on the request.
        let is_unconditional = !self.ignores_failure && webhook.get("matchConditions").is_empty();
        if let Some(service) = service.filter(|one| is_unconditional && self.guards(one, storage)) {
            problems.push(format!(
                "{name} matches its own pods, which cannot be replaced while it is down: exclude \
                 the namespace {} with namespaceSelector",
                service.namespace
            ));
        }
        problems
    }

    /// Whether the webhook is called when a pod of a Service is created.
    fn guards(&self, service: &ServicePort, objects: &dyn Objects) -> bool {
        let namespace = objects.get("", "namespaces", "", &service.namespace);
        let found = objects.get("", "services", &service.namespace, &service.name);
        let (Some(namespace), Some(found)) = (namespace, found) else {
            return false;
        };
        let Some(selector) = found.kept_doc().root().path(&["spec", "selector"]) else {
            return false;
        };
        let pods = objects.list("", "pods", &service.namespace).into_iter();
        let pod = pods.map(|pod| pod.doc()).find(|pod| {
            let label = |key| pod.root().path(&["metadata", "labels", key]);
            selector
                .children()
                .all(|wanted| label(wanted.key()) == Some(wanted))
        });
        // Without a pod, the Service's selector is all that is known of their labels.
        let labels = pod
            .as_ref()
            .and_then(|pod| pod.root().path(&["metadata", "labels"]));
        self.matcher
            .matches_new_pod(namespace.kept_doc(), labels.or(Some(selector)))
    }
}
