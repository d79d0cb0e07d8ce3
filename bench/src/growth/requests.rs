//! The requests of a case, for objects of a given size. No IO.

use serde_json::{Value, json};

use super::examples::{Example, Usage};
use super::site::{Site, children, entry, expand};
use crate::http::Request;

/// The parts of an object that are written through a subresource, and its name.
const PARTS: [(&str, &str); 2] = [
    ("/status", "status"),
    ("/spec/ephemeralContainers", "ephemeralcontainers"),
];
/// The API server's limit on the operations of a JSON patch.
const OPERATIONS_MAX: usize = 10_000;
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf,application/json";
const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";

/// The names of [`Object::reads_and_patches`].
pub(crate) const READS_AND_PATCHES: [&str; 6] = [
    "protobuf",
    "table",
    "merge-patch",
    "strategic-patch",
    "apply",
    "json-patch",
];

/// An example whose sites have grown.
pub(crate) struct Object<'e> {
    pub(crate) example: &'e Example,
    /// Those in this object.
    pub(crate) sites: Vec<&'e Site>,
    collection: String,
    name: String,
    value: Value,
}

impl<'e> Object<'e> {
    /// Grows the example at a position of its scene. `sizes` has the sites of the whole scene.
    pub(crate) fn new(
        (position, example): (usize, &'e Example),
        sizes: &'e [(Site, usize)],
        namespace: &str,
    ) -> Self {
        let mut value = expand(&example.value);
        let mut sites = Vec::new();
        for (site, count) in sizes.iter().filter(|(site, _)| site.example == position) {
            site.grow(&mut value, *count);
            sites.push(site);
        }
        rename_namespace(&mut value, namespace);
        if example.usage != Usage::Query {
            value["apiVersion"] = example.api_version.as_str().into();
            value["kind"] = example.kind.as_str().into();
        }
        let mut name = example.name.clone();
        if example.kind == "Namespace" {
            // That of an earlier run may still be terminating.
            name += namespace;
        }
        if example.usage == Usage::Stored {
            value["metadata"]["name"] = name.as_str().into();
        }
        let collection = (example.collection).replace("/ns/", &format!("/{namespace}/"));
        Self {
            example,
            sites,
            collection,
            name,
            value,
        }
    }

    /// Its size in a request.
    pub(crate) fn bytes(&self) -> usize {
        match self.example.usage {
            Usage::Query => self.query().len(),
            Usage::Stored | Usage::Review => self.value.to_string().len(),
        }
    }

    /// Whether a site is in a part, so that even a dry run needs the object to exist.
    pub(crate) fn grows_in_part(&self) -> bool {
        self.sites.iter().any(|site| subresource(site).is_some())
    }

    /// The create, and the writes of the parts.
    pub(crate) fn create(&self, query: &str) -> Vec<Request> {
        if self.example.usage == Usage::Query {
            let path = format!("{}?{}", self.collection, self.query());
            return vec![Request::get(&path)];
        }
        let mut value = self.value.clone();
        let mut requests = Vec::new();
        for (pointer, name) in PARTS {
            if let Some(part) = value.pointer_mut(pointer).map(Value::take) {
                let mut patch = Value::Null;
                *entry(&mut patch, pointer) = part;
                let path = format!("{}/{name}?{query}", self.path());
                requests.push(Request::patch(&path, patch.to_string()));
            }
        }
        let path = format!("{}?{query}", self.collection);
        requests.insert(0, Request::post(&path, value.to_string()));
        requests
    }

    /// Reads, and a dry run of each type of patch. Lists are patched in reverse order, which is the most work for a
    /// merge. The JSON patch has an operation for every `stride`-th element.
    pub(crate) fn reads_and_patches(&self, stride: usize) -> [Request; 6] {
        let mut reversed = self.value.clone();
        let mut operations = Vec::new();
        for site in &self.sites {
            let grown = entry(&mut reversed, &site.pointer);
            for (step, value) in children(grown).into_iter().step_by(stride) {
                let path = format!("{}/{step}", site.pointer);
                operations.push(json!({"op": "replace", "path": path, "value": value}));
            }
            if let Value::Array(items) = grown {
                items.reverse();
            }
        }
        let part = self.sites.iter().find_map(|site| subresource(site));
        let part = part.map(|name| format!("/{name}")).unwrap_or_default();
        let path = format!("{}{part}?dryRun=All&fieldManager=other", self.path());
        let merge = Request::patch(&path, reversed.to_string());
        let apply = Request::patch(&format!("{path}&force=true"), reversed.to_string());
        let json = Request::patch(&path, Value::from(operations).to_string());
        let strategic = (merge.clone()).content_type("application/strategic-merge-patch+json");
        [
            Request::get(&self.path()).accept(PROTOBUF),
            Request::get(&self.path()).accept(TABLE),
            merge,
            strategic,
            apply.content_type("application/apply-patch+yaml"),
            json.content_type("application/json-patch+json"),
        ]
    }

    /// A small change, after which the object's watchers handle all of it again.
    pub(crate) fn touch(&self) -> Request {
        let patch = json!({"metadata": {"annotations": {"touched": ""}}});
        Request::patch(&self.path(), patch.to_string())
    }

    /// The delete, and the removal of finalizers that would keep the object.
    pub(crate) fn delete(&self) -> [Request; 2] {
        let options = "gracePeriodSeconds=0&propagationPolicy=Background";
        let release = json!({"metadata": {"finalizers": null}});
        [
            Request::delete(&format!("{}?{options}", self.path())),
            Request::patch(&self.path(), release.to_string()),
        ]
    }

    /// Where it is stored.
    pub(crate) fn path(&self) -> String {
        format!("{}/{}", self.collection, self.name)
    }

    fn query(&self) -> String {
        let fields = children(&self.value);
        let pairs = fields
            .iter()
            .flat_map(|(key, it)| Some((key, it.as_str()?)));
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(pairs).finish()
    }
}

/// The stride that keeps the JSON patch of the largest sizes legal.
pub(crate) fn stride(largest: &[(Site, usize)]) -> usize {
    let elements: usize = largest.iter().map(|(_, count)| count).sum();
    // The margin is for the example's own elements.
    elements / (OPERATIONS_MAX - 100) + 1
}

fn subresource(site: &Site) -> Option<&'static str> {
    let mut parts = PARTS.into_iter();
    let part = parts.find(|(pointer, _)| site.pointer.starts_with(pointer));
    part.map(|(_, name)| name)
}

fn rename_namespace(value: &mut Value, namespace: &str) {
    match value {
        Value::String(text) if text == "ns" => *text = namespace.into(),
        Value::Array(items) => items
            .iter_mut()
            .for_each(|it| rename_namespace(it, namespace)),
        Value::Object(map) => map
            .values_mut()
            .for_each(|it| rename_namespace(it, namespace)),
        _ => {}
    }
}
