//! K13: objects of many kinds are written through one server and read through all, whatever their versions.

use anyhow::{Result, ensure};
use async_trait::async_trait;
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::dice::Dice;
use crate::kubernetes::checkers;
use crate::kubernetes::client::Client;
use crate::kubernetes::log::Change;
use crate::kubernetes::request::{Reply, Request};
use crate::kubernetes::resource::{
    CONFIG_MAPS, CRDS, DEPLOYMENTS, JOBS, LEASES, ROLES, Resource, SECRETS, SERVICE_ACCOUNTS,
};
use crate::kubernetes::servers::BACKOFF;
use crate::kubernetes::workload::{Checker, Context, RETRY_TIMEOUT, Workload};

/// The name of the workload and of its objects, which are never deleted.
const NAME: &str = "skew";
/// The `f` of reads; their result is a digest of the object.
pub(in crate::kubernetes) const READ: &str = "skew-read";
/// The `f` of writes; their result is a digest of the object.
pub(in crate::kubernetes) const WRITE: &str = "skew-write";
/// The `f` of the last read of each object on each server.
pub(in crate::kubernetes) const FINAL: &str = "skew-final";
/// The `f` of requests for the discovery document of a group.
pub(in crate::kubernetes) const DISCOVER: &str = "discover";
/// The `f` of requests for a path that only the newest minor has.
pub(in crate::kubernetes) const NEW_PATH: &str = "skew-new-path";
const NEW_PATHS: [&str; 2] = [
    "/apis/storagemigration.k8s.io/v1",
    "/apis/resource.k8s.io/v1/devicetaintrules",
];
const CLIENTS: usize = 4;
const WIDGETS: Resource = Resource::namespaced("skew.chaos.invalid/v1", "skewwidgets");

#[derive(Default)]
pub(super) struct Skew {
    resources: Mutex<Vec<Resource>>,
}

#[async_trait]
impl Workload for Skew {
    fn name(&self) -> &'static str {
        NAME
    }

    fn description(&self) -> &'static str {
        "K13: every server reads what any server wrote and sends no false 404, also during a rolling upgrade"
    }

    fn resources(&self) -> Vec<Resource> {
        Vec::new()
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![checkers::skew::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        let mut objects = built_in_objects();
        if !context.is_foreign && define_widgets(context).await? {
            objects.push((WIDGETS, "SkewWidget", json!({"spec": {"size": 3}})));
        }
        for (resource, kind, mut object) in objects {
            object["apiVersion"] = resource.api.into();
            object["kind"] = kind.into();
            object["metadata"] = json!({"name": NAME});
            context
                .ensure(Request::create(resource, &context.namespace, object))
                .await?;
            self.resources.lock().await.push(resource);
        }
        Ok(())
    }

    async fn run(&self, context: &Context) {
        let resources = self.resources.lock().await;
        join_all(
            (0..CLIENTS).map(|client| run_client(context, &resources, context.dice(client as u64))),
        )
        .await;
    }

    async fn quiesce(&self, context: &Context) -> Result<()> {
        let resources = self.resources.lock().await;
        let read_all = async |server| {
            let mut client = context.client();
            let (deadline, mut backoff) = (Instant::now() + RETRY_TIMEOUT, BACKOFF);
            for resource in resources.iter() {
                loop {
                    let reply = read(context, &mut client, server, FINAL, *resource).await;
                    if reply.is_ok() || reply.is(404) || Instant::now() >= deadline {
                        break;
                    }
                    sleep(backoff.next_exact()).await;
                }
            }
        };
        join_all((0..context.servers.count()).map(read_all)).await;
        Ok(())
    }
}

