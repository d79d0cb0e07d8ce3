//! Documents between a request and the store: decoding, versions, ownership, system fields.

use api::apply::{FieldManager, Set};
use api::codec::{DecodeError, Encoding, Incoming, strict_decoding_error};
use api::conform::{Strict, Unknown, conform, conform_stored};
use api::convert::convert;
use api::doc::Doc;
use api::field::FieldError;
use api::resources::split_group_version;
use api::schema::Type;
use api::status::{Qualified, Status};
use api::{availability, defaults};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::negotiate::TEXT_TYPE_NAMES;
use apiserver_strategies::validation::canonical;

use super::call::{Call, FieldValidation};

/// How many bytes are shown of a body that nobody understands.
const SHOWN: usize = 30;

/// Upstream still takes this of clients that drain nodes: it says the same as the version of today.
const OLD_EVICTION: (&str, &str) = ("policy/v1beta1", "Eviction");

/// What the kind and version of a body are judged by.
pub struct Expected<'a> {
    /// `group/version`; empty if any will do, as for options, which every group has.
    pub api_version: &'a str,
    /// Kind.
    pub kind: &'a str,
    /// Its type.
    pub schema: &'a Type,
}

impl Call<'_> {
    /// What bodies of the object itself are.
    pub fn expected(&self) -> Expected<'_> {
        Expected {
            api_version: &self.row.api_version,
            kind: self.row.resource().kind,
            schema: &self.row.schema,
        }
    }

    /// A body as a document with its defaults.
    ///
    /// # Errors
    ///
    /// In upstream's words if it is not what is expected.
    pub fn decode(
        &self,
        body: Vec<u8>,
        encoding: Encoding,
        expected: &Expected<'_>,
    ) -> Outcome<Doc> {
        if encoding == Encoding::Protobuf && !expected.schema.has_protobuf() {
            return Err(Status::unsupported_media_type(&TEXT_TYPE_NAMES).into());
        }
        let head = body[..body.len().min(SHOWN + 1)].to_vec();
        let incoming = Incoming::read(body, encoding).map_err(|error| {
            let (kind, head) = (expected.kind, summary(&head));
            Status::bad_request(format!(
                "the object provided is unrecognized (must be of type {kind}): {error} ({head})"
            ))
        })?;
        let (mut version, mut kind) = (incoming.api_version(), incoming.kind());
        if expected.schema.structural.is_some() {
            self.check_custom_type(&incoming, &head)?;
        }
        // Clients that join group and version write `/v1` for the core group.
        if version == "/v1" {
            version = "v1";
        }
        if kind.is_empty() {
            kind = expected.kind;
        }
        if version.is_empty() || (version, kind) == OLD_EVICTION {
            version = expected.api_version;
        }
        let is_any = expected.api_version.is_empty();
        if kind != expected.kind || (!is_any && version != expected.api_version) {
            return Err(Status::bad_request(self.wrong_type(version, kind, expected)).into());
        }
        let cannot = |why: String| {
            let (kind, version) = (expected.kind, short_version(expected.api_version));
            Status::bad_request(format!(
                "{kind} in version {version:?} cannot be handled as a {kind}: {why}"
            ))
        };
        let (mut doc, mut strict) =
            incoming
                .decode(expected.schema, Unknown::Drop)
                .map_err(|error| match error {
                    DecodeError::TooLarge(error) => Status::too_large(&error.to_string()),
                    error => cannot(error.to_string()),
                })?;
        let unknown = availability::drop_unknown(&mut doc, expected.schema, self.minor);
        // Upstream skips unknown tags in silence.
        if encoding != Encoding::Protobuf {
            strict.extend(unknown);
        }
        self.judge_strict(&strict, cannot)?;
        let top = doc.top();
        let is_named = ["kind", "apiVersion"].map(|key| doc.find(top, key).is_some());
        if expected.schema.has_type_meta() && !is_any {
            doc.set(top, "kind", expected.kind);
            doc.set(top, "apiVersion", expected.api_version);
            if is_named != [true, true] {
                canonical(&mut doc, expected.schema)?;
            }
        }
        defaults::apply(&mut doc, expected.schema, &self.now, self.minor);
        Ok(doc)
    }

    /// Custom objects must name their kind and version: upstream has no Go type to take them from.
    fn check_custom_type(&self, incoming: &Incoming, head: &[u8]) -> Outcome<()> {
        let version = incoming.api_version();
        let kind = incoming.kind();
        let wanted = self.row.resource().kind;
        let status = if kind.is_empty() {
            let head = summary(head);
            Status::bad_request(format!(
                "the object provided is unrecognized (must be of type {wanted}): Object 'Kind' is \
                 missing in '{head}' ({head})"
            ))
        } else if version != self.row.api_version {
            Status::bad_request(other_version(version, &self.row.api_version))
        } else if kind != wanted {
            let error = FieldError::invalid("kind", kind, format!("must be {wanted}"));
            let of = Qualified {
                group: self.row.resource().group,
                name: kind,
            };
            Status::invalid(of, incoming.name(), &[error])
        } else {
            return Ok(());
        };
        Err(status.into())
    }

    fn wrong_type(&self, version: &str, kind: &str, expected: &Expected<'_>) -> String {
        let (short, wanted) = (short_version(version), expected.kind);
        match self.type_of(version, kind, wanted) {
            Ok(_) => other_version(version, expected.api_version),
            Err(why) => {
                format!("{kind} in version {short:?} cannot be handled as a {wanted}: {why}")
            }
        }
    }

    /// The type that a document names, or why that is no version of the wanted kind.
    pub(super) fn type_of(&self, version: &str, kind: &str, wanted: &str) -> Result<&Type, String> {
        let (group, short) = split_group_version(version);
        let found = match (version, kind) == (&self.row.api_version, self.row.resource().kind) {
            true => Some(&*self.row.schema),
            false => api::schema::kind(group, short, kind),
        };
        let found = found.ok_or_else(|| not_registered(kind, version))?;
        if kind != wanted {
            let package = internal_package(self.row.resource().group);
            return Err(format!(
                "converting ({short}.{kind}) to ({package}.{wanted}): unknown conversion"
            ));
        }
        Ok(found)
    }

    /// What a strict decoder complains of: an error, warnings or nothing.
    ///
    /// # Errors
    ///
    /// What `refuse` makes of the complaint, if the client wants none.
    pub fn judge_strict(
        &self,
        found: &[Strict],
        refuse: impl FnOnce(String) -> Status,
    ) -> Outcome<()> {
        match self.field_validation {
            _ if found.is_empty() => Ok(()),
            FieldValidation::Ignore => Ok(()),
            FieldValidation::Warn => {
                for one in found {
                    let text = one.to_string();
                    // YAML's complaints come in one piece.
                    let text = text
                        .strip_prefix("yaml: unmarshal errors:\n")
                        .unwrap_or(&text);
                    text.lines().for_each(|line| self.warn(line.trim()));
                }
                Ok(())
            }
            FieldValidation::Strict => Err(refuse(strict_decoding_error(found)).into()),
        }
    }

    /// Makes a document what is stored of it, defaults included.
    ///
    /// # Errors
    ///
    /// If the document is not of the type.
    pub fn finish(&self, doc: &mut Doc, schema: &Type) -> Outcome<()> {
        normalize(doc, schema)?;
        defaults::apply(doc, schema, &self.now, self.minor);
        Ok(())
    }

    /// A stored document in the version of the request.
    ///
    /// # Errors
    ///
    /// If it cannot be converted.
    pub fn to_request(&self, mut doc: Doc) -> Outcome<Doc> {
        if let (false, Some(stored)) = (self.row.is_stored_version(), &self.row.stored) {
            let (from, to) = (&stored.api_version, &self.row.api_version);
            convert(&mut doc, self.row.resource().kind, from, to).map_err(Status::internal)?;
        }
        Ok(doc)
    }

    /// A document of the request's version in the version that is stored.
    ///
    /// # Errors
    ///
    /// If it cannot be converted.
    pub fn to_stored(&self, mut doc: Doc) -> Outcome<Doc> {
        if let (false, Some(stored)) = (self.row.is_stored_version(), &self.row.stored) {
            let (from, to) = (&self.row.api_version, &stored.api_version);
            convert(&mut doc, self.row.resource().kind, from, to).map_err(Status::internal)?;
        }
        Ok(doc)
    }

    /// The type of stored documents.
    pub fn stored_schema(&self) -> &Type {
        let stored = self.row.stored.as_ref();
        stored.map_or(&self.row.schema, |stored| &stored.schema)
    }

    /// Runs `act` with who notes the ownership of fields.
    pub fn with_field_manager<T>(&self, act: impl FnOnce(&FieldManager<'_>) -> T) -> T {
        let subresource = &self.info.subresource;
        let reset = Set::of_fields(self.row.strategy.reset_fields(subresource));
        let versions = self.other_versions();
        act(&FieldManager {
            schema: &self.row.schema,
            api_version: &self.row.api_version,
            kind: self.row.resource().kind,
            subresource,
            reset: (!reset.is_empty()).then_some(&reset),
            now: &self.now,
            versions: versions.as_ref().map(|versions| versions as _),
        })
    }

    /// Notes what an ordinary write comes to own. That includes what the stored version implies.
    pub(super) fn tracked(&self, live: &Doc, doc: Doc) -> Outcome<Doc> {
        let mut doc = self.to_request(self.to_stored(doc)?)?;
        self.with_field_manager(|owners| owners.update(live, &mut doc, &self.manager));
        Ok(doc)
    }

    /// An object that does not exist, for those who compare.
    pub fn nothing(&self) -> Doc {
        let mut doc = Doc::of_kind(&self.row.api_version, self.row.resource().kind);
        // An empty object has nothing of a wrong type.
        let _ = conform(&mut doc, &self.row.schema, Unknown::Keep);
        doc
    }
}

