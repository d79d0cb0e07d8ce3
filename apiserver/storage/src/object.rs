//! A stored object, as bytes that are ready to be sent.

mod saved;

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, OnceLock};

use api::codec::{json, protobuf};
use api::conform::{Outline, TypeError, Unknown, conform, conform_stored};
use api::convert::{from_upstream, has_derived_fields, is_version_of, lacks_derived_fields};
use api::doc::{Doc, Node};
use api::minor::Minor;
use api::resources::Label;
use api::schema::Type;
use api::selector::LabelSelector;
use bytes::Bytes;
use seams::lock;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::compression::Json;
use super::field_index::indexed;
use super::unreadable::{ENCRYPTED, Placeholder, Unreadable, undecryptable};
use super::views::{ViewKey, Views};
pub(super) use saved::SavedObject;

/// The bytes of protobuf that all objects may keep together, so that a long list does not double the cache.
static KEPT_MESSAGES: Semaphore = Semaphore::const_new(24 << 20);

/// One object at one revision. Its namespace and name are the key that it is held under.
#[derive(Debug)]
pub struct Object {
    /// Its resourceVersion: the store's revision of the write.
    pub revision: u64,
    /// Canonical JSON of the storage version, resourceVersion included.
    pub(super) json: Json,
    selectable: OnceLock<Box<Selectable>>,
    derived: OnceLock<Box<Derived>>,
    /// Set if the stored value cannot be read; `json` is then `{}`.
    placeholder: Option<Box<Placeholder>>,
}

/// The names of the objects that an object refers to, each with a tag for its kind.
pub type References = Box<[(u8, Box<str>)]>;

/// Forms that are computed on demand. Most objects have none.
#[derive(Debug, Default)]
struct Derived {
    /// In its envelope.
    protobuf: Mutex<Option<(Bytes, SemaphorePermit<'static>)>>,
    views: Mutex<Views>,
    /// One of the above was requested since the last sweep.
    is_asked: AtomicBool,
    message_len: OnceLock<u32>,
    doc: OnceLock<Box<Doc>>,
    references: OnceLock<References>,
    /// See [`Object::is_converted`]. It is here so that other objects do not grow.
    is_converted: AtomicBool,
}

/// What selectors look at: all texts in one piece, since every object that is watched has it.
#[derive(Debug, Default)]
pub struct Selectable {
    /// Labels' keys and values in turn, then the fields' values.
    text: Box<str>,
    /// Where each of these ends.
    ends: Box<[u32]>,
    /// How many of them are labels' keys and values.
    labels: usize,
    /// Which fields follow name and namespace.
    known: &'static [Label],
}

impl Object {
    /// An object of some canonical JSON that has its resourceVersion.
    pub fn new(revision: u64, json: impl Into<Bytes>) -> Self {
        Self {
            revision,
            json: Json::new(json.into()),
            selectable: OnceLock::new(),
            derived: OnceLock::new(),
            placeholder: None,
        }
    }

    /// An object of stored bytes, which are JSON without resourceVersion, or whatever upstream
    /// stored.
    ///
    /// # Errors
    ///
    /// If the value is still encrypted, or is no object of the type.
    pub fn from_stored(revision: u64, value: &[u8], schema: &Type) -> Result<Self, String> {
        Self::for_collection(revision, value, schema, &[])
    }

    /// As [`Self::from_stored`]. If one of the fields is indexed, they are read while the object is parsed anyway.
    pub(super) fn for_collection(
        revision: u64,
        value: &[u8],
        schema: &Type,
        labels: &'static [Label],
    ) -> Result<Self, String> {
        Self::scan(revision, value, schema, labels)
            .map_or_else(|| Self::parse(revision, value, schema, labels), Ok)
    }

    /// The result of [`Self::parse`] for canonical JSON, without building a document. `None` for other values.
    fn scan(revision: u64, value: &[u8], schema: &Type, labels: &'static [Label]) -> Option<Self> {
        if !is_current(value, schema) || has_derived_fields(schema) {
            return None;
        }
        let outline = Outline::scan(value, schema)?;
        if outline.get("metadata", "name")? == r#""""# {
            return None;
        }
        let mut object = Self::new(revision, splice(value, revision)?);
        if indexed(labels).is_some() {
            let doc = outline.excerpt(|parent, name| Selectable::reads(labels, parent, name));
            object.selectable = Box::new(Selectable::of(doc.ok()?.root(), labels)).into();
        }
        Some(object)
    }

