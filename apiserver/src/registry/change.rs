//! The ways in which a request changes an object: a whole new one, three kinds of patches, apply.

use api::availability;
use api::codec::yaml;
use api::conform::{Strict, Unknown, conform};
use api::convert::convert;
use api::defaults;
use api::doc::{Doc, Kind};
use api::field::FieldError;
use api::patch;
use api::schema::Type;
use api::status::{Qualified, Status};
use api::values::go;
use apiserver_protocol::error::Outcome;

use super::call::Call;
use super::object::normalize;
use super::write::Change;

/// What an object says that it is.
const TYPE_META: [&str; 2] = ["kind", "apiVersion"];

/// PUT: a whole new object.
pub struct Replace(pub Doc);

impl Change for Replace {
    fn next(&self, _call: &Call<'_>, _live: Option<&Doc>) -> Outcome<Doc> {
        Ok(self.0.clone())
    }
}

/// What a patch is written in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PatchKind {
    /// RFC 6902.
    Json,
    /// RFC 7396.
    Merge,
    /// Merge patch that knows the type.
    Strategic,
    /// Server-side apply.
    Apply,
}

/// Content types of patches, in the order in which errors list them.
pub const PATCH_TYPES: [(&str, PatchKind); 4] = [
    ("application/json-patch+json", PatchKind::Json),
    ("application/merge-patch+json", PatchKind::Merge),
    (
        "application/strategic-merge-patch+json",
        PatchKind::Strategic,
    ),
    ("application/apply-patch+yaml", PatchKind::Apply),
];

/// The kind of a patch by its content type.
pub fn patch_kind(content_type: &str) -> Option<PatchKind> {
    let media_type = content_type.split(';').next().unwrap_or_default().trim();
    let found = PATCH_TYPES.iter().find(|known| known.0 == media_type);
    found.map(|known| known.1)
}

/// PATCH: changes to what is there.
pub struct Patch {
    kind: PatchKind,
    doc: Doc,
    /// What strict clients want to hear about the patch itself.
    strict: Vec<Strict>,
}

impl Patch {
    /// Reads a patch.
    ///
    /// # Errors
    ///
    /// If it is not JSON.
    pub fn read(kind: PatchKind, body: Vec<u8>) -> Outcome<Self> {
        let (doc, mut strict) = patch::read(body).map_err(|error| {
            let of = match kind {
                PatchKind::Json | PatchKind::Merge => "error decoding patch: ",
                PatchKind::Strategic | PatchKind::Apply => "",
            };
            Status::bad_request(format!("{of}{error}"))
        })?;
        check_size(&doc)?;
        if kind == PatchKind::Json {
            strict.extend(patch::json::unknown_fields(doc.root()));
            strict.sort_by_key(operation_index);
            let of_patch = |one: &Strict| Strict::Other(format!("json patch {one}"));
            strict = strict.iter().map(of_patch).collect();
        }
        Ok(Self { kind, doc, strict })
    }

    /// Changes a document of a type, without its defaults.
    ///
    /// # Errors
    ///
    /// If the patch does not fit.
    pub fn apply(&self, call: &Call<'_>, live: &Doc, schema: &Type) -> Outcome<Doc> {
        let patched = || {
            let mut doc = live.clone();
            let root = self.doc.root();
            let done = match self.kind {
                PatchKind::Json => patch::json::apply(&mut doc, root),
                PatchKind::Strategic => patch::strategic::apply(&mut doc, root, schema),
                PatchKind::Merge | PatchKind::Apply => patch::merge::apply(&mut doc, root),
            };
            done.map(|()| doc)
        };
        let mut doc = patched().map_err(|error| Box::new(Status::patch(&error)))?;
        let invalid = |why: String| {
            let shown = match self.kind {
                PatchKind::Strategic => go::plain(self.doc.root()),
                _ => patched().unwrap_or_default().to_string(),
            };
            let error = FieldError::invalid("patch", &*shown, why);
            let nothing = Qualified {
                group: "",
                name: "",
            };
            Status::invalid(nothing, "", &[error])
        };
        // A patch need not say what the object is, but it may make it one of another version.
        let [kind, version] = TYPE_META.map(|key| live.root().text(&[key]));
        let named = TYPE_META.map(|key| match (self.kind, doc.root().text(&[key])) {
            (PatchKind::Strategic, _) | (_, "") => live.root().text(&[key]).to_string(),
            (_, text) => text.to_string(),
        });
        let [named_kind, named_version] = &named;
        let schema = match named == [kind, version] {
            true => schema,
            false => call
                .type_of(named_version, named_kind, kind)
                .map_err(invalid)?,
        };
        if doc.root().kind() == Kind::Object {
            let top = doc.top();
            doc.set(top, "kind", kind);
            doc.set(top, "apiVersion", named_version);
        }
        let found = conform(&mut doc, schema, Unknown::Drop);
        let found = found.map_err(|error| match self.kind {
            PatchKind::Strategic => invalid(error.unstructured),
            _ => invalid(error.to_string()),
        })?;
        let unknown = availability::drop_unknown(&mut doc, schema, call.minor);
        let strict = [self.strict.clone(), found, unknown].concat();
        call.judge_strict(&strict, invalid)?;
        if named_version != version {
            let converted = convert(&mut doc, kind, named_version, version);
            converted.map_err(|error| invalid(error.to_string()))?;
        }
        Ok(doc)
    }
}

