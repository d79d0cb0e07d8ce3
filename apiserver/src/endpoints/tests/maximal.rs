//! The valid objects of `testdata/maximal/`, which together have every field of every stored kind.

use std::collections::BTreeSet;

use api::minor::Minor;
use api::resources::{Resource, group_version, resources};
use api::schema::{self, Shape, Type};
use serde_json::{Value, json};

use super::smallest::root;
use crate::controllers::bootstrap::myself;
use crate::testing::Server;

pub(super) const NAMESPACE: &str = "ns";

/// What is not written by creation: where it is, and the subresource that writes it.
pub(super) const PARTS: [(&str, &str); 2] = [
    ("/status", "status"),
    ("/spec/ephemeralContainers", "ephemeralcontainers"),
];

/// Fields that no object has, by type.
const UNSET: [(&str, &str); 15] = [
    // The server sets them.
    (
        "ObjectMeta",
        "selfLink uid resourceVersion generation creationTimestamp deletionTimestamp deletionGracePeriodSeconds managedFields",
    ),
    ("CertificateSigningRequestSpec", "username uid groups extra"),
    // They are valid only within minutes of the current time.
    (
        "PodCertificateRequestStatus",
        "certificateChain notBefore beginRefreshAt notAfter",
    ),
    // They are refused in what is new.
    ("CustomResourceDefinitionSpec", "preserveUnknownFields"),
    (
        "JSONSchemaProps",
        "id $schema $ref uniqueItems patternProperties dependencies additionalItems definitions",
    ),
    (
        "EphemeralContainer",
        "ports resources resizePolicy restartPolicy restartPolicyRules livenessProbe readinessProbe startupProbe lifecycle",
    ),
    (
        "Event",
        "deprecatedSource deprecatedFirstTimestamp deprecatedLastTimestamp deprecatedCount",
    ),
    ("PriorityLevelConfigurationSpec", "exempt"),
    // They are dropped: their feature is gone, or behind a gate that the schema does not name.
    ("Endpoint", "deprecatedTopology"),
    ("NodeSpec", "configSource"),
    ("NodeStatus", "config"),
    ("TypedObjectReference", "namespace"),
    // No reference server has given their outcomes.
    ("CSINode", "status"),
    ("ContainerStatus", "stopSignal"),
    ("NodeSystemInfo", "runningInUserNamespace"),
];

pub(super) struct Object {
    /// Version, kind and name.
    pub title: String,
    pub name: String,
    pub resource: &'static Resource,
    pub value: Value,
}

impl Object {
    fn new(title: String, mut value: Value) -> Self {
        let (kind, name) = title.rsplit_once(' ').unwrap();
        let resource = stored().find(|resource| kind_of(resource) == kind);
        value["metadata"]["name"] = name.into();
        Self {
            name: name.to_string(),
            resource: resource.expect(kind),
            title,
            value,
        }
    }

    pub(super) fn schema(&self) -> &'static Type {
        let resource = self.resource;
        schema::kind(resource.group, resource.version, resource.kind).unwrap()
    }

    pub(super) fn collection(&self) -> String {
        let (root, plural) = (root(self.resource), self.resource.name);
        match self.resource.namespaced {
            true => format!("{root}/namespaces/{NAMESPACE}/{plural}"),
            false => format!("{root}/{plural}"),
        }
    }

    pub(super) fn path(&self) -> String {
        format!("{}/{}", self.collection(), self.name)
    }

    /// The object without its [`PARTS`].
    pub(super) fn to_create(&self) -> Value {
        let mut value = self.value.clone();
        for (part, _) in PARTS {
            remove(&mut value, part);
        }
        value
    }

    /// Visits each field of a struct with the struct's type, its name and its JSON pointer.
    pub(super) fn fields(&self, visit: &mut dyn FnMut(&Type, &str, &str)) {
        fields(self.schema(), &self.value, "", visit);
    }
}

fn fields(of: &Type, value: &Value, pointer: &str, visit: &mut dyn FnMut(&Type, &str, &str)) {
    for (name, value) in value.as_object().expect(pointer) {
        let pointer = format!("{pointer}/{name}");
        visit(of, name, &pointer);
        below(
            &of.field(name).expect(&pointer).shape,
            value,
            &pointer,
            visit,
        );
    }
}

