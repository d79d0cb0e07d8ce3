//! Values as upstream's errors show them. It validates its internal types, which have no JSON tags:
//! fields go by their names in Go, and none is left out.
//!
//! They follow the served types but for the tables here, which cover the types that errors show.

use api::doc::{Doc, Kind, Node};
use api::schema::{self, Field, Presence, Shape, Type};

use super::{At, Raw};

/// First words of names that Go spells with more than one capital.
const WORDS: &str = "API AWS CA CEL CIDR CIDRs CSI CephFS DNS FC FS GCE GID GMSA GRPC HTTP ID IP IPs \
                     IQN ISCSI JSON NFS OS PD QOS RBD SE SSL StorageOS TCP TLS TTL TTY UID URL WWIDs";

/// Names in Go that do not follow from those in JSON: the start of the type's name, the field, its name.
const NAMED: [(&str, &str, &str); 9] = [
    ("AzureDisk", "diskURI", "DataDiskURI"),
    ("Glusterfs", "endpoints", "EndpointsName"),
    ("ISCSI", "chapAuthDiscovery", "DiscoveryCHAPAuth"),
    ("ISCSI", "chapAuthSession", "SessionCHAPAuth"),
    ("Photon", "pdID", "PdID"),
    ("RBD", "image", "RBDImage"),
    ("RBD", "monitors", "CephMonitors"),
    ("RBD", "pool", "RBDPool"),
    ("RBD", "user", "RadosUser"),
];

/// Fields that stand earlier than they are served: the type, the field, and the one that it follows.
const MOVED: [(&str, &str, &str); 7] = [
    ("PersistentVolumeSpec", "flexVolume", "iscsi"),
    ("PersistentVolumeSpec", "quobyte", "rbd"),
    ("PodSecurityContext", "fsGroupChangePolicy", "fsGroup"),
    ("PodSpec", "overhead", "runtimeClassName"),
    ("PodSpec", "preemptionPolicy", "priority"),
    ("PodSpec", "setHostnameAsFQDN", "subdomain"),
    ("Volume", "quobyte", "rbd"),
];

/// What a pod's spec has in its security context, before all else.
const OF_SECURITY: [&str; 5] = [
    "hostNetwork",
    "hostPID",
    "hostIPC",
    "shareProcessNamespace",
    "hostUsers",
];

/// A struct of a built-in type, such as `core/v1.Taint`.
pub fn of_type(name: &str, at: At<'_>) -> Raw {
    let known = schema::type_named(name);
    Raw(known.map_or_else(|| as_sent(at.node()), |of| structure(of, at.node())))
}

/// Such a struct as if some of its fields were not set.
pub(crate) fn without(name: &str, at: At<'_>, unset: &[&str]) -> Raw {
    let Some(node) = at.node() else {
        return of_type(name, at);
    };
    let mut doc = Doc::new();
    let copy = doc.graft(node);
    for field in unset {
        doc.remove(copy, field);
    }
    of_type(name, At::of(doc.node(copy)))
}

/// A list of such values.
pub(crate) fn list(items: impl Iterator<Item = Raw>) -> Raw {
    let items: Vec<_> = items.map(|item| item.0).collect();
    Raw(format!("[{}]", items.join(",")))
}

/// Those fields of such a struct that `is_wanted` names: a part that Go embeds.
pub(crate) fn of_part(name: &str, at: At<'_>, is_wanted: impl Fn(&str) -> bool) -> Raw {
    let entries = schema::type_named(name).into_iter().flat_map(|of| {
        let wanted = fields(of)
            .into_iter()
            .filter(|field| is_wanted(&field.name));
        wanted.map(|field| entry(of, field, at.node()))
    });
    Raw(object(entries))
}

fn as_sent(node: Option<Node<'_>>) -> String {
    node.map_or_else(|| "{}".to_string(), |node| node.to_string())
}

pub(super) fn structure(of: &Type, node: Option<Node<'_>>) -> String {
    // The types of custom resources and of metadata have no internal twin; schemas are too unlike it.
    if ["", "meta/v1"].contains(&of.package) || of.name == "JSONSchemaProps" {
        return as_sent(node);
    }
    let fields = fields(of).into_iter();
    object(fields.map(|field| match (&*of.name, &*field.name) {
        // Go embeds it.
        (_, "metadata") => inside(&as_sent(child(node, field))).to_string(),
        ("PodSpec", "securityContext") => pod_security(of, field, node),
        ("PodSpec", name) if name == "serviceAccount" || OF_SECURITY.contains(&name) => {
            String::new()
        }
        _ => entry(of, field, node),
    }))
}

