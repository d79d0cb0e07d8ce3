//! The ConfigMaps that the API workloads write. Each workload labels its own.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::dice::Dice;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, CONFIG_MAPS};
use crate::kubernetes::workload::Context;

/// The label whose value is the workload's name.
pub(in crate::kubernetes) const LABEL: &str = "workload";
const FIELD_MANAGER: &str = "trireme-chaos";

/// The revision and the value of each object, by name.
pub(in crate::kubernetes) type Contents = BTreeMap<String, (i64, String)>;

/// A ConfigMap of a workload with one value.
pub(in crate::kubernetes) fn config_map(workload: &str, name: &str, value: impl ToString) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name, "labels": {LABEL: workload}},
        "data": {"value": value.to_string()},
    })
}

/// The value of a ConfigMap.
pub(in crate::kubernetes) fn value(object: &Value) -> &str {
    object["data"]["value"].as_str().unwrap_or_default()
}

/// The contents of ConfigMaps.
pub(in crate::kubernetes) fn contents<'a>(
    objects: impl IntoIterator<Item = &'a Value>,
) -> Contents {
    let entry = |object: &Value| {
        let revision = resource::revision(object).unwrap_or_default();
        (
            resource::name(object).to_owned(),
            (revision, value(object).to_owned()),
        )
    };
    objects.into_iter().map(entry).collect()
}

/// Lists a workload's ConfigMaps.
pub(super) fn list(context: &Context, workload: &str) -> Request {
    Selector::All.list(context, workload)
}

/// Creates or replaces a ConfigMap.
pub(super) fn apply(context: &Context, object: Value) -> Request {
    let name = resource::name(&object).to_owned();
    Request::apply(
        CONFIG_MAPS,
        &context.namespace,
        &name,
        FIELD_MANAGER,
        object,
    )
}

/// Writes, relabels and deletes a workload's `keys` ConfigMaps, as one of `clients` clients. Values are unique.
pub(super) async fn churn(
    context: &Context,
    workload: &str,
    keys: usize,
    mut dice: Dice,
    clients: usize,
) {
    let mut client = context.client();
    while context.pace(&mut dice, clients).await {
        let name = format!("{workload}-{}", dice.below(keys));
        let server = context.server(&mut dice);
        if dice.chance(20) {
            let request = Request::delete(CONFIG_MAPS, &context.namespace, &name);
            client.call(server, "delete", &request).await;
        } else {
            let mut object = config_map(workload, &name, context.unique());
            object["metadata"]["labels"]["color"] =
                if dice.chance(50) { "red" } else { "blue" }.into();
            client.call(server, "write", &apply(context, object)).await;
        }
    }
}

/// A subset of a workload's ConfigMaps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::kubernetes) enum Selector {
    #[default]
    All,
    Red,
    NotRed,
    /// A field selector.
    Name(String),
}

impl Selector {
    pub(in crate::kubernetes) fn matches(&self, object: &Value) -> bool {
        let is_red = object["metadata"]["labels"]["color"] == "red";
        match self {
            Selector::All => true,
            Selector::Red => is_red,
            Selector::NotRed => !is_red,
            Selector::Name(name) => resource::name(object) == name,
        }
    }

    pub(super) fn list(&self, context: &Context, workload: &str) -> Request {
        let request = Request::list(CONFIG_MAPS, &context.namespace);
        let (request, color) = match self {
            Selector::All => (request, ""),
            Selector::Red => (request, ",color=red"),
            Selector::NotRed => (request, ",color!=red"),
            Selector::Name(name) => (
                request.query("fieldSelector", format!("metadata.name={name}")),
                "",
            ),
        };
        request.query("labelSelector", format!("{LABEL}={workload}{color}"))
    }
}