    fn parse(
        revision: u64,
        value: &[u8],
        schema: &Type,
        labels: &'static [Label],
    ) -> Result<Self, String> {
        if value.starts_with(ENCRYPTED) {
            return Err(undecryptable(value, "the key is not available"));
        }
        let undecodable = |why| format!("the stored value cannot be decoded: {why}");
        if is_current(value, schema)
            && let Some(json) = splice(value, revision)
            && let doc = verify(value, schema).map_err(undecodable)?
            && !lacks_derived_fields(&doc, schema)
        {
            let mut object = Self::new(revision, json);
            if indexed(labels).is_some() {
                object.selectable = Box::new(Selectable::of(doc.root(), labels)).into();
            }
            return Ok(object);
        }
        let (mut doc, is_converted) = decode(value, schema).map_err(undecodable)?;
        let json = splice(&to_stored(&mut doc), revision).unwrap_or_else(|| {
            set_revision(&mut doc, revision);
            write(&doc)
        });
        Ok(Self::new(revision, json).converted(is_converted))
    }

    fn converted(self, is_converted: bool) -> Self {
        if is_converted {
            self.derived().is_converted.store(true, Ordering::Relaxed);
        }
        self
    }

    /// Whether the store has it in an older API version, as after a migration from upstream.
    pub fn is_converted(&self) -> bool {
        let derived = self.derived.get();
        derived.is_some_and(|derived| derived.is_converted.load(Ordering::Relaxed))
    }

    /// The same for bytes that this process has encoded, which need no check.
    ///
    /// # Errors
    ///
    /// As [`Self::from_stored`].
    pub fn from_written(revision: u64, value: &[u8], schema: &Type) -> Result<Self, String> {
        match splice(value, revision).filter(|_| is_current(value, schema)) {
            Some(json) => Ok(Self::new(revision, json)),
            None => Self::from_stored(revision, value, schema),
        }
    }

    /// A placeholder for the value at a key of the store.
    pub(super) fn unreadable(revision: u64, key: String, value: &[u8], reason: String) -> Self {
        Self {
            placeholder: Some(Box::new(Placeholder::new(key, value, reason))),
            ..Self::new(revision, "{}")
        }
    }

    /// Checks that this is an object and not a placeholder.
    ///
    /// # Errors
    ///
    /// If the stored value cannot be decrypted or decoded.
    pub fn readable(&self) -> Result<(), Unreadable> {
        self.placeholder()
            .map_or(Ok(()), |found| Err(found.error()))
    }

    /// Whether this is an object and not a placeholder.
    pub fn is_readable(&self) -> bool {
        self.placeholder.is_none()
    }

    /// The state of an unreadable object.
    pub fn placeholder(&self) -> Option<&Placeholder> {
        self.placeholder.as_deref()
    }

    /// Canonical JSON of the storage version, with the resourceVersion. It may have to be decompressed.
    pub fn json(&self) -> Bytes {
        self.json.bytes()
    }

    /// The length of [`Self::json`].
    pub fn json_len(&self) -> usize {
        self.json.len()
    }

    /// The object as a document, in its storage version.
    pub fn doc(&self) -> Doc {
        // What stands here was encoded or checked by this process.
        json::parse(Vec::from(self.json())).unwrap_or_default()
    }

    /// The same, kept with the object: for the few small ones that every write looks at.
    pub fn kept_doc(&self) -> &Doc {
        self.derived().doc.get_or_init(|| Box::new(self.doc()))
    }

