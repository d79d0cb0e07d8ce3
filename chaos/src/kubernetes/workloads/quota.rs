//! Frees some units of a quota at a time, and races for them through all servers.

use anyhow::{Result, ensure};
use async_trait::async_trait;
use futures::future::join_all;
use serde_json::json;

use super::objects::{self, fresh_name, object};
use crate::kubernetes::checkers::quota::{self, COUNT, CREATE, POD_TEMPLATES, WORKLOAD};
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, RESOURCE_QUOTAS, Resource};
use crate::kubernetes::workload::{Checker, Context, Needs, Workload};

const HARD: usize = 5;
const CREATORS: usize = 4;
/// A list, two deletions on average and the creates.
const ROUND_COST: usize = 3 + CREATORS;

pub(super) struct Quota;

#[async_trait]
impl Workload for Quota {
    fn name(&self) -> &'static str {
        WORKLOAD
    }

    fn description(&self) -> &'static str {
        "K7: creates race for the last unit of a ResourceQuota"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![RESOURCE_QUOTAS, POD_TEMPLATES]
    }

    fn needs(&self) -> Needs {
        Needs {
            controllers: true,
            ..Needs::default()
        }
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![quota::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        let spec = json!({"spec": {"hard": {COUNT: HARD.to_string()}}});
        let body = object((RESOURCE_QUOTAS, "ResourceQuota"), WORKLOAD, WORKLOAD, spec);
        let create = Request::create(RESOURCE_QUOTAS, &context.namespace, body);
        context.ensure(create).await?;
        let is_counted = objects::converge(|| is_counted(context)).await?;
        ensure!(is_counted, "no controller wrote the quota's status");
        Ok(())
    }

    async fn run(&self, context: &Context) {
        let (mut client, mut dice) = (context.client(), context.dice(0));
        let mut creators = [(); CREATORS].map(|()| context.client());
        while context.pace(&mut dice, ROUND_COST).await {
            let server = context.server(&mut dice);
            let race = creators
                .iter_mut()
                .zip(0..)
                .map(|(creator, number)| async move {
                    let server = (server + number) % context.servers.count();
                    creator.call(server, CREATE, &create(context)).await
                });
            join_all(race).await;
            let list = objects::list(context, POD_TEMPLATES, WORKLOAD);
            let listed = client.call(server, "list-under-quota", &list).await;
            // Creates race for the last unit, or commit side by side if more are free.
            let kept = HARD - 1 - dice.below(CREATORS);
            for one in resource::items(&listed.body).iter().rev().skip(kept) {
                let delete =
                    Request::delete(POD_TEMPLATES, &context.namespace, resource::name(one));
                client.call(server, "delete-under-quota", &delete).await;
            }
        }
    }

    async fn quiesce(&self, context: &Context) -> Result<()> {
        objects::converge(|| is_counted(context)).await.map(drop)
    }
}

fn create(context: &Context) -> Request {
    let template = json!({"template": {"spec": objects::inert_pod_spec()}});
    let name = fresh_name(context, WORKLOAD);
    let body = object((POD_TEMPLATES, "PodTemplate"), WORKLOAD, &name, template);
    Request::create(POD_TEMPLATES, &context.namespace, body)
}

/// Whether the quota's usage equals the number of objects.
async fn is_counted(context: &Context) -> Result<bool> {
    let get = Request::get(RESOURCE_QUOTAS, &context.namespace, WORKLOAD);
    let used = quota::status(&context.ensure(get).await?, "used");
    let existing = objects::read_all(context, POD_TEMPLATES, WORKLOAD).await?;
    Ok(used == Some(existing.len()))
}
