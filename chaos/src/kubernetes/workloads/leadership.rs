//! Releases the Leases of the scheduler and the controllers behind their holders' backs.
//!
//! A successor starts at once, with cold caches, while the old leader still works. Unschedulable pods make the scheduler
//! write Events at that moment.

use anyhow::Result;
use async_trait::async_trait;
use serde_json::json;

use super::objects::{self, fresh_name, object};
use crate::kubernetes::checkers::leadership::{
    self, CONTROLLERS, DEPOSE, EVENTS, SCHEDULER, SYSTEM,
};
use crate::kubernetes::client::Client;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, LEASES, PODS, Resource};
use crate::kubernetes::workload::{Checker, Context, Needs, Workload};

const WORKLOAD: &str = "leadership";
/// The cost of a round in operations. Most of it is the start of the new term.
const ROUND_COST: usize = 100;

pub(super) struct Leadership;

#[async_trait]
impl Workload for Leadership {
    fn name(&self) -> &'static str {
        WORKLOAD
    }

    fn description(&self) -> &'static str {
        "K4: the leading scheduler and controllers are deposed while they work"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![LEASES, EVENTS]
    }

    fn needs(&self) -> Needs {
        Needs {
            cluster_scope: true,
            controllers: true,
            trireme: true,
            ..Needs::default()
        }
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![leadership::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        objects::ensure_account(context).await
    }

    async fn run(&self, context: &Context) {
        let (mut client, mut dice) = (context.client(), context.dice(0));
        for lease in [SCHEDULER, CONTROLLERS].into_iter().cycle() {
            let server = context.server(&mut dice);
            let list = objects::list(context, PODS, WORKLOAD);
            let pods = client.call(server, "list-pods", &list).await;
            for pod in resource::items(&pods.body) {
                let delete = objects::force_delete(pod);
                client.call(server, "delete-unschedulable", &delete).await;
            }
            create_unschedulable(context, &mut client, server).await;
            let patch = json!({"spec": {"holderIdentity": ""}});
            let release = Request::patch(LEASES, SYSTEM, lease, patch);
            client.call(server, DEPOSE, &release).await;
            create_unschedulable(context, &mut client, server).await;
            if !context.pace(&mut dice, ROUND_COST).await {
                return;
            }
        }
    }
}

async fn create_unschedulable(context: &Context, client: &mut Client, server: usize) {
    let mut spec = objects::inert_pod_spec();
    spec["schedulerName"] = "default-scheduler".into();
    spec["nodeSelector"] = json!({"chaos-no-such-label": "true"});
    let name = fresh_name(context, WORKLOAD);
    let pod = object((PODS, "Pod"), WORKLOAD, &name, json!({"spec": spec}));
    let create = Request::create(PODS, &context.namespace, pod);
    client.call(server, "create-unschedulable", &create).await;
}