    /// The result of `read`, which is kept with the object.
    pub fn references(&self, read: fn(Node<'_>) -> References) -> &References {
        self.derived()
            .references
            .get_or_init(|| read(self.doc().root()))
    }

    /// Whether these are the bytes that are stored of it.
    pub fn is_stored_as(&self, value: &[u8]) -> bool {
        let json = self.json();
        match revision_span(&json) {
            Some((start, end)) => {
                let (before, after) = (&json[..start], &json[end..]);
                value.len() == before.len() + after.len()
                    && value.starts_with(before)
                    && value.ends_with(after)
            }
            None => to_stored(&mut self.doc()) == value,
        }
    }

    /// The object as an enveloped message, which is kept while the process has room for it.
    pub fn protobuf(&self, schema: &Type) -> Bytes {
        let derived = self.derived();
        derived.is_asked.store(true, Ordering::Relaxed);
        if let Some((message, _)) = &*lock(&derived.protobuf) {
            return message.clone();
        }
        let mut out = Vec::with_capacity(self.json.len());
        protobuf::encode_enveloped(&self.doc(), schema, &mut out);
        let Ok(permit) = KEPT_MESSAGES.try_acquire_many(out.len() as u32) else {
            return out.into();
        };
        // A copy has no spare capacity.
        let message = Bytes::copy_from_slice(&out);
        *lock(&derived.protobuf) = Some((message.clone(), permit));
        message
    }

    /// The length of its message without the envelope. It is remembered also if the message is not.
    pub fn message_len(&self, schema: &Type) -> usize {
        let measure = || {
            let enveloped = self.protobuf(schema);
            protobuf::Envelope::open(&enveloped).map_or(0, |envelope| envelope.raw.len() as u32)
        };
        *self.derived().message_len.get_or_init(measure) as usize
    }

    fn derived(&self) -> &Derived {
        self.derived.get_or_init(Box::default)
    }

    /// Whether it is stored in this `group/version`.
    pub fn is_of(&self, api_version: &str) -> bool {
        after_api_version(&self.json()).is_some_and(|found| found.0 == api_version.as_bytes())
    }

    /// A view of a custom object, if it is known.
    pub fn view(self: &Arc<Self>, key: ViewKey) -> Option<Arc<Self>> {
        let derived = self.derived();
        derived.is_asked.store(true, Ordering::Relaxed);
        lock(&derived.views).get(key, self)
    }

    /// Keeps a view; `None` if it equals the object.
    pub fn keep_view(&self, key: ViewKey, view: Option<Arc<Self>>) {
        lock(&self.derived().views).insert(key, view);
    }

    /// Drops the message and the views if nobody has asked for them since the last call.
    pub fn forget_unused(&self) {
        if let Some(derived) = self.derived.get()
            && !derived.is_asked.swap(false, Ordering::Relaxed)
        {
            *lock(&derived.protobuf) = None;
            lock(&derived.views).forget_copies();
        }
    }

    /// What selectors look at, read out of the object when one is first applied.
    pub fn selectable(&self, labels: &'static [Label]) -> &Selectable {
        self.selectable
            .get_or_init(|| Box::new(Selectable::of(self.doc().root(), labels)))
    }

    /// The same object as of a later revision: what a deletion reports.
    pub fn at(&self, revision: u64) -> Arc<Self> {
        if let Err(Unreadable { key, reason }) = self.readable() {
            return Arc::new(Self::unreadable(revision, key, &[], reason));
        }
        let json = self.json();
        let json = splice_over(&json, revision).unwrap_or(json);
        Arc::new(Self::new(revision, json))
    }

    /// Bytes that it occupies, about.
    pub fn size(&self) -> usize {
        let ciphertext = self.placeholder().and_then(Placeholder::ciphertext);
        self.json.len() + ciphertext.map_or(0, Bytes::len) + 160
    }
}

impl Selectable {
    /// Reads labels and the fields of a resource out of an object.
    pub fn of(root: Node<'_>, known: &'static [Label]) -> Self {
        // Enough for most pods: growing and shrinking would cost more than one copy.
        let mut text = String::with_capacity(512);
        let mut ends = Vec::with_capacity(48);
        let mut add = |part: &str| {
            text.push_str(part);
            ends.push(u32::try_from(text.len()).unwrap_or(u32::MAX));
        };
        let labels = root.path(&["metadata", "labels"]);
        let labels = labels.into_iter().flat_map(Node::children);
        let mut parts = 0;
        for label in labels {
            add(label.key());
            add(label.as_str().unwrap_or_default());
            parts += 2;
        }
        add(root.text(&["metadata", "name"]));
        add(root.text(&["metadata", "namespace"]));
        for label in known {
            match label.key.starts_with("metadata.") {
                true => add(""),
                false => add(&field_text(root, label)),
            }
        }
        Self {
            text: text.as_str().into(),
            ends: ends.as_slice().into(),
            labels: parts,
            known,
        }
    }