/// The fields of a type in the order of its twin.
fn fields(of: &Type) -> Vec<&Field> {
    let mut fields: Vec<&Field> = of.fields.iter().collect();
    for (_, field, after) in MOVED.iter().filter(|moved| moved.0 == of.name) {
        let place = |name: &str| fields.iter().position(|field| field.name == name);
        if let (Some(from), Some(to)) = (place(field), place(after))
            && to < from
        {
            fields[to + 1..=from].rotate_right(1);
        }
    }
    fields
}

fn pod_security(spec: &Type, context: &Field, node: Option<Node<'_>>) -> String {
    let moved = OF_SECURITY.iter().filter_map(|name| spec.field(name));
    let own =
        child(node, context).map_or_else(|| zero(&context.shape), |own| value(&context.shape, own));
    let entries = moved.map(|field| entry(spec, field, node));
    format!(
        "\"SecurityContext\":{}",
        object(entries.chain([inside(&own).to_string()]))
    )
}

fn child<'d>(node: Option<Node<'d>>, field: &Field) -> Option<Node<'d>> {
    node?.get(&field.name).filter(|child| !child.is_null())
}

fn entry(of: &Type, field: &Field, node: Option<Node<'_>>) -> String {
    let shown = match child(node, field) {
        Some(child) => value(&field.shape, child),
        None if is_pointer(field.presence) => "null".to_string(),
        None => zero(&field.shape),
    };
    format!("{:?}:{shown}", go_name(of, &field.name))
}

/// An object of the entries that are not empty.
fn object(entries: impl Iterator<Item = String>) -> String {
    let entries: Vec<_> = entries.filter(|entry| !entry.is_empty()).collect();
    format!("{{{}}}", entries.join(","))
}

/// The entries of an object.
fn inside(object: &str) -> &str {
    let open = object.strip_prefix('{');
    open.and_then(|open| open.strip_suffix('}'))
        .unwrap_or_default()
}

pub(super) fn value(shape: &Shape, node: Node<'_>) -> String {
    match (shape, node.kind()) {
        (Shape::Struct(of), Kind::Object) => structure(of, Some(node)),
        (Shape::List(of), Kind::List) => {
            list(node.children().map(|item| Raw(value(&of.item, item)))).0
        }
        (Shape::Map(map), Kind::Object) if matches!(map.item, Shape::Struct(_)) => {
            let entry = |item: Node<'_>| format!("{:?}:{}", item.key(), value(&map.item, item));
            object(node.children().map(entry))
        }
        _ => node.to_string(),
    }
}

pub(super) fn is_pointer(presence: Presence) -> bool {
    matches!(presence, Presence::Pointer | Presence::PointerNull)
}

/// Go's zero value as JSON.
pub(super) fn zero(shape: &Shape) -> String {
    let text = match shape {
        Shape::Struct(of) => return structure(of, None),
        Shape::Bool => "false",
        Shape::Int32 | Shape::Int64 | Shape::Float | Shape::IntOrString => "0",
        Shape::List(_) | Shape::Map(_) | Shape::Bytes | Shape::Raw => "null",
        Shape::Time | Shape::MicroTime => "null",
        Shape::Quantity => "\"0\"",
        _ => "\"\"",
    };
    text.to_string()
}

fn go_name(of: &Type, name: &str) -> String {
    let is_it =
        |(start, field, _): &(&str, &str, &str)| *field == name && of.name.starts_with(start);
    if let Some((.., named)) = NAMED.into_iter().find(is_it) {
        return named.to_string();
    }
    let (first, rest) = name.split_at(name.find(char::is_uppercase).unwrap_or(name.len()));
    let mut words = WORDS.split(' ');
    if let Some(word) = words.find(|word| word.eq_ignore_ascii_case(first)) {
        return format!("{word}{rest}");
    }
    let (initial, rest) = name.split_at_checked(1).unwrap_or(("", name));
    format!("{}{rest}", initial.to_ascii_uppercase())
}