impl Change for Patch {
    fn next(&self, call: &Call<'_>, live: Option<&Doc>) -> Outcome<Doc> {
        let Some(live) = live else {
            return Err(Status::not_found(call.of(), &call.info.name).into());
        };
        let mut doc = self.apply(call, live, &call.row.schema)?;
        defaults::apply(&mut doc, &call.row.schema, &call.now, call.minor);
        Ok(doc)
    }

    fn creates(&self, _call: &Call<'_>) -> bool {
        false
    }

    fn expects_revision(&self) -> bool {
        false
    }
}

/// The operation of a JSON patch that a finding is about.
fn operation_index(finding: &Strict) -> Option<usize> {
    let (Strict::UnknownField(path) | Strict::DuplicateField(path)) = finding else {
        return None;
    };
    path.strip_prefix('[')?.split_once(']')?.0.parse().ok()
}

fn check_size(body: &Doc) -> Outcome<()> {
    let checked = api::limits::check_body(body.root());
    Ok(checked.map_err(|error| Status::too_large(&error.to_string()))?)
}

/// Reads a configuration that is to be applied.
///
/// # Errors
///
/// If it is not YAML, or nobody says who applies it.
pub fn read_config(call: &Call<'_>, body: &[u8]) -> Outcome<Doc> {
    if call.query.text("fieldManager").is_empty() {
        let of = Qualified {
            group: "meta.k8s.io",
            name: "PatchOptions",
        };
        let error = FieldError::required("fieldManager", "is required for apply patch");
        return Err(Status::invalid(of, "", &[error]).into());
    }
    let bad = |why: String| Status::bad_request(format!("error decoding YAML: {why}"));
    let (mut config, strict) = yaml::parse(body).map_err(|error| bad(error.to_string()))?;
    check_size(&config)?;
    let root = config.root();
    if !matches!(root.kind(), Kind::Object | Kind::Null) {
        let found = root.kind().go_name();
        return Err(bad(format!(
            "error unmarshaling JSON: while decoding JSON: json: cannot unmarshal {found} into Go \
             value of type map[string]interface {{}}"
        ))
        .into());
    }
    let strict: Vec<Strict> = strict.into_iter().collect();
    call.judge_strict(&strict, |_| {
        let complaints: Vec<String> = strict.iter().map(Strict::to_string).collect();
        let why = complaints.join(", ");
        Status::bad_request(format!(
            "error strict decoding YAML: error converting YAML to JSON: {why}"
        ))
    })?;
    config.drop_duplicates();
    Ok(config)
}

/// PATCH with a configuration: server-side apply.
pub struct Apply {
    config: Doc,
    force: bool,
}

impl Apply {
    /// Reads a configuration.
    ///
    /// # Errors
    ///
    /// If it is not YAML, or nobody says who applies it.
    pub fn read(call: &Call<'_>, body: &[u8]) -> Outcome<Self> {
        let config = read_config(call, body)?;
        Ok(Self {
            config,
            force: call.query.flag("force"),
        })
    }
}

impl Change for Apply {
    fn next(&self, call: &Call<'_>, live: Option<&Doc>) -> Outcome<Doc> {
        let nothing;
        let live = match live {
            Some(live) => live,
            None => {
                nothing = call.nothing();
                &nothing
            }
        };
        let applied = call.with_field_manager(|owners| {
            owners.check_minor(&self.config, call.minor)?;
            owners.apply_and_compare(live, &self.config, &call.manager, self.force)
        });
        let (mut doc, is_changed) = applied.map_err(Status::apply)?;
        // A custom object is read with the defaults of its stored version. Those of another would be a change.
        match is_changed || call.row.custom().is_none() {
            true => call.finish(&mut doc, &call.row.schema)?,
            false => normalize(&mut doc, &call.row.schema)?,
        }
        Ok(doc)
    }

    fn creates(&self, _call: &Call<'_>) -> bool {
        true
    }

    fn tracks_itself(&self) -> bool {
        true
    }

    fn expects_revision(&self) -> bool {
        false
    }
}