async fn run_client(context: &Context, resources: &[Resource], mut dice: Dice) {
    let mut client = context.client();
    let servers = context.servers.count();
    while context.pace(&mut dice, CLIENTS * (servers + 2)).await {
        let Some(resource) = dice.pick(resources).copied() else {
            return;
        };
        let patch = json!({"metadata": {"annotations": {"written": context.unique().to_string()}}});
        let write = Request::patch(resource, &context.namespace, NAME, patch);
        client
            .call_with(context.server(&mut dice), WRITE, &write, digest)
            .await;
        for server in 0..servers {
            if !context.is_stopped() {
                read(context, &mut client, server, READ, resource).await;
            }
        }
        client
            .call(context.server(&mut dice), DISCOVER, &discovery(resource))
            .await;
        if !context.is_foreign {
            let request = Request::raw(NEW_PATHS[dice.below(NEW_PATHS.len())]);
            client
                .call(context.server(&mut dice), NEW_PATH, &request)
                .await;
        }
    }
}

async fn read(
    context: &Context,
    client: &mut Client,
    server: usize,
    f: &str,
    resource: Resource,
) -> Reply {
    client
        .call_with(
            server,
            f,
            &Request::get(resource, &context.namespace, NAME),
            digest,
        )
        .await
}

fn discovery(resource: Resource) -> Request {
    let path = resource.path("");
    Request::raw(path.rsplit_once('/').map_or(&path, |(group, _)| group))
}

fn digest(object: &Value) -> Value {
    use std::hash::{DefaultHasher, Hash as _, Hasher as _};

    let mut hasher = DefaultHasher::new();
    Change::normalize(object.clone()).hash(&mut hasher);
    format!("{:016x}", hasher.finish()).into()
}

/// The resource, the kind and the fields of each object. None of them runs a pod.
fn built_in_objects() -> Vec<(Resource, &'static str, Value)> {
    let template = |restart_policy| {
        let containers = [
            json!({"name": "main", "image": "chaos.invalid/none", "resources": {"requests": {"cpu": "10m"}}}),
        ];
        json!({"metadata": {"labels": {"app": NAME}}, "spec": {"containers": containers, "restartPolicy": restart_policy}})
    };
    let deployment = json!({"replicas": 0, "selector": {"matchLabels": {"app": NAME}}, "template": template("Always")});
    let rule = json!({"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [NAME], "verbs": ["get"]});
    vec![
        (
            CONFIG_MAPS,
            "ConfigMap",
            json!({"data": {"text": "ü"}, "binaryData": {"bytes": "AP8="}}),
        ),
        (SECRETS, "Secret", json!({"data": {"key": "AP8="}})),
        (
            SERVICE_ACCOUNTS,
            "ServiceAccount",
            json!({"automountServiceAccountToken": false}),
        ),
        (ROLES, "Role", json!({"rules": [rule]})),
        (
            LEASES,
            "Lease",
            json!({"spec": {"holderIdentity": NAME, "leaseDurationSeconds": 15}}),
        ),
        (DEPLOYMENTS, "Deployment", json!({"spec": deployment})),
        (
            JOBS,
            "Job",
            json!({"spec": {"suspend": true, "template": template("Never")}}),
        ),
    ]
}

/// Creates a CRD and waits until every server serves it. Returns `false` if the cluster's version has no CRDs.
async fn define_widgets(context: &Context) -> Result<bool> {
    if context
        .servers
        .retry(&Request::list(CRDS, "").query("limit", 1), RETRY_TIMEOUT)
        .await
        .is(404)
    {
        return Ok(false);
    }
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let definition = json!({
        "apiVersion": CRDS.api,
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "skewwidgets.skew.chaos.invalid"},
        "spec": {
            "group": "skew.chaos.invalid",
            "scope": "Namespaced",
            "names": {"plural": WIDGETS.plural, "kind": "SkewWidget"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        },
    });
    context
        .ensure(Request::create(CRDS, "", definition))
        .await?;
    let (deadline, mut backoff) = (Instant::now() + RETRY_TIMEOUT, BACKOFF);
    for server in 0..context.servers.count() {
        for request in [
            discovery(WIDGETS),
            Request::list(WIDGETS, &context.namespace),
        ] {
            while !context.servers.send(server, &request).await.is_ok() {
                ensure!(
                    Instant::now() < deadline,
                    "server {server} does not serve the CRD"
                );
                sleep(backoff.next_exact()).await;
            }
        }
    }
    Ok(true)
}
