//! OpenAPI: what the API looks like, for kubectl and for programs that make clients.
//!
//! Version 3 has a document for each version of each group and an index of them, version 2 has one
//! for everything. All are derived from the catalog and the schema table when they are first asked
//! for. The largest has some megabytes, so that what was built can be dropped ([`OpenApi::trim`]);
//! hashes stay, since clients keep documents by them. The hash of a document with custom resources
//! is that of its inputs, so that the index builds none of them and is equal on all servers.

mod aggregated;
mod custom;
mod descriptions;
mod enums;
mod gnostic;
mod other;
mod parameters;
mod routes;
mod schema;
mod v2;
mod v3;
mod writer;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

pub use aggregated::Aggregated;
use api::minor::Minor;
use api::query::Query;
use bytes::Bytes;
pub use custom::Custom;
use seams::lock;

use self::aggregated::Merged;
use self::descriptions::Descriptions;
use self::routes::Path;
use self::schema::{Definitions, Dialect};
use self::writer::Writer;
use crate::catalog::{Catalog, Served};
use crate::document::{Ask, Cache, Document, hash};
use crate::negotiate::clauses;

const INDEX: &str = "/openapi/v3";
const VERSION_2: &str = "/openapi/v2";
const JSON: &str = "application/json";
/// The document of version 2 in protobuf, and how it was called first.
const PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
const PROTOBUF_AT: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";

/// The OpenAPI documents of a catalog. When the catalog changes, make another.
pub struct OpenApi {
    minor: Minor,
    catalog: Arc<Catalog>,
    /// Sorted by group and plural.
    custom: Vec<Custom>,
    /// The hashes of the documents of version 3, by key.
    hashes: OnceLock<BTreeMap<String, String>>,
    kept: Mutex<BTreeMap<String, Kept>>,
}

/// A document that was built.
struct Kept {
    hash: String,
    body: Bytes,
    /// The hashes of the aggregated documents that are merged into it.
    merged: String,
}

/// What a document of version 3 is about.
struct Subject<'c> {
    /// Path below the index, such as `apis/apps/v1`.
    key: String,
    group: &'c str,
    /// Empty for a group as a whole.
    version: &'c str,
}

impl OpenApi {
    /// The documents of a catalog, with the definitions of the custom kinds in it.
    pub fn new(catalog: Arc<Catalog>, mut custom: Vec<Custom>, minor: Minor) -> Self {
        custom.sort_by(|a, b| (&a.group, &a.plural).cmp(&(&b.group, &b.plural)));
        Self {
            minor,
            catalog,
            custom,
            hashes: OnceLock::new(),
            kept: Mutex::default(),
        }
    }

    /// The answer to a request; none if there is no such document. It may take as long as building
    /// the documents does: some tenths of a second.
    pub fn respond(&self, ask: &Ask<'_>) -> Option<Document> {
        self.respond_with(ask, &[])
    }

    /// The same with aggregated APIs. Their own documents of version 3 are the caller's to serve.
    pub fn respond_with(&self, ask: &Ask<'_>, aggregated: &[Aggregated]) -> Option<Document> {
        if ask.plain_path() == VERSION_2 {
            return Some(self.version_2(ask, aggregated));
        }
        let rest = ask.plain_path().strip_prefix(INDEX)?;
        match rest.strip_prefix('/') {
            None if rest.is_empty() => Some(self.index(ask, aggregated)),
            None => None,
            Some(key) => self.version_3(key, ask),
        }
    }

    /// Drops what was built.
    pub fn trim(&self) {
        self.lock().clear();
    }

