//! K12: clients append to lists in ConfigMaps with PUT, PATCH and server-side apply, each conditional on the
//! revision that they read. Unconditional patches of another field race with them.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Result, ensure};
use async_trait::async_trait;
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::config_maps::{apply, config_map, contents, list, value};
use crate::dice::Dice;
use crate::kubernetes::checkers;
use crate::kubernetes::client::Client;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, CONFIG_MAPS, Resource};
use crate::kubernetes::servers::BACKOFF;
use crate::kubernetes::workload::{Checker, Context, RETRY_TIMEOUT, Workload};
use crate::ops::{format_list, parse_list};

pub(in crate::kubernetes) const NAME: &str = "append";
/// The `f` of a read of one list; its result is the list as text.
pub(in crate::kubernetes) const READ: &str = "read-list";
/// The `f` of an append; its argument is the new list as text.
pub(in crate::kubernetes) const APPEND: &str = "append";
/// The `f` of the last read of all lists.
pub(in crate::kubernetes) const FINAL: &str = "final-lists";
/// The `f` of a create with `generateName`; its argument is the object's unique value.
pub(in crate::kubernetes) const GENERATE: &str = "generate";
/// The workload label of the objects with generated names.
pub(in crate::kubernetes) const GENERATED: &str = "append-generated";
const CLIENTS: usize = 5;
const ACTIVE_LISTS: usize = 3;
/// A full list is replaced by a new one, which keeps the history linear in size.
const LIST_LENGTH: usize = 32;

/// The start of the names of an epoch's lists. A restore may shorten the lists of earlier epochs.
pub(in crate::kubernetes) fn prefix(epoch: usize) -> String {
    format!("{NAME}-{epoch}-")
}

#[derive(Default)]
pub(super) struct Append {
    generations: [AtomicU64; ACTIVE_LISTS],
}

#[async_trait]
impl Workload for Append {
    fn name(&self) -> &'static str {
        NAME
    }

    fn description(&self) -> &'static str {
        "K12: concurrent updates of an object are strictly serializable, and no create is applied twice"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![CONFIG_MAPS]
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![checkers::updates::check]
    }

    async fn run(&self, context: &Context) {
        join_all((0..CLIENTS).map(|client| self.run_client(context, context.dice(client as u64))))
            .await;
    }

    async fn quiesce(&self, context: &Context) -> Result<()> {
        let (mut client, mut dice) = (context.client(), context.dice(CLIENTS as u64));
        let (deadline, mut backoff) = (Instant::now() + RETRY_TIMEOUT, BACKOFF);
        let request = list(context, NAME).timeout(RETRY_TIMEOUT);
        let lists = |body: &Value| json!(contents(resource::items(body)));
        while !client
            .call_with(context.server(&mut dice), FINAL, &request, lists)
            .await
            .is_ok()
        {
            ensure!(
                Instant::now() < deadline,
                "no server answered the final list"
            );
            sleep(backoff.next_exact()).await;
        }
        Ok(())
    }
}

impl Append {
    async fn run_client(&self, context: &Context, mut dice: Dice) {
        let mut client = context.client();
        // Most rounds are two requests.
        while context.pace(&mut dice, CLIENTS * 2).await {
            let slot = dice.below(ACTIVE_LISTS);
            let generation = self.generations[slot].load(Ordering::Relaxed);
            let name = format!("{}{slot}-{generation}", prefix(context.servers.epoch()));
            match dice.below(10) {
                0 => generate(context, &mut client, &mut dice).await,
                1 => {
                    let patch = json!({"metadata": {"annotations": {"touched": context.unique().to_string()}}});
                    let request = Request::patch(CONFIG_MAPS, &context.namespace, &name, patch);
                    client
                        .call(context.server(&mut dice), "touch", &request)
                        .await;
                }
                _ => {
                    if append(context, &mut client, &mut dice, &name).await >= LIST_LENGTH {
                        self.generations[slot].fetch_max(generation + 1, Ordering::Relaxed);
                    }
                }
            }
        }
    }
}

/// Reads a list and tries to append to it. Returns the length that it read.
async fn append(context: &Context, client: &mut Client, dice: &mut Dice, name: &str) -> usize {
    let namespace = &context.namespace;
    let read = Request::get(CONFIG_MAPS, namespace, name);
    let read = client
        .call_with(context.server(dice), READ, &read, |body| value(body).into())
        .await;
    if !read.is_ok() && !read.is(404) {
        return 0;
    }
    let mut elements = parse_list(value(&read.body));
    elements.push(context.unique());
    let text = format_list(&elements);
    let mut object = config_map(NAME, name, &text);
    let version = &read.body["metadata"]["resourceVersion"];
    let request = if read.is(404) {
        Request::create(CONFIG_MAPS, namespace, object)
    } else {
        object["metadata"]["resourceVersion"] = version.clone();
        match dice.below(4) {
            0 => Request::update(CONFIG_MAPS, namespace, name, object),
            1 => Request::patch(CONFIG_MAPS, namespace, name, object),
            2 => apply(context, object),
            _ => {
                let test = json!({"op": "test", "path": "/data/value", "value": value(&read.body)});
                let replace = json!({"op": "replace", "path": "/data/value", "value": text});
                Request::json_patch(CONFIG_MAPS, namespace, name, json!([test, replace]))
            }
        }
    };
    client
        .call(context.server(dice), APPEND, &request.args(text.into()))
        .await;
    elements.len() - 1
}

/// Creates an object with a generated name. A hidden retry would create a second one.
async fn generate(context: &Context, client: &mut Client, dice: &mut Dice) {
    let token = context.unique().to_string();
    let mut object = config_map(GENERATED, "", &token);
    object["metadata"]["generateName"] = format!("{GENERATED}-").into();
    let request = Request::create(CONFIG_MAPS, &context.namespace, object).args(token.into());
    let reply = client.call(context.server(dice), GENERATE, &request).await;
    // A delete without a name would be one of the whole collection.
    if let name = resource::name(&reply.body)
        && !name.is_empty()
    {
        let request = Request::delete(CONFIG_MAPS, &context.namespace, name);
        client.call(context.server(dice), "delete", &request).await;
    }
}
