//! What was applied, as a ConfigMap remembers it, so that what a file says no more can be deleted. It also
//! holds what went wrong.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::plan::Holders;

/// Where the ConfigMap is.
pub(super) const NAMESPACE: &str = "kube-system";
pub(super) const NAME: &str = "trireme-manifests";

/// An object, as a manifest names it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Item {
    /// Namespaces come first, then definitions of resources: others need them.
    #[serde(skip)]
    pub(super) rank: u8,
    pub(super) api_version: String,
    pub(super) kind: String,
    /// Empty if the manifest names none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) namespace: String,
    pub(super) name: String,
}

impl Item {
    /// What a manifest is about.
    pub(super) fn of(object: &Value) -> Result<Item, String> {
        let text = |pointer: &str| match object.pointer(pointer) {
            None | Some(Value::Null) => Ok(String::new()),
            Some(Value::String(text)) => Ok(text.clone()),
            Some(_) => Err(format!("{} is not a string", path(pointer))),
        };
        let needed = |pointer: &str| match text(pointer)? {
            empty if empty.is_empty() => Err(format!("{} is missing", path(pointer))),
            text => Ok(text),
        };
        let item = Item {
            rank: 0,
            api_version: needed("/apiVersion")?,
            kind: needed("/kind")?,
            namespace: text("/metadata/namespace")?,
            name: needed("/metadata/name")?,
        };
        Ok(item.ranked())
    }

    /// Whether both are one object, of whatever version of its group.
    pub(super) fn is_same(&self, other: &Item) -> bool {
        self.name == other.name && self.key() == other.key()
    }

    /// `GROUP/KIND/NAMESPACE/NAME`, which is the same for all versions of the group.
    pub(super) fn key(&self) -> String {
        let group = self
            .api_version
            .rsplit_once('/')
            .map_or("", |(group, _)| group);
        let namespace = match &*self.namespace {
            "" => "default",
            namespace => namespace,
        };
        format!("{group}/{}/{namespace}/{}", self.kind, self.name)
    }

    fn ranked(mut self) -> Item {
        self.rank = match &*self.kind {
            "Namespace" => 0,
            "CustomResourceDefinition" => 1,
            _ => 2,
        };
        self
    }
}

impl fmt::Display for Item {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.namespace {
            "" => write!(out, "{} {}", self.kind, self.name),
            namespace => write!(out, "{} {namespace}/{}", self.kind, self.name),
        }
    }
}

/// A field as people write it.
fn path(pointer: &str) -> String {
    pointer.trim_start_matches('/').replace('/', ".")
}

/// What the ConfigMap holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Inventory {
    /// Each with the copies that had its manifest at the last pass.
    pub(super) items: BTreeMap<Item, Holders>,
    pub(super) errors: Vec<String>,
}

/// A line of the ConfigMap. Older releases neither write nor read `copies`.
#[derive(Serialize, Deserialize)]
struct Line {
    #[serde(flatten)]
    item: Item,
    #[serde(default)]
    copies: Holders,
}

impl Inventory {
    /// Reads the ConfigMap.
    pub(super) fn read(object: &Value) -> Result<Inventory, String> {
        let data = |key: &str| object["data"][key].as_str().unwrap_or_default();
        let items = data("objects").lines().map(|line| {
            let line = serde_json::from_str::<Line>(line);
            line.map(|line| (line.item.ranked(), line.copies))
                .map_err(|error| format!("{NAME}: {error}"))
        });
        Ok(Inventory {
            items: items.collect::<Result<_, _>>()?,
            errors: data("errors").lines().map(str::to_string).collect(),
        })
    }

    /// The ConfigMap, an object and an error a line.
    pub(super) fn object(&self) -> Value {
        let line =
            |(item, copies)| serde_json::to_string(&Line { item, copies }).unwrap_or_default();
        let items: Vec<String> = self.items.clone().into_iter().map(line).collect();
        json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": NAME, "namespace": NAMESPACE},
            "data": {"objects": items.join("\n"), "errors": self.errors.join("\n")},
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inventory_comes_back_as_it_was() {
        let of = |kind: &str, namespace: &str| {
            let metadata = json!({"name": "a", "namespace": namespace});
            Item::of(&json!({"apiVersion": "v1", "kind": kind, "metadata": metadata})).unwrap()
        };
        let items = [
            of("ConfigMap", "x"),
            of("Namespace", ""),
            of("CustomResourceDefinition", ""),
        ];
        let inventory = Inventory {
            items: items.map(|item| (item, ["copy".into()].into())).into(),
            errors: vec!["one".into(), "two".into()],
        };
        assert_eq!(Inventory::read(&inventory.object()).unwrap(), inventory);
        let order: Vec<&str> = inventory.items.keys().map(|item| &*item.kind).collect();
        assert_eq!(
            order,
            ["Namespace", "CustomResourceDefinition", "ConfigMap"]
        );
        assert!(Inventory::read(&json!({"data": {"objects": "{"}})).is_err());
        let other = Item {
            api_version: "v2".into(),
            ..of("ConfigMap", "default")
        };
        assert!(other.is_same(&of("ConfigMap", "")) && !other.is_same(&of("ConfigMap", "x")));
        let unnamed = Item::of(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {}}));
        assert_eq!(unnamed.unwrap_err(), "metadata.name is missing");
    }
}