    /// Whether [`Self::of`] may read the field `parent.name`.
    fn reads(known: &[Label], parent: &str, name: &str) -> bool {
        if parent == "metadata" {
            return matches!(name, "name" | "namespace" | "labels");
        }
        let start = parent.len() + 1;
        let end = start + name.len();
        known.iter().flat_map(|label| label.paths).any(|path| {
            matches!(path.as_bytes().get(end), None | Some(b'.' | b'['))
                && path.get(start..end) == Some(name)
        })
    }

    /// The value of a label.
    pub fn label(&self, key: &str) -> Option<&str> {
        let keys = (0..self.labels).step_by(2);
        let found = keys.into_iter().find(|at| self.part(*at) == key)?;
        Some(self.part(found + 1))
    }

    /// Whether a selector matches the labels.
    pub fn is_selected_by(&self, selector: &LabelSelector) -> bool {
        let keys = (0..self.labels).step_by(2);
        let all = keys.map(|at| (self.part(at), self.part(at + 1)));
        selector.matches_among(all, |key| self.label(key))
    }

    /// The value of a field by its canonical key; empty if it has none.
    pub fn field(&self, key: &str) -> &str {
        let at = match key {
            "metadata.name" => Some(0),
            "metadata.namespace" => Some(1),
            key => self
                .known
                .iter()
                .position(|label| label.key == key)
                .map(|at| at + 2),
        };
        at.map_or("", |at| self.part(self.labels + at))
    }

    fn part(&self, at: usize) -> &str {
        let end = |at: usize| self.ends.get(at).map_or(0, |end| *end as usize);
        let start = at.checked_sub(1).map_or(0, end);
        self.text.get(start..end(at)).unwrap_or_default()
    }
}

/// A field's value as selectors compare it.
fn field_text<'d>(root: Node<'d>, label: &Label) -> Cow<'d, str> {
    let found = label.paths.iter().find_map(|path| {
        let node = path
            .split('.')
            .try_fold(root, step)
            .filter(|node| !node.is_null())?;
        let text = match node.as_str() {
            Some(text) => Cow::Borrowed(text),
            None => Cow::Owned(node.to_string()),
        };
        (!text.is_empty()).then_some(text)
    });
    match (found, label.form) {
        (Some(text), _) => text,
        (None, "bool") => "false".into(),
        (None, "int") => "0".into(),
        (None, _) => "".into(),
    }
}

/// One step of a path: `name`, or `name[0]` for the first element.
fn step<'d>(at: Node<'d>, key: &str) -> Option<Node<'d>> {
    match key.strip_suffix("[0]") {
        Some(key) => at.get(key)?.item(0),
        None => at.get(key),
    }
}

/// A document as canonical JSON.
pub fn write(doc: &Doc) -> Vec<u8> {
    let mut out = Vec::with_capacity(doc.size_hint());
    json::write(doc.root(), &mut out);
    out
}

/// The bytes that are stored: without what only the store knows.
pub fn to_stored(doc: &mut Doc) -> Vec<u8> {
    api::metadata::clear(doc, "resourceVersion");
    write(doc)
}

/// Stored JSON as the protobuf that upstream stores, which is read as the same object. None if the type has no
/// protobuf or the object would not survive the round trip.
pub(super) fn to_stored_protobuf(value: &[u8], schema: &Type) -> Option<Vec<u8>> {
    if !schema.has_protobuf() {
        return None;
    }
    let doc = json::parse(value.to_vec()).ok()?;
    let mut message = Vec::new();
    protobuf::encode_enveloped(&doc, schema, &mut message);
    let is_lossless = to_stored(&mut decode(&message, schema).ok()?.0) == value;
    is_lossless.then_some(message)
}

/// Sets a document's resourceVersion.
pub fn set_revision(doc: &mut Doc, revision: u64) {
    doc.set_path(&["metadata", "resourceVersion"], &revision.to_string());
}

