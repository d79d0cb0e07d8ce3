//! Durability: objects are written and never deleted, and every server must keep returning them.

use anyhow::{Result, ensure};
use async_trait::async_trait;
use futures::future::{join_all, try_join_all};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::config_maps::{apply, config_map, contents, list};
use crate::dice::Dice;
use crate::kubernetes::checkers;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, CONFIG_MAPS, Resource};
use crate::kubernetes::servers::BACKOFF;
use crate::kubernetes::workload::{Checker, Context, RETRY_TIMEOUT, Workload};

const NAME: &str = "durability";
/// The object that is created before any fault or backup.
pub(in crate::kubernetes) const FIRST: &str = "durability-0";
/// The `f` of writes.
pub(in crate::kubernetes) const WRITE: &str = "durable-write";
/// The `f` of consistent reads of one object.
pub(in crate::kubernetes) const READ: &str = "durable-read";
/// The `f` of the last list on each server.
pub(in crate::kubernetes) const FINAL: &str = "durable-final";
const KEYS: usize = 64;
const CLIENTS: usize = 4;

pub(super) struct Durability;

#[async_trait]
impl Workload for Durability {
    fn name(&self) -> &'static str {
        NAME
    }

    fn description(&self) -> &'static str {
        "no server loses an acknowledged write or serves an empty cluster"
    }

    fn resources(&self) -> Vec<Resource> {
        Vec::new()
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![checkers::durability::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        context
            .ensure(apply(context, config_map(NAME, FIRST, 0)))
            .await?;
        Ok(())
    }

    async fn run(&self, context: &Context) {
        join_all((0..CLIENTS).map(|client| run_client(context, context.dice(client as u64)))).await;
    }

    async fn quiesce(&self, context: &Context) -> Result<()> {
        try_join_all((0..context.servers.count()).map(|server| final_list(context, server)))
            .await?;
        Ok(())
    }
}

async fn run_client(context: &Context, mut dice: Dice) {
    let mut client = context.client();
    while context.pace(&mut dice, CLIENTS).await {
        let key = if dice.chance(25) { 0 } else { dice.below(KEYS) };
        let name = format!("{NAME}-{key}");
        let (f, request) = match dice.chance(40) {
            true => (
                WRITE,
                apply(context, config_map(NAME, &name, context.unique())),
            ),
            false => (READ, Request::get(CONFIG_MAPS, &context.namespace, &name)),
        };
        client.call(context.server(&mut dice), f, &request).await;
    }
}

async fn final_list(context: &Context, server: usize) -> Result<()> {
    let (mut client, request) = (context.client(), list(context, NAME));
    let (deadline, mut backoff) = (Instant::now() + RETRY_TIMEOUT, BACKOFF);
    let objects = |body: &Value| json!(contents(resource::items(body)));
    while !client
        .call_with(server, FINAL, &request, objects)
        .await
        .is_ok()
    {
        ensure!(
            Instant::now() < deadline,
            "server {server} did not answer the final list"
        );
        sleep(backoff.next_exact()).await;
    }
    Ok(())
}
