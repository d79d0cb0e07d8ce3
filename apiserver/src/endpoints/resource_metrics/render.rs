//! NodeMetrics and PodMetrics as objects, lists and Tables, in JSON or YAML.

use std::collections::BTreeMap;

use api::codec::{Encoding, json, yaml};
use api::doc::Doc;
use api::metadata;
use api::status::Status;
use api::values::quantity::{Format, Quantity};
use api::values::time::Precision;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::negotiate::{TEXT_TYPE_NAMES, Target, negotiate_encoded};
use apiserver_protocol::respond::list::{self, Frame};
use apiserver_protocol::respond::{self, Form, Reply};
use serde_json::{Value, json};

use crate::endpoints::resource::{Incoming, accept_of, is_pretty};
use crate::resource_metrics::{GROUP, Usage};

/// An object, and its total usage for Tables.
pub(super) struct Item {
    object: Value,
    total: Usage,
}

pub(super) fn node(node: &Doc, usage: &Usage, now: &str) -> Item {
    let mut item = item(node, *usage, now);
    item.object["usage"] = amounts(usage);
    item
}

/// None without containers. The time and window are those of the oldest measurement.
pub(super) fn pod(pod: &Doc, containers: &BTreeMap<String, Usage>, now: &str) -> Option<Item> {
    let mut total = *containers.values().min_by_key(|usage| usage.time)?;
    let sum =
        |amount: fn(&Usage) -> i64| containers.values().map(amount).fold(0, i64::saturating_add);
    total.nano_cores = sum(|usage| usage.nano_cores);
    total.working_set_bytes = sum(|usage| usage.working_set_bytes);
    let mut item = item(pod, total, now);
    item.object["metadata"]["namespace"] = metadata::text(pod, "namespace").into();
    let containers = containers.iter();
    item.object["containers"] = containers
        .map(|(name, usage)| json!({"name": name, "usage": amounts(usage)}))
        .collect();
    Some(item)
}

fn item(of: &Doc, total: Usage, now: &str) -> Item {
    let mut object = json!({
        "metadata": {"name": metadata::text(of, "name"), "creationTimestamp": now},
        "timestamp": total.time.text(Precision::Seconds),
        "window": total.window(),
    });
    if let Some(labels) = of.root().path(&["metadata", "labels"]) {
        let labels = labels.children().map(|label| (label.key(), label.as_str()));
        object["metadata"]["labels"] = labels.collect();
    }
    Item { object, total }
}

fn amounts(usage: &Usage) -> Value {
    let cpu = Quantity::parse(&format!("{}n", usage.nano_cores)).ok();
    let memory = Quantity::from_units(usage.working_set_bytes).in_format(Format::BinarySi);
    json!({"cpu": cpu.map(|cpu| cpu.to_string()), "memory": memory.to_string()})
}

/// The response to a get, which has one item, or to a list.
///
/// # Errors
///
/// If the client accepts no form that the API has.
pub(super) fn reply(
    incoming: &Incoming<'_>,
    kind: &str,
    mut items: impl Iterator<Item = Item> + Send + 'static,
) -> Outcome<Reply> {
    let allows = |target: Option<Target<'_>>, encoding| {
        let is_table = |target: Target<'_>| {
            (target.group, target.version, target.kind) == ("meta.k8s.io", "v1", "Table")
        };
        encoding != Encoding::Protobuf && target.is_none_or(is_table)
    };
    let accepted = negotiate_encoded(accept_of(incoming.headers), allows);
    let accepted = accepted.ok_or_else(|| Status::not_acceptable(&TEXT_TYPE_NAMES))?;
    let typed = |mut object: Value, kind: &str| {
        object["kind"] = kind.into();
        object["apiVersion"] = format!("{GROUP}/{}", incoming.info.version).into();
        object
    };
    let form = Form {
        encoding: accepted.encoding,
        is_pretty: is_pretty(incoming.headers, incoming.query),
        is_gzip: respond::takes_gzip(incoming.headers),
    };
    let (head, key, to_json): (_, _, fn(Item) -> Value) = if accepted.target.is_some() {
        (empty_table(), "rows", row)
    } else if incoming.info.verb == "get"
        && let Some(item) = items.next()
    {
        return one(&typed(item.object, kind), form);
    } else {
        let head = typed(json!({"metadata": {}, "items": []}), &format!("{kind}List"));
        (head, "items", |item| item.object)
    };
    let head = json::parse(head.to_string().into_bytes()).map_err(Status::internal)?;
    let write = move |item, out: &mut Vec<u8>| {
        Ok(serde_json::to_writer(out, &to_json(item)).map_err(Status::internal)?)
    };
    list::reply(Frame::text(&head, key, form.encoding)?, items, write, form)
}

fn one(object: &Value, form: Form) -> Outcome<Reply> {
    let mut body = object.to_string().into_bytes();
    if form.encoding == Encoding::Yaml {
        let doc = json::parse(body).map_err(Status::internal)?;
        body = yaml::write(doc.root()).into_bytes();
    } else {
        respond::finish_json(&mut body, form.is_pretty);
    }
    Ok(respond::bytes(200, body, form))
}

fn row(Item { object, total }: Item) -> Value {
    let (metadata, amounts) = (&object["metadata"], amounts(&total));
    json!({
        "cells": [metadata["name"], amounts["cpu"], amounts["memory"], object["window"]],
        "object": {"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": metadata},
    })
}

fn empty_table() -> Value {
    let columns = [
        ("Name", "name"),
        ("cpu", "quantity"),
        ("memory", "quantity"),
        ("Window", "duration"),
    ];
    let columns = columns
        .map(|(name, format)| json!({"name": name, "type": "string", "format": format, "description": "", "priority": 0}));
    json!({
        "kind": "Table",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": {},
        "columnDefinitions": columns,
        "rows": [],
    })
}
