//! Rival schedulers that bind the same pod at once, through different servers, to nodes that do not exist.

use anyhow::Result;
use async_trait::async_trait;
use futures::future::join_all;
use serde_json::{Value, json};

use super::objects::{self, fresh_name, object};
use crate::kubernetes::checkers::bindings::{self, BIND, WORKLOAD};
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, PODS, Resource};
use crate::kubernetes::workload::{Checker, Context, Workload};

const RIVALS: usize = 2;
/// A list, a deletion, a creation and the bindings.
const ROUND_COST: usize = 3 + RIVALS;

pub(super) struct Bindings;

#[async_trait]
impl Workload for Bindings {
    fn name(&self) -> &'static str {
        WORKLOAD
    }

    fn description(&self) -> &'static str {
        "K6: rival schedulers bind the same pod"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![PODS]
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![bindings::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        objects::ensure_account(context).await
    }

    async fn run(&self, context: &Context) {
        let (mut client, mut dice) = (context.client(), context.dice(0));
        let mut rivals = [(); RIVALS].map(|()| context.client());
        while context.pace(&mut dice, ROUND_COST).await {
            let server = context.server(&mut dice);
            let spec = json!({"spec": objects::inert_pod_spec()});
            let pod = object(
                (PODS, "Pod"),
                WORKLOAD,
                &fresh_name(context, WORKLOAD),
                spec,
            );
            let create = Request::create(PODS, &context.namespace, pod);
            let reply = client.call(server, "create-unbound", &create).await;
            let Ok(pod) = &reply.into_result() else {
                continue;
            };
            let race = rivals
                .iter_mut()
                .zip(0..)
                .map(|(rival, number)| async move {
                    let server = (server + number) % context.servers.count();
                    rival.call(server, BIND, &bind(pod, number)).await
                });
            join_all(race).await;
            let list = objects::list(context, PODS, WORKLOAD);
            let pods = client.call(server, "list-pods", &list).await;
            for pod in resource::items(&pods.body) {
                let delete = objects::force_delete(pod);
                client.call(server, "delete-bound", &delete).await;
            }
        }
    }
}

fn bind(pod: &Value, rival: usize) -> Request {
    let (name, uid) = (resource::name(pod), resource::uid(pod));
    let node = format!("rival-{rival}.chaos.invalid");
    let binding = json!({
        "apiVersion": "v1",
        "kind": "Binding",
        "metadata": {"name": name, "uid": uid},
        "target": {"kind": "Node", "name": node},
    });
    Request::create(PODS, resource::namespace(pod), binding)
        .subresource("binding")
        .args(json!({"uid": uid, "node": node}))
}