fn below(shape: &Shape, value: &Value, pointer: &str, visit: &mut dyn FnMut(&Type, &str, &str)) {
    match shape {
        Shape::Struct(of) => {
            assert!(
                value != &json!({}) || of.fields.is_empty(),
                "{pointer} is empty"
            );
            fields(of, value, pointer, visit);
        }
        Shape::SchemaOr(_, of) => fields(of, value, pointer, visit),
        Shape::List(list) => {
            assert_ne!(value, &json!([]), "{pointer}");
            for (index, item) in value.as_array().expect(pointer).iter().enumerate() {
                below(&list.item, item, &format!("{pointer}/{index}"), visit);
            }
        }
        Shape::Map(map) => {
            assert_ne!(value, &json!({}), "{pointer}");
            for (key, item) in value.as_object().expect(pointer) {
                below(&map.item, item, &format!("{pointer}/{key}"), visit);
            }
        }
        _ => {}
    }
}

fn stored() -> impl Iterator<Item = &'static Resource> {
    let all = resources().iter();
    all.filter(|resource| !resource.storage_version.is_empty())
}

pub(super) fn kind_of(resource: &Resource) -> String {
    let version = group_version(resource.group, resource.version);
    format!("{version} {}", resource.kind)
}

/// The texts of the files with an extension.
#[allow(
    clippy::disallowed_methods,
    reason = "tests read fixtures from the disk"
)]
pub(super) fn files(extension: &str) -> Vec<String> {
    // Tests run in their package's folder.
    let folder = std::fs::read_dir("testdata/maximal").unwrap();
    let paths: BTreeSet<_> = folder.map(|entry| entry.unwrap().path()).collect();
    paths
        .iter()
        .filter(|path| path.extension().is_some_and(|own| own == extension))
        .map(|path| std::fs::read_to_string(path).unwrap())
        .collect()
}

pub(super) fn objects() -> Vec<Object> {
    let by_title = |text: String| -> serde_json::Map<String, Value> {
        let (doc, _) = api::codec::yaml::parse(text.as_bytes()).unwrap();
        serde_json::from_str(&doc.to_string()).unwrap()
    };
    let all = files("yaml").into_iter().flat_map(by_title);
    all.map(|(title, value)| Object::new(title, value))
        .collect()
}

pub(super) fn remove(value: &mut Value, pointer: &str) -> Option<Value> {
    let (parent, key) = pointer.rsplit_once('/')?;
    value.pointer_mut(parent)?.as_object_mut()?.remove(key)
}

/// Replaces a part of what is at `path` by that of `object`.
pub(super) async fn write_part(
    server: &Server,
    path: &str,
    part: &str,
    object: &Value,
) -> (u16, bytes::Bytes) {
    let patch = json!([{"op": "add", "path": part, "value": object.pointer(part)}]).to_string();
    let headers = [("content-type", "application/json-patch+json")];
    let (head, body) = server
        .send(&myself(), "PATCH", path, &headers, patch.as_bytes())
        .await;
    (head.status.as_u16(), body)
}

#[test]
fn every_field_of_every_stored_kind_is_set_somewhere() {
    let objects = objects();
    let kinds: BTreeSet<_> = objects.iter().map(|one| kind_of(one.resource)).collect();
    assert_eq!(kinds, stored().map(kind_of).collect());
    let (mut known, mut set) = (BTreeSet::new(), BTreeSet::new());
    for object in objects {
        object.fields(&mut |of, name, _| {
            let id = |field: &str| (of.package, format!("{}.{field}", of.name));
            set.insert(id(name));
            for field in of.fields_in(Minor::NEWEST) {
                let is_on = field
                    .facts
                    .gates
                    .iter()
                    .all(|gate| api::gates::is_on(gate, Minor::NEWEST));
                if is_on && !(of.has_type_meta() && ["apiVersion", "kind"].contains(&&*field.name))
                {
                    known.insert(id(&field.name));
                }
            }
        });
    }
    let unset: BTreeSet<_> = known.difference(&set).map(|(_, id)| id.clone()).collect();
    let excused = UNSET
        .iter()
        .flat_map(|(of, names)| names.split(' ').map(move |name| format!("{of}.{name}")));
    let excused = excused.collect();
    let odd: Vec<_> = unset.symmetric_difference(&excused).collect();
    assert!(odd.is_empty(), "not set, or set although excused: {odd:?}");
}