    /// How many bytes are kept.
    #[cfg(test)]
    fn kept_bytes(&self) -> usize {
        self.lock().values().map(|kept| kept.body.len()).sum()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Kept>> {
        lock(&self.kept)
    }

    fn custom(&self, group: &str, served: &Served) -> Option<&Custom> {
        let order = |one: &Custom| (&*one.group, &*one.plural).cmp(&(group, &*served.name));
        self.custom
            .binary_search_by(order)
            .ok()
            .map(|at| &self.custom[at])
    }

    fn hashes(&self) -> &BTreeMap<String, String> {
        self.hashes.get_or_init(|| {
            let mut descriptions = None;
            let subjects = self.subjects();
            let hashed = subjects
                .iter()
                .map(|one| (one.key.clone(), self.hash(one, &mut descriptions)));
            hashed.collect()
        })
    }

    fn hash(&self, subject: &Subject<'_>, descriptions: &mut Option<Descriptions>) -> String {
        /// The hashes of built-in documents by those of their inputs; they outlast catalogs.
        static BUILT_IN: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());
        let group = self.catalog.group(subject.group);
        let version = group.and_then(|group| group.version(subject.version));
        let resources = version.map_or(&[][..], |version| &version.resources);
        let custom = resources
            .iter()
            .filter_map(|one| self.custom(subject.group, one));
        let custom: Vec<_> = custom.map(|one| (&one.uid, one.generation)).collect();
        let inputs = (
            env!("CARGO_PKG_VERSION"),
            self.minor,
            &subject.key,
            resources,
            &custom,
        );
        let inputs = hash(format!("{inputs:?}").as_bytes());
        if !custom.is_empty() {
            return inputs;
        }
        let mut known = lock(&BUILT_IN);
        let known = known.entry(inputs).or_insert_with(|| {
            hash(&self.build(subject, descriptions.get_or_insert_with(Descriptions::load)))
        });
        known.clone()
    }

    fn index(&self, ask: &Ask<'_>, aggregated: &[Aggregated]) -> Document {
        let aggregated = aggregated.iter().filter(|one| !one.hash.is_empty());
        let mut hashes: BTreeMap<&String, &String> = self.hashes().iter().collect();
        hashes.extend(aggregated.map(|one| (&one.key, &one.hash)));
        let body = Writer::document(|out| {
            out.object("paths", |out| {
                for (key, hash) in hashes {
                    out.object(key, |out| out.text("serverRelativeURL", &url(key, hash)));
                }
            });
        });
        let document = Document {
            etag: format!("\"{}\"", hash(&body)),
            ..Document::ok(JSON, body)
        };
        document.unless_known(ask)
    }

    fn version_3(&self, key: &str, ask: &Ask<'_>) -> Option<Document> {
        let subjects = self.subjects();
        let subject = subjects.iter().find(|subject| subject.key == key)?;
        let is_accepted = ask.accept.is_empty() || {
            let mut all = clauses(ask.accept).into_iter();
            all.any(|clause| clause.matches(JSON))
        };
        if !is_accepted {
            let refused = Document::empty(406);
            return Some(Document {
                varies: true,
                ..refused
            });
        }
        let mut kept = self.lock();
        let kept = kept.entry(key.to_string()).or_insert_with(|| {
            let mut descriptions = None;
            let hash = self.hash(subject, &mut descriptions);
            let body = self.build(subject, &descriptions.unwrap_or_else(Descriptions::load));
            Kept {
                hash,
                body: body.into(),
                merged: String::new(),
            }
        });
        Some(versioned(key, &kept.hash, kept.body.clone(), ask))
    }

    fn version_2(&self, ask: &Ask<'_>, aggregated: &[Aggregated]) -> Document {
        let accept = if ask.accept.is_empty() {
            "*/*"
        } else {
            ask.accept
        };
        let wanted = clauses(accept).into_iter().find_map(|clause| {
            let mut all = [JSON, PROTOBUF_AT, PROTOBUF].into_iter();
            all.find(|media_type| clause.matches(media_type))
        });
        let media_type = match wanted {
            None => {
                let refused = Document::empty(406);
                return Document {
                    varies: true,
                    ..refused
                };
            }
            Some(JSON) => JSON,
            Some(_) => PROTOBUF,
        };
        let documents = aggregated
            .iter()
            .filter_map(|one| Some((&one.key, hash(one.v2.as_ref()?))));
        let merged = format!("{:?}", Vec::from_iter(documents));
        let mut kept = self.lock();
        // The tag is that of the JSON, whatever the encoding.
        let (hash, body) = match kept.get(media_type) {
            Some(kept) if kept.merged == merged => (kept.hash.clone(), kept.body.clone()),
            _ => {
                let json = self.build_2(&Merged::of(aggregated));
                let hash = hash(&json);
                let encoded = match media_type {
                    JSON => Ok(json),
                    _ => gnostic::encode(json),
                };
                let Ok(body) = encoded.map(Bytes::from) else {
                    return Document::empty(500);
                };
                let fresh = Kept {
                    hash: hash.clone(),
                    body: body.clone(),
                    merged,
                };
                kept.insert(media_type.to_string(), fresh);
                (hash, body)
            }
        };
        drop(kept);
        let document = Document {
            etag: format!("\"{hash}\""),
            varies: true,
            ..Document::ok(media_type, body)
        };
        document.unless_known(ask)
    }

