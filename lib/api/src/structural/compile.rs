//! Compilation of `openAPIV3Schema` to a tree whose equal subtrees are shared.
//!
//! It is lenient: checking that a schema is structural is the API server's job, and a stored
//! schema that would no longer be accepted must still serve its objects.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use sha2::{Digest, Sha256};

use super::formats::Format;
use super::{Additional, Bound, Constraints, ListType, Rule, Schema, ValueType, normalize};
use crate::codec::json;
use crate::doc::{Doc, Kind, Node};
use crate::pattern::Pattern;

/// Schemas nest at most this deep, so that recursion over them fits any thread's stack.
pub const MAX_DEPTH: usize = 128;

/// Limits on the keys of a list of type `map`. Server-side apply copies their names and defaults
/// for every item.
const MAX_LIST_KEYS: usize = 32;
const MAX_LIST_KEY_BYTES: usize = 1024;

const DOCUMENTATION: [&str; 4] = ["description", "title", "example", "externalDocs"];

/// A schema exceeds one of our limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemaError {
    /// It nests deeper than [`MAX_DEPTH`].
    TooDeep,
    /// A list has too many or too long keys.
    ListKeysTooLarge,
}

impl std::error::Error for SchemaError {}

impl fmt::Display for SchemaError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooDeep => write!(out, "must not be nested more than {MAX_DEPTH} levels deep"),
            Self::ListKeysTooLarge => write!(
                out,
                "x-kubernetes-list-map-keys must have at most {MAX_LIST_KEYS} entries, of at most \
                 {MAX_LIST_KEY_BYTES} bytes together with their defaults"
            ),
        }
    }
}

type Compiled = Result<Arc<Schema>, SchemaError>;

impl Schema {
    /// Compiles an `openAPIV3Schema`.
    ///
    /// # Errors
    ///
    /// If it exceeds a limit.
    pub fn compile(node: Node<'_>) -> Compiled {
        compile(node, 1, false)
    }

    /// Compiles the schema of a definition with `spec.preserveUnknownFields`: nothing is pruned.
    ///
    /// # Errors
    ///
    /// If it exceeds a limit.
    pub fn compile_preserving(node: Node<'_>) -> Compiled {
        compile(node, 1, true)
    }

    /// The schema of an object with any fields.
    pub fn any_object() -> Arc<Self> {
        Arc::new(Self {
            value_type: Some(ValueType::Object),
            preserve_unknown: true,
            ..Self::default()
        })
    }
}

/// The subschemas of a schema, and the digest of all that it is compiled from.
#[derive(Default)]
struct Parts<'d> {
    /// Keyword, property name and schema.
    children: Vec<(&'d str, &'d str, Arc<Schema>)>,
    digest: Sha256,
}

impl<'d> Parts<'d> {
    fn hash(&mut self, bytes: &[u8]) {
        self.digest.update(bytes.len().to_le_bytes());
        self.digest.update(bytes);
    }

    /// A live schema keeps its subschemas alive, so their addresses identify them.
    fn add(&mut self, keyword: &'d str, name: &'d str, schema: Arc<Schema>) {
        self.hash(keyword.as_bytes());
        self.hash(name.as_bytes());
        self.hash(&Arc::as_ptr(&schema).addr().to_le_bytes());
        self.children.push((keyword, name, schema));
    }

    fn add_value(&mut self, member: Node<'_>) {
        let mut bytes = Vec::new();
        json::write(member, &mut bytes);
        self.hash(member.key().as_bytes());
        self.hash(&bytes);
        self.hash(&[]);
    }

    fn under(&self, keyword: &str) -> impl Iterator<Item = Arc<Schema>> {
        let found = self.children.iter().filter(move |child| child.0 == keyword);
        found.map(|child| child.2.clone())
    }
}

fn compile(node: Node<'_>, depth: usize, preserves: bool) -> Compiled {
    if depth > MAX_DEPTH {
        return Err(SchemaError::TooDeep);
    }
    let mut parts = Parts::default();
    parts.hash(&[u8::from(preserves)]);
    for member in node.children() {
        match (member.key(), member.kind()) {
            (keyword @ "properties", Kind::Object)
            | (keyword @ ("allOf" | "anyOf" | "oneOf"), Kind::List) => {
                for child in member.children() {
                    parts.add(keyword, child.key(), compile(child, depth + 1, preserves)?);
                }
            }
            (keyword @ ("items" | "additionalProperties" | "not"), Kind::Object) => {
                parts.add(keyword, "", compile(member, depth + 1, preserves)?);
            }
            (keyword, _) if DOCUMENTATION.contains(&keyword) => {}
            _ => parts.add_value(member),
        }
    }
    shared(node, parts, preserves)
}