/// Reads stored bytes: our JSON, or the protobuf that upstream stores.
/// Also returns whether the API version was converted.
fn decode(value: &[u8], schema: &Type) -> Result<(Doc, bool), String> {
    let mut doc = if value.starts_with(protobuf::MAGIC) {
        let envelope = protobuf::Envelope::open(value).map_err(|e| e.to_string())?;
        let mut doc = protobuf::decode(envelope.raw, schema).map_err(|e| e.to_string())?;
        let top = doc.top();
        doc.set(top, "kind", envelope.kind);
        doc.set(top, "apiVersion", envelope.api_version);
        doc
    } else {
        json::parse(value.to_vec()).map_err(|e| e.to_string())?
    };
    has_name(&doc)?;
    let is_converted =
        schema.structural.is_none() && !is_version_of(doc.root().text(&["apiVersion"]), schema);
    from_upstream(&mut doc, schema);
    if schema.structural.is_some() {
        repair_metadata(&mut doc).map_err(|e| e.to_string())?;
    }
    conform(&mut doc, schema, Unknown::Keep).map_err(|e| e.to_string())?;
    if schema.structural.is_none() {
        // The object may be older than a default. Every server must arrive at the same bytes.
        let created = api::metadata::text(&doc, "creationTimestamp").to_string();
        api::defaults::apply(&mut doc, schema, &created, Minor::OLDEST);
    }
    Ok((doc, is_converted))
}

/// Old Kubernetes releases stored custom objects with malformed or unknown metadata, and without a generation.
fn repair_metadata(doc: &mut Doc) -> Result<(), TypeError> {
    static ANY: LazyLock<Type> = LazyLock::new(|| Type::schemaless(""));
    const GENERATION: [&str; 2] = ["metadata", "generation"];
    conform_stored(doc, &ANY)?;
    if doc.root().path(&GENERATION).is_none() {
        doc.set_path(&GENERATION, 1);
    }
    conform(doc, &ANY, Unknown::Drop).map(drop)
}

/// Checks JSON that begins like ours: anybody with access to the store may have written the rest.
fn verify(value: &[u8], schema: &Type) -> Result<Doc, String> {
    let mut doc = json::parse(value.to_vec()).map_err(|e| e.to_string())?;
    has_name(&doc)?;
    conform(&mut doc, schema, Unknown::Keep).map_err(|e| e.to_string())?;
    Ok(doc)
}

fn has_name(doc: &Doc) -> Result<(), String> {
    match doc.root().text(&["metadata", "name"]) {
        "" => Err("metadata.name is missing".to_string()),
        _ => Ok(()),
    }
}

const METADATA: &[u8] = b"\"metadata\":{";

/// The apiVersion of canonical JSON, and what stands behind it.
fn after_api_version(json: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = json.strip_prefix(b"{\"kind\":\"")?;
    rest = &rest[rest.iter().position(|byte| *byte == b'"')? + 1..];
    rest = rest.strip_prefix(b",\"apiVersion\":\"")?;
    let end = rest.iter().position(|byte| *byte == b'"')?;
    Some((&rest[..end], &rest[end + 1..]))
}

/// Whether stored JSON is of the version that it is stored in here. Upstream has older ones. Custom
/// objects stay in the version that they have.
fn is_current(json: &[u8], schema: &Type) -> bool {
    let api_version = after_api_version(json).and_then(|(version, _)| str::from_utf8(version).ok());
    api_version.is_some_and(|version| schema.structural.is_some() || is_version_of(version, schema))
}

/// Where `metadata` starts in canonical JSON, behind kind and apiVersion.
fn metadata_start(json: &[u8]) -> Option<usize> {
    let (_, rest) = after_api_version(json)?;
    let rest = rest.strip_prefix(b",")?;
    rest.starts_with(METADATA)
        .then_some(json.len() - rest.len())
}

/// Canonical JSON as an item of a list, which has the kind and apiVersion. The caller adds the opening brace.
pub fn without_type(json: &[u8]) -> &[u8] {
    &json[metadata_start(json).unwrap_or(1)..]
}

/// Canonical JSON with the resourceVersion in it, first of its metadata.
fn splice(value: &[u8], revision: u64) -> Option<Vec<u8>> {
    let at = metadata_start(value)? + METADATA.len();
    if value.get(at) == Some(&b'}') {
        return None;
    }
    let field = format!("\"resourceVersion\":\"{revision}\",");
    Some([&value[..at], field.as_bytes(), &value[at..]].concat())
}

/// Where a spliced resourceVersion stands, with its comma.
fn revision_span(json: &[u8]) -> Option<(usize, usize)> {
    const KEY: &[u8] = b"\"resourceVersion\":\"";
    let start = metadata_start(json)? + METADATA.len();
    let rest = json[start..].strip_prefix(KEY)?;
    let digits = rest.iter().position(|byte| *byte == b'"')?;
    let end = start + KEY.len() + digits + 2;
    (json.get(end - 1) == Some(&b',')).then_some((start, end))
}

