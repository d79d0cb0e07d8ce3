//! K2: readers hop between servers and use every kind of `resourceVersion`, pagination and bounded staleness.

use std::time::Duration;

use async_trait::async_trait;
use futures::future::{join_all, join3};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::config_maps::{Contents, churn, contents, list};
use crate::dice::Dice;
use crate::kubernetes::checkers;
use crate::kubernetes::client::Client;
use crate::kubernetes::request::{Reply, Request};
use crate::kubernetes::resource::{self, CONFIG_MAPS, Resource};
use crate::kubernetes::workload::{Checker, Context, Workload};

pub(in crate::kubernetes) const NAME: &str = "reads";
/// The `f` of its reads.
pub(in crate::kubernetes) const READ: &str = "read";
/// The `f` of reads of a revision that does not exist yet.
pub(in crate::kubernetes) const READ_FUTURE: &str = "read-future";
const KEYS: usize = 8;
const WRITERS: usize = 2;
const READERS: usize = 6;
const PAGE_SIZE: usize = 3;
const FUTURE_INTERVAL: Duration = Duration::from_secs(5);
const FUTURE_TIMEOUT: Duration = Duration::from_secs(15);

/// The guarantee that a read asks for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::kubernetes) enum Mode {
    Consistent,
    /// `resourceVersion=0`.
    Any,
    NotOlderThan(i64),
    Exact(i64),
    /// The maximum staleness in milliseconds.
    Bounded(u64),
    /// A later page: the revision of the first, and the last name so far.
    Continue(i64, String),
}

/// The recorded result of a read.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(in crate::kubernetes) struct Page {
    pub(in crate::kubernetes) items: Contents,
    /// Whether another page follows.
    pub(in crate::kubernetes) has_more: bool,
}

pub(super) struct Reads;

#[async_trait]
impl Workload for Reads {
    fn name(&self) -> &'static str {
        NAME
    }

    fn description(&self) -> &'static str {
        "K2: every get and list returns the state at its revision, as fresh as it asked for"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![CONFIG_MAPS]
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![checkers::reads::check]
    }

    async fn run(&self, context: &Context) {
        let dice = |client: usize| context.dice(client as u64);
        let writers =
            (0..WRITERS).map(|writer| churn(context, NAME, KEYS, dice(writer), WRITERS + READERS));
        let readers = (0..READERS).map(|reader| Reader::new(context, dice(WRITERS + reader)).run());
        let future = Reader::new(context, dice(WRITERS + READERS)).read_future_revisions();
        join3(join_all(writers), join_all(readers), future).await;
    }
}

struct Reader<'a> {
    context: &'a Context,
    client: Client,
    dice: Dice,
    /// The revision of its latest list.
    seen: Option<i64>,
}

impl<'a> Reader<'a> {
    fn new(context: &'a Context, dice: Dice) -> Self {
        Reader {
            context,
            client: context.client(),
            dice,
            seen: None,
        }
    }

    async fn run(mut self) {
        while self.context.pace(&mut self.dice, WRITERS + READERS).await {
            let mode = match (self.dice.below(10), self.seen) {
                (0, _) => Mode::Any,
                (1, Some(seen)) => Mode::NotOlderThan(seen),
                (2, Some(seen)) => Mode::Exact(seen),
                (3 | 4, _) => Mode::Bounded(500 << self.dice.below(3)),
                _ => Mode::Consistent,
            };
            let request = list(self.context, NAME);
            if !matches!(mode, Mode::Exact(_)) && self.dice.chance(35) {
                let name = format!("{NAME}-{}", self.dice.below(KEYS));
                self.read(
                    READ,
                    Request::get(CONFIG_MAPS, &self.context.namespace, &name),
                    mode,
                )
                .await;
            } else if mode == Mode::Consistent && self.dice.chance(30) {
                self.read_pages(request.query("limit", PAGE_SIZE)).await;
            } else {
                let reply = self.read(READ, request, mode).await;
                self.seen = reply.revision().max(self.seen).filter(|_| !reply.is(410));
            }
        }
    }

    async fn read_pages(&mut self, request: Request) {
        let mut reply = self.read(READ, request.clone(), Mode::Consistent).await;
        let Some(revision) = reply.revision() else {
            return;
        };
        let mut last = String::new();
        // The token in a 410 continues at the latest revision.
        while reply.is_ok()
            && let Some(token) = continue_token(&reply.body)
        {
            if let Some(object) = resource::items(&reply.body).last() {
                last = resource::name(object).to_owned();
            }
            // Writes between the pages must not show.
            if !self.context.pace(&mut self.dice, WRITERS + READERS).await {
                return;
            }
            let request = request.clone().query("continue", token);
            reply = self
                .read(READ, request, Mode::Continue(revision, last.clone()))
                .await;
        }
    }

    async fn read_future_revisions(mut self) {
        let context = self.context;
        while context.sleep(FUTURE_INTERVAL).await {
            let request = list(context, NAME).timeout(FUTURE_TIMEOUT);
            // The server holds the request for seconds, which must not delay the end of the run.
            tokio::select! {
                _ = self.read(READ_FUTURE, request, Mode::NotOlderThan(i64::MAX / 2)) => {}
                () = context.stopped() => {}
            }
        }
    }

    async fn read(&mut self, f: &str, request: Request, mode: Mode) -> Reply {
        let is_list = request.call.name.is_empty();
        let request = match &mode {
            Mode::Consistent | Mode::Continue(..) => request,
            Mode::Any => request.query("resourceVersion", 0),
            Mode::NotOlderThan(revision) if !is_list => request.query("resourceVersion", revision),
            Mode::NotOlderThan(revision) => request
                .query("resourceVersion", revision)
                .query("resourceVersionMatch", "NotOlderThan"),
            Mode::Exact(revision) => request
                .query("resourceVersion", revision)
                .query("resourceVersionMatch", "Exact"),
            Mode::Bounded(millis) => request.header("trireme-max-staleness", format!("{millis}ms")),
        };
        let page = |body: &Value| {
            let objects = if is_list {
                resource::items(body)
            } else {
                std::slice::from_ref(body)
            };
            json!(Page {
                items: contents(objects),
                has_more: continue_token(body).is_some()
            })
        };
        let server = self.context.server(&mut self.dice);
        self.client
            .call_with(server, f, &request.args(json!(mode)), page)
            .await
    }
}

fn continue_token(list: &Value) -> Option<&str> {
    list["metadata"]["continue"]
        .as_str()
        .filter(|token| !token.is_empty())
}