    fn build_2(&self, merged: &Merged) -> Vec<u8> {
        let mut definitions = Definitions::new(self.minor);
        let mut paths = Vec::new();
        for subject in self.subjects() {
            paths.extend(self.paths(&subject, Dialect::V2, &mut definitions));
        }
        paths.sort_by(|a, b| a.path.cmp(&b.path));
        v2::document(&paths, &definitions, &Descriptions::load(), merged)
    }

    /// What there are documents of, sorted by key.
    fn subjects(&self) -> Vec<Subject<'_>> {
        let subject = |key: String, group, version| Subject {
            key,
            group,
            version,
        };
        let others = [
            ".well-known/openid-configuration",
            "openid/v1/jwks",
            "version",
            "api",
            "apis",
        ];
        let mut all: Vec<Subject<'_>> = others
            .iter()
            .map(|key| subject((*key).to_string(), "", ""))
            .collect();
        for group in self.catalog.groups() {
            let root = match &*group.name {
                "" => "api".to_string(),
                name => {
                    // As upstream, a group of custom resources has no document of its own.
                    let mut resources = group.versions.iter().flat_map(|one| &one.resources);
                    if resources.any(|served| self.custom(name, served).is_none()) {
                        all.push(subject(format!("apis/{name}"), name, ""));
                    }
                    format!("apis/{name}")
                }
            };
            for version in &group.versions {
                let key = format!("{root}/{}", version.name);
                all.push(subject(key, &group.name, &version.name));
            }
        }
        all.sort_by(|a, b| a.key.cmp(&b.key));
        all
    }

    fn build(&self, subject: &Subject<'_>, descriptions: &Descriptions) -> Vec<u8> {
        let mut definitions = Definitions::new(self.minor);
        let paths = self.paths(subject, Dialect::V3, &mut definitions);
        v3::document(subject, &paths, &definitions, descriptions)
    }

    fn paths(
        &self,
        subject: &Subject<'_>,
        dialect: Dialect,
        definitions: &mut Definitions,
    ) -> Vec<Path> {
        let Some(group) = self.catalog.group(subject.group) else {
            return Vec::new();
        };
        match (group.version(subject.version), subject.group) {
            (Some(version), _) => {
                for served in &version.resources {
                    if let Some(custom) = self.custom(&group.name, served) {
                        custom.define((&version.name, served), dialect, definitions);
                    }
                }
                let is_custom = |served: &Served| self.custom(&group.name, served).is_some();
                routes::paths(group, version, is_custom, definitions)
            }
            (None, "") => other::path(&subject.key, definitions).into_iter().collect(),
            (None, name) => vec![other::group(name, definitions)],
        }
    }
}

/// With its hash in the URL a document may be kept for ever; with another hash it is elsewhere.
fn versioned(key: &str, hash: &str, body: Bytes, ask: &Ask<'_>) -> Document {
    let query = Query::parse(ask.query);
    let asked = query.text("hash");
    let mut document = Document {
        etag: format!("\"{hash}\""),
        varies: true,
        ..Document::ok(JSON, body)
    };
    if asked == hash {
        document.cache = Cache::Immutable;
    } else if !asked.is_empty() {
        let moved = Document::empty(301);
        return Document {
            location: url(key, hash),
            varies: true,
            ..moved
        };
    }
    document.unless_known(ask)
}

fn url(key: &str, hash: &str) -> String {
    format!("{INDEX}/{key}?hash={hash}")
}

fn info(out: &mut Writer) {
    out.text("title", "Kubernetes");
    out.text("version", "unversioned");
}

fn bearer_token(out: &mut Writer) {
    out.object("BearerToken", |out| {
        out.text("description", "Bearer Token authentication");
        out.text("in", "header");
        out.text("name", "authorization");
        out.text("type", "apiKey");
    });
}

/// What a response code says.
fn reason(code: u16) -> &'static str {
    match code {
        201 => "Created",
        202 => "Accepted",
        _ => "OK",
    }
}

#[cfg(test)]
mod tests;