/// The schemas that are in use, by digest.
struct Table {
    schemas: BTreeMap<[u8; 32], Weak<Schema>>,
    /// At this size, the entries of dropped schemas are removed.
    sweep_at: usize,
}

static TABLE: Mutex<Table> = Mutex::new(Table {
    schemas: BTreeMap::new(),
    sweep_at: 0,
});

fn shared(node: Node<'_>, mut parts: Parts<'_>, preserves: bool) -> Compiled {
    let table = || TABLE.lock().unwrap_or_else(PoisonError::into_inner);
    let digest: [u8; 32] = std::mem::take(&mut parts.digest).finalize().into();
    if let Some(known) = table().schemas.get(&digest).and_then(Weak::upgrade) {
        return Ok(known);
    }
    let schema = Arc::new(build(node, &parts, preserves)?);
    let mut table = table();
    if let Some(known) = table.schemas.get(&digest).and_then(Weak::upgrade) {
        return Ok(known);
    }
    if table.schemas.len() >= table.sweep_at {
        table.schemas.retain(|_, schema| schema.strong_count() > 0);
        table.sweep_at = 2 * table.schemas.len() + 64;
    }
    table.schemas.insert(digest, Arc::downgrade(&schema));
    Ok(schema)
}

fn build(node: Node<'_>, parts: &Parts<'_>, preserves: bool) -> Result<Schema, SchemaError> {
    let declared = parts.children.iter().filter(|one| one.0 == "properties");
    let properties: BTreeMap<Box<str>, Arc<Schema>> = declared
        .map(|(_, name, schema)| ((*name).into(), schema.clone()))
        .collect();
    let positions = properties.values().enumerate();
    let defaulted = positions.filter(|(_, schema)| schema.default.is_some());
    let allowed = node.get("additionalProperties").and_then(Node::as_bool);
    let additional = match (parts.under("additionalProperties").next(), allowed) {
        (Some(schema), _) => Additional::Schema(schema),
        (None, Some(allowed)) => Additional::Bool(allowed),
        (None, None) => Additional::Absent,
    };
    let mut types = ValueType::ALL.into_iter();
    let value_type = types.find(|one| one.name() == node.text(&["type"]));
    let items = parts.under("items").next();
    let list_type = list_type(node, items.as_deref())?;
    let default = node.get("default").filter(|value| !value.is_null());
    let default = default.map(|value| Box::new(canonical_copy(value)));
    let rules: Box<[Rule]> = list(node, "x-kubernetes-validations").map(rule).collect();
    let embedded = flag(node, "x-kubernetes-embedded-resource");
    let below = |has: fn(&Schema) -> bool| parts.children.iter().any(|child| has(&child.2));
    let constraints = constraints(node, parts);
    let pattern = constraints
        .as_ref()
        .and_then(|all| all.pattern.as_ref()?.as_ref().ok());
    let weights = parts.children.iter().map(|child| child.2.pattern_weight);
    Ok(Schema {
        pattern_weight: weights.chain(pattern.map(Pattern::weight)).sum(),
        value_type,
        format: node.text(&["format"]).into(),
        known_format: Format::known(value_type, node.text(&["format"])),
        nullable: flag(node, "nullable"),
        int_or_string: flag(node, "x-kubernetes-int-or-string"),
        preserve_unknown: preserves || flag(node, "x-kubernetes-preserve-unknown-fields"),
        atomic_map: node.text(&["x-kubernetes-map-type"]) == "atomic",
        has_rules: !rules.is_empty() || below(|child| child.has_rules),
        has_embedded: embedded || below(|child| child.has_embedded),
        default_bytes: default_bytes(default.as_deref(), parts),
        has_unique_lists: list_type != ListType::Atomic || below(|child| child.has_unique_lists),
        defaulted: defaulted.map(|(at, _)| at).collect(),
        properties: properties.into_iter().collect(),
        default,
        constraints,
        embedded,
        additional,
        items,
        list_type,
        rules,
    })
}

