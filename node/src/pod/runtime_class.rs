//! The runtime handler of a pod, from its RuntimeClass.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::errors;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::node::v1::RuntimeClass;
use kube::Api;
use node_base::checkpoint::Checkpoint;
use node_base::context::Context;
use node_base::spec::PodExt;
use tokio::time::timeout;
use tracing::warn;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a pod's handler is not known.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RuntimeClassError {
    #[error("runtimeclass.node.k8s.io {0:?} not found")]
    NotFound(String),
    #[error("failed to lookup RuntimeClass {0}: {1}")]
    Unavailable(String, String),
}

/// Looks handlers up in the API, and remembers them for times when it is unreachable.
#[derive(Clone)]
pub(crate) struct RuntimeClasses {
    api: Api<RuntimeClass>,
    /// Handlers by class.
    last_known: Arc<Checkpoint<BTreeMap<String, String>>>,
}

impl RuntimeClasses {
    pub(crate) fn new(ctx: &Context) -> Self {
        Self {
            api: Api::all(ctx.client.clone()),
            last_known: Arc::new(Checkpoint::new(ctx, "runtime-classes")),
        }
    }

    /// The handler; empty for a pod without a RuntimeClass.
    pub(crate) async fn handler(&self, pod: &Pod) -> Result<String, RuntimeClassError> {
        let name = pod.pod_spec().runtime_class_name.clone();
        let Some(name) = name.filter(|name| !name.is_empty()) else {
            return Ok(String::new());
        };
        let cause = match timeout(REQUEST_TIMEOUT, self.api.get_opt(&name)).await {
            Ok(Ok(class)) => {
                let handler = class.map(|class| class.handler);
                self.remember(name.clone(), handler.clone()).await;
                return handler.ok_or(RuntimeClassError::NotFound(name));
            }
            Ok(Err(error)) => errors::message(&error),
            Err(_) => "the API server did not respond".into(),
        };
        let known = self.last_known.update(|known| known.clone()).await;
        let handler = known.ok().and_then(|mut known| known.remove(&name));
        handler.ok_or(RuntimeClassError::Unavailable(name, cause))
    }

    async fn remember(&self, name: String, handler: Option<String>) {
        let saved = self.last_known.update(move |known| match handler {
            Some(handler) => known.insert(name, handler),
            None => known.remove(&name),
        });
        if let Err(error) = saved.await {
            warn!(%error, "cannot save a RuntimeClass's handler");
        }
    }
}

#[cfg(test)]
mod tests {
    use client::from_value;
    use serde_json::json;

    use super::*;
    use crate::test_node::TestNode;

    #[tokio::test]
    async fn a_handler_is_remembered_while_the_api_is_unreachable() {
        let node = TestNode::start().await;
        let class = r#"{"metadata": {"name": "safe"}, "handler": "runsc"}"#;
        node.server
            .create("/apis/node.k8s.io/v1/runtimeclasses", class)
            .await;
        let handler = async |ctx: &Context, class: &str| {
            let pod = json!({ "spec": { "containers": [], "runtimeClassName": class } });
            RuntimeClasses::new(ctx)
                .handler(&from_value(pod).unwrap())
                .await
        };
        assert_eq!(handler(&node.ctx, "safe").await, Ok("runsc".into()));
        assert_eq!(
            handler(&node.ctx, "other").await,
            Err(RuntimeClassError::NotFound("other".into()))
        );

        let refuse = tower::service_fn(async |_| {
            Err::<http::Response<kube::client::Body>, _>(std::io::Error::other("refused"))
        });
        let mut offline = node.ctx.clone();
        offline.client = kube::Client::new(refuse, "default");
        assert_eq!(handler(&offline, "").await, Ok(String::new()));
        assert_eq!(handler(&offline, "safe").await, Ok("runsc".into()));
        assert!(matches!(
            handler(&offline, "other").await,
            Err(RuntimeClassError::Unavailable(..))
        ));
    }
}