/// Spliced JSON with another resourceVersion.
fn splice_over(json: &[u8], revision: u64) -> Option<Bytes> {
    const KEY: &[u8] = b"\"resourceVersion\":\"";
    let at = metadata_start(json)? + METADATA.len();
    let rest = json[at..].strip_prefix(KEY)?;
    let end = rest.iter().position(|byte| *byte == b'"')?;
    let mut out = Vec::with_capacity(json.len() + 8);
    out.extend_from_slice(&json[..at + KEY.len()]);
    out.extend_from_slice(revision.to_string().as_bytes());
    out.extend_from_slice(&rest[end..]);
    Some(out.into())
}

#[cfg(test)]
mod tests {
    use api::{resources, schema};

    use super::*;

    const POD: &str = r#"{"kind":"Pod","apiVersion":"v1","metadata":{"name":"a","namespace":"n","labels":{"x":"y"}},"spec":{"nodeName":"m","containers":null},"status":{}}"#;

    fn pod(revision: u64) -> Object {
        let schema = schema::kind("", "v1", "Pod").unwrap();
        Object::from_stored(revision, POD.as_bytes(), schema).unwrap()
    }

    #[test]
    fn revisions_are_spliced_in() {
        let pod = pod(7);
        assert_eq!(pod.doc().root().text(&["metadata", "resourceVersion"]), "7");
        let later = pod.at(12);
        assert_eq!(
            later.doc().root().text(&["metadata", "resourceVersion"]),
            "12"
        );
        assert_eq!(to_stored(&mut later.doc()), POD.as_bytes());
        assert!(later.is_stored_as(POD.as_bytes()) && !later.is_stored_as(&later.json()));
        assert!(
            without_type(&pod.json())
                .starts_with(b"\"metadata\":{\"resourceVersion\":\"7\",\"name\"")
        );
    }

    #[test]
    fn what_upstream_stored_is_read() {
        let schema = schema::kind("", "v1", "Pod").unwrap();
        let stored = pod(3).protobuf(schema);
        let read = Object::from_stored(9, &stored, schema).unwrap();
        assert_eq!(
            read.doc().root().text(&["metadata", "resourceVersion"]),
            "9"
        );
        assert_eq!(read.doc().root().text(&["spec", "nodeName"]), "m");
        assert!(Object::from_stored(1, b"k8s\0\xff", schema).is_err());
    }