/// Brings a document into its stored form, without adding defaults.
pub(super) fn normalize(doc: &mut Doc, schema: &Type) -> Outcome<()> {
    conform_stored(doc, schema).map_err(|error| Status::bad_request(error.to_string()).into())
}

fn other_version(found: &str, expected: &str) -> String {
    format!(
        "the API version in the data ({found}) does not match the expected API version ({expected})"
    )
}

/// Why something is of no kind that there is.
fn not_registered(kind: &str, version: &str) -> String {
    format!(
        "no kind {kind:?} is registered for version {version:?} in scheme \
         \"pkg/api/legacyscheme/scheme.go:30\""
    )
}

/// The beginning of a body that nobody understands: as text if it may have been JSON.
fn summary(head: &[u8]) -> String {
    let shown = &head[..head.len().min(SHOWN)];
    let more = if head.len() > SHOWN { " ..." } else { "" };
    match shown.first() {
        None => "<empty>".to_string(),
        Some(b'{') => format!("{}{more}", String::from_utf8_lossy(shown)),
        Some(_) => hex::encode(shown) + more,
    }
}

fn short_version(api_version: &str) -> &str {
    api_version.rsplit('/').next().unwrap_or(api_version)
}

/// The Go package of upstream's internal types of a group.
fn internal_package(group: &str) -> &str {
    match group.split('.').next().unwrap_or_default() {
        "" => "core",
        first => first,
    }
}