/// Each value in a default may get the defaults below.
fn default_bytes(default: Option<&Doc>, parts: &Parts<'_>) -> usize {
    let below = parts.children.iter().map(|child| child.2.default_bytes);
    let below = below.fold(0, usize::saturating_add);
    default.map_or(below, |default| {
        let values = default.cells.len();
        below
            .saturating_mul(values)
            .saturating_add(default.size_hint())
    })
}

fn list_type(node: Node<'_>, items: Option<&Schema>) -> Result<ListType, SchemaError> {
    let keys = texts(node, "x-kubernetes-list-map-keys");
    match node.text(&["x-kubernetes-list-type"]) {
        "set" => return Ok(ListType::Set),
        "map" if !keys.is_empty() => {}
        _ => return Ok(ListType::Atomic),
    }
    let default = |key: &str| items?.property(key)?.default.as_ref();
    let bytes = keys
        .iter()
        .map(|key| key.len() + default(key).map_or(0, |value| value.size_hint()));
    if keys.len() > MAX_LIST_KEYS || bytes.sum::<usize>() > MAX_LIST_KEY_BYTES {
        return Err(SchemaError::ListKeysTooLarge);
    }
    Ok(ListType::Map(keys))
}

fn constraints(node: Node<'_>, parts: &Parts<'_>) -> Option<Box<Constraints>> {
    const KEYWORDS: [&str; 16] = [
        "required",
        "enum",
        "maxLength",
        "minLength",
        "maxItems",
        "minItems",
        "maxProperties",
        "minProperties",
        "maximum",
        "minimum",
        "multipleOf",
        "pattern",
        "allOf",
        "anyOf",
        "oneOf",
        "not",
    ];
    node.children().find(|one| KEYWORDS.contains(&one.key()))?;
    let int = |keyword| node.get(keyword).and_then(Node::as_i64);
    let bound = |keyword, exclusive| {
        Some(Bound {
            value: node.get(keyword)?.as_f64()?,
            is_exclusive: flag(node, exclusive),
        })
    };
    let pattern = node.text(&["pattern"]);
    let compile_pattern = || {
        Pattern::new(pattern).map_err(|error| format!("{pattern}, but pattern is invalid: {error}"))
    };
    let enumeration = node.get("enum").filter(|values| !values.is_empty());
    Some(Box::new(Constraints {
        required: texts(node, "required"),
        enumeration: enumeration.map(canonical_copy),
        max_length: int("maxLength"),
        min_length: int("minLength"),
        max_items: int("maxItems"),
        min_items: int("minItems"),
        max_properties: int("maxProperties"),
        min_properties: int("minProperties"),
        maximum: bound("maximum", "exclusiveMaximum"),
        minimum: bound("minimum", "exclusiveMinimum"),
        multiple_of: node.get("multipleOf").and_then(Node::as_f64),
        pattern: (!pattern.is_empty()).then(compile_pattern),
        all_of: parts.under("allOf").collect(),
        any_of: parts.under("anyOf").collect(),
        one_of: parts.under("oneOf").collect(),
        not: parts.under("not").next(),
    }))
}

fn rule(node: Node<'_>) -> Rule {
    let text = |key| node.text(&[key]).into();
    Rule {
        rule: text("rule"),
        message: text("message"),
        message_expression: text("messageExpression"),
        reason: text("reason"),
        field_path: text("fieldPath"),
        optional_old_self: flag(node, "optionalOldSelf"),
    }
}

fn canonical_copy(value: Node<'_>) -> Doc {
    let mut doc = Doc::from(value);
    normalize::canonicalize(&mut doc);
    doc
}

fn flag(node: Node<'_>, keyword: &str) -> bool {
    node.get(keyword).and_then(Node::as_bool) == Some(true)
}

fn list<'d>(node: Node<'d>, keyword: &str) -> impl Iterator<Item = Node<'d>> + use<'d> {
    node.get(keyword).into_iter().flat_map(Node::children)
}

fn texts(node: Node<'_>, keyword: &str) -> Box<[Box<str>]> {
    let texts = list(node, keyword).filter_map(Node::as_str);
    texts.map(Box::from).collect()
}
