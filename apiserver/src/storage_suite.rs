//! One suite for the watch cache and what is stored through it, on every kind of store.
//!
//! - [`stores`]: the kinds; [`cable`]: how their members are cut off
//! - [`lists`], [`watches`], [`writes`] and [`past`]: what API servers promise that share a store
//! - [`history`]: the same promises to the clients of [`load`] while servers and members fail; [`judge`]:
//!   whether they are kept

mod cable;
mod history;
mod judge;
mod lists;
mod load;
mod past;
mod replaced;
mod stores;
mod watches;
mod writes;

use api::codec::json;
use api::doc::{Doc, Node};
use http_body_util::BodyExt;
use tokio::time::timeout;

use self::judge::Event;
use self::stores::{Members, Stores};
use crate::testing::{Lie, OneMember, PATIENCE, Server};

/// Runs everything on each kind of store, one that is new for each test.
macro_rules! on {
    ($($kind:ident => $store:expr;)*) => { $(
        mod $kind {
            use super::*;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn promises_are_kept() {
                let stores = $store;
                let world = World::start(stores).await;
                lists::are_as_promised(&world).await;
                watches::are_as_promised(&world).await;
                writes::are_as_promised(&world).await;
                past::is_as_promised(&world).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn histories_are_true() {
                let stores = $store;
                let complaints = history::complaints(stores).await;
                assert!(complaints.is_empty(), "{}", complaints.join("\n"));
            }
        }
    )* };
}

on! {
    memory => Stores::Memory(OneMember::start().await);
    embedded => Stores::Embedded(Members::start().await);
    remote => Stores::Remote(Members::start().await);
    needs_etcd_server => Stores::etcd().await;
}

/// Histories prove something: a cache that loses changes, or does not wait for them, is noticed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lies_are_found_out() {
    for lie in [Lie::Loses, Lie::Lags] {
        let stores = Stores::Lying(OneMember::start().await, lie);
        let complaints = history::complaints(stores).await;
        let complaint = complaints.first();
        println!("{lie:?}: {}", complaint.expect("the lie is found out"));
    }
}

/// Two API servers over one store.
struct World {
    one: Server,
    two: Server,
    stores: Stores,
}

impl World {
    async fn start(stores: Stores) -> Self {
        let one = Server::over(stores.at(0), "one", ());
        let two = Server::over(stores.at(1), "two", ());
        let (one, two) = tokio::join!(one, two);
        Self { one, two, stores }
    }

    /// Makes a namespace; yields the path of its config maps.
    async fn maps(&self, namespace: &str) -> String {
        let body = format!(r#"{{"metadata":{{"name":"{namespace}"}}}}"#);
        self.one.create("/api/v1/namespaces", &body).await.ok();
        format!("/api/v1/namespaces/{namespace}/configmaps")
    }
}

fn name(object: Node<'_>) -> &str {
    object.text(&["metadata", "name"])
}

fn revision(object: Node<'_>) -> u64 {
    let text = object.text(&["metadata", "resourceVersion"]);
    text.parse().unwrap_or_default()
}

/// How often a config map was written, as its writers counted.
fn count(object: Node<'_>) -> u64 {
    object.text(&["data", "count"]).parse().unwrap_or_default()
}

/// A config map with a count.
fn map(name: &str, count: u64) -> String {
    format!(r#"{{"metadata":{{"name":"{name}"}},"data":{{"count":"{count}"}}}}"#)
}

/// Where the next page of a list starts.
fn token(list: &Doc) -> &str {
    list.root().text(&["metadata", "continue"])
}

/// Names and counts.
fn items(list: &Doc) -> Vec<(&str, u64)> {
    let items = list.root().get("items").into_iter();
    let items = items.flat_map(Node::children);
    items.map(|item| (name(item), count(item))).collect()
}

/// What a watch tells until it says how far it is, or that it cannot go on.
async fn told(server: &Server, path: &str, query: &str) -> Vec<Event> {
    // What others wrote is to be known here.
    server.ask("GET", path, "").await.ok();
    let path = format!("{path}?watch=true&allowWatchBookmarks=true&{query}");
    let mut body = server.watch(&path).await;
    let mut told: Vec<Event> = Vec::new();
    while told
        .last()
        .is_none_or(|last| !matches!(&*last.kind, "BOOKMARK" | "ERROR"))
    {
        let frame = timeout(PATIENCE, body.frame()).await.unwrap();
        told.extend(events(&frame.unwrap().unwrap().into_data().unwrap()));
    }
    told
}

/// The events in a piece of a watch.
fn events(piece: &[u8]) -> Vec<Event> {
    let lines = piece.split(|byte| *byte == b'\n');
    let event = |line: &[u8]| {
        let line = json::parse(line.to_vec()).ok()?;
        let object = line.root().get("object")?;
        Some(Event {
            revision: revision(object),
            kind: line.root().text(&["type"]).to_string(),
            name: name(object).to_string(),
            count: count(object),
        })
    };
    lines.filter_map(event).collect()
}

/// Types and names.
fn changes(events: &[Event]) -> Vec<(&str, &str)> {
    let events = events.iter().map(|event| (&*event.kind, &*event.name));
    events.collect()
}