    #[test]
    fn damaged_values_are_rejected_however_they_begin() {
        let schema = schema::kind("", "v1", "Pod").unwrap();
        let wrong_type = POD.replace(r#""nodeName":"m""#, r#""nodeName":[]"#);
        for value in ["", "garbage", "{}", "null", &POD[..60], &wrong_type] {
            let read = Object::from_stored(1, value.as_bytes(), schema);
            assert!(read.is_err(), "{value}");
        }
        let why = Object::from_stored(1, b"k8s:enc:aesgcm:v1:old:xyz", schema).unwrap_err();
        assert!(
            why.starts_with("encrypted with aesgcm key \"old\""),
            "{why}"
        );
    }

    #[tokio::test]
    async fn a_scan_and_a_parse_give_the_same_object() {
        let schema = schema::kind("", "v1", "Pod").unwrap();
        let labels = resources::resource("", "v1", "pods").unwrap().labels;
        let sample = include_bytes!("../../../lib/api/testdata/pod.json");
        let stored = to_stored(&mut decode(sample, schema).unwrap().0);
        let server = apiserver::testing::Server::start().await;
        server.namespace("n").await;
        let body = r#"{"metadata":{"name":"a"},"spec":{"containers":[{"name":"a","image":"a"}]}}"#;
        let mut created = server.create("/api/v1/namespaces/n/pods", body).await.ok();
        let mut scanned = 0;
        for intact in &[stored, to_stored(&mut created)] {
            assert!(Object::scan(1, intact, schema, labels).is_some());
            for at in 0..intact.len() {
                let value = [&intact[..at], &intact[at + 1..]].concat();
                if let Some(fast) = Object::scan(1, &value, schema, labels) {
                    let plain = Object::parse(1, &value, schema, labels).unwrap();
                    assert_eq!(fast.json(), plain.json());
                    assert_eq!(fast.selectable(labels).text, plain.selectable(labels).text);
                    scanned += 1;
                }
            }
        }
        assert!(scanned > 100);
    }

    #[test]
    fn an_outline_has_every_field_of_an_indexed_resource() {
        let all = resources::resources()
            .iter()
            .map(|resource| resource.labels);
        for label in all.filter(|labels| indexed(labels).is_some()).flatten() {
            for path in label.paths {
                assert!(matches!(path.split_once('.'), Some(("spec" | "status", _))));
            }
        }
    }

    #[test]
    fn an_object_stored_as_protobuf_is_the_same_object() {
        let schema = schema::kind("", "v1", "ConfigMap").unwrap();
        let value = br#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"a"},"data":{"a":"\u003c"}}"#;
        let message = to_stored_protobuf(value, schema).unwrap();
        let read = Object::from_stored(4, &message, schema).unwrap();
        assert!(read.is_stored_as(value));
        let deleted = read.at(9).doc();
        assert_eq!(deleted.root().text(&["metadata", "resourceVersion"]), "9");
        let unknown = br#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"a"},"new":1}"#;
        assert_eq!(to_stored_protobuf(unknown, schema), None);
    }

    #[test]
    fn what_upstream_stored_in_an_older_version_is_of_ours() {
        let schema = schema::kind("resource.k8s.io", "v1", "DeviceClass").unwrap();
        let old = br#"{"kind":"DeviceClass","apiVersion":"resource.k8s.io/v1beta2","metadata":{"name":"a"},"spec":{}}"#;
        let read = Object::from_stored(9, old, schema).unwrap();
        let version = read.doc().root().text(&["apiVersion"]).to_owned();
        assert_eq!(version, "resource.k8s.io/v1");
    }

    #[test]
    fn messages_are_kept_while_somebody_asks() {
        let schema = schema::kind("", "v1", "Pod").unwrap();
        let pod = pod(3);
        let first = pod.protobuf(schema);
        pod.forget_unused();
        assert_eq!(pod.protobuf(schema).as_ptr(), first.as_ptr());
        pod.forget_unused();
        pod.forget_unused();
        assert_ne!(pod.protobuf(schema).as_ptr(), first.as_ptr());
    }

    #[test]
    fn messages_beyond_the_budget_are_not_kept() {
        let schema = schema::kind("", "v1", "ConfigMap").unwrap();
        let value = "x".repeat(KEPT_MESSAGES.available_permits());
        let large = Object::new(1, format!(r#"{{"data":{{"a":"{value}"}}}}"#));
        let message = large.protobuf(schema);
        assert_ne!(large.protobuf(schema).as_ptr(), message.as_ptr());
        let envelope = protobuf::Envelope::open(&message).unwrap();
        assert_eq!(large.message_len(schema), envelope.raw.len());
    }

    #[test]
    fn selectors_find_labels_and_fields() {
        let labels = resources::resource("", "v1", "pods").unwrap().labels;
        let pod = pod(1);
        let found = pod.selectable(labels);
        assert_eq!(found.label("x"), Some("y"));
        assert_eq!(found.field("spec.nodeName"), "m");
        assert_eq!(found.field("metadata.name"), "a");
        assert_eq!(found.field("spec.hostNetwork"), "false");
    }

    #[test]
    fn objects_of_old_releases_get_the_fields_added_since() {
        for (kind, spec, added) in [
            (
                "Service",
                r#"{"clusterIP":"fd00::5"}"#,
                r#""clusterIPs":["fd00::5"] "ipFamilies":["IPv6"] "internalTrafficPolicy":"Cluster""#,
            ),
            (
                "PersistentVolumeClaim",
                r#"{"dataSource":{"kind":"K","name":"n"}}"#,
                r#""dataSourceRef":{ "volumeMode":"Filesystem""#,
            ),
        ] {
            let schema = schema::kind("", "v1", kind).unwrap();
            let json = format!(
                r#"{{"kind":"{kind}","apiVersion":"v1","metadata":{{"name":"a"}},"spec":{spec}}}"#
            );
            let message = Object::new(1, json.clone()).protobuf(schema);
            for value in [json.as_bytes(), &message[..]] {
                let read = Object::from_stored(1, value, schema)
                    .unwrap()
                    .doc()
                    .to_string();
                assert!(added.split(' ').all(|field| read.contains(field)), "{read}");
            }
        }
    }
}
