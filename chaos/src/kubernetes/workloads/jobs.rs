//! Runs Indexed Jobs one after the other. Their pods are never scheduled: the workload marks them as succeeded.

use anyhow::Result;
use async_trait::async_trait;
use serde_json::{Value, json};

use super::objects::{self, fresh_name, object};
use crate::kubernetes::checkers::jobs::{self, SUCCEED, WORKLOAD};
use crate::kubernetes::fields;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, JOBS, PODS, Resource};
use crate::kubernetes::workload::{Checker, Context, Needs, RETRY_TIMEOUT, Workload};

/// The requests and the controller's writes of one step.
const STEP_COST: usize = 8;

pub(super) struct Jobs;

#[async_trait]
impl Workload for Jobs {
    fn name(&self) -> &'static str {
        WORKLOAD
    }

    fn description(&self) -> &'static str {
        "K5: Indexed Jobs run to completion"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![JOBS, PODS]
    }

    fn needs(&self) -> Needs {
        Needs {
            controllers: true,
            ..Needs::default()
        }
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![jobs::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        objects::ensure_account(context).await?;
        context.ensure(create(context)).await.map(drop)
    }

    async fn run(&self, context: &Context) {
        let (mut client, mut dice) = (context.client(), context.dice(0));
        while context.pace(&mut dice, STEP_COST).await {
            let server = context.server(&mut dice);
            let list = objects::list(context, JOBS, WORKLOAD);
            let Ok(jobs) = client.call(server, "list-jobs", &list).await.into_result() else {
                continue;
            };
            let jobs = resource::items(&jobs);
            for job in jobs.iter().filter(|job| is_complete(job)) {
                let delete = Request::delete(JOBS, &context.namespace, resource::name(job))
                    .query("propagationPolicy", "Background");
                client.call(server, "delete-job", &delete).await;
            }
            if jobs.iter().all(is_complete) {
                client.call(server, "create-job", &create(context)).await;
            }
            let list = objects::list(context, PODS, WORKLOAD);
            let pods = client.call(server, "list-pods", &list).await;
            for pod in resource::items(&pods.body) {
                if fields::is_active(pod) && dice.chance(70) {
                    client.call(server, SUCCEED, &succeed(pod)).await;
                }
            }
        }
    }

    async fn quiesce(&self, context: &Context) -> Result<()> {
        objects::converge(|| complete(context)).await.map(drop)
    }
}

fn create(context: &Context) -> Request {
    let mut pod = objects::inert_pod_spec();
    pod["restartPolicy"] = "Never".into();
    let spec = json!({"spec": {
        "completionMode": "Indexed",
        "completions": 4,
        "parallelism": 2,
        "template": objects::template(WORKLOAD, &pod),
    }});
    let job = object((JOBS, "Job"), WORKLOAD, &fresh_name(context, "job"), spec);
    Request::create(JOBS, &context.namespace, job)
}

fn succeed(pod: &Value) -> Request {
    let patch = json!({"status": {"phase": "Succeeded"}});
    Request::patch(PODS, resource::namespace(pod), resource::name(pod), patch).subresource("status")
}

fn is_complete(job: &Value) -> bool {
    fields::has_condition(job, "Complete")
}

/// Lets all pods succeed, and returns whether all Jobs are complete.
async fn complete(context: &Context) -> Result<bool> {
    for pod in objects::read_all(context, PODS, WORKLOAD).await? {
        if fields::is_active(&pod) {
            // A pod that is gone needs nothing, and the next poll repeats any other failure.
            context.servers.retry(&succeed(&pod), RETRY_TIMEOUT).await;
        }
    }
    let jobs = objects::read_all(context, JOBS, WORKLOAD).await?;
    Ok(jobs.iter().all(is_complete))
}
