//! A request to a resource, with everything that its way through the registry needs.

use std::hash::Hash;
use std::sync::{Arc, Mutex};

use api::field::FieldError;
use api::minor::Minor;
use api::status::{Qualified, Status};
use api::values::time::{Moment, Precision};
use apiserver_access::admission::Memo;
use apiserver_access::authorization::Attributes;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::request::{Query, RequestInfo};
use apiserver_protocol::user::User;
use apiserver_storage::ReadSet;
use apiserver_strategies::strategy::{Cx, Warnings};
use apiserver_strategies::validation::meta;
use http::HeaderMap;
use seams::lock;
use tokio::time::Instant;

use super::Context;
use super::custom::Conversions;
use super::row::Row;

/// No more would fit into the headers of an answer.
const WARNINGS_MAX: usize = 512;
/// Webhooks and policies choose how many audit annotations they add.
const ANNOTATIONS_MAX: usize = 512;

/// What becomes of fields that a type lacks and keys that come twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldValidation {
    /// They are dropped.
    Ignore,
    /// They are dropped, and the client is told.
    Warn,
    /// The request is refused.
    Strict,
}

/// A request to a resource.
pub struct Call<'a> {
    /// The state that calls share.
    pub context: &'a Context,
    /// The resource.
    pub row: &'a Arc<Row>,
    /// What is asked for.
    pub info: &'a RequestInfo,
    /// With which parameters.
    pub query: &'a Query,
    /// The headers.
    pub headers: &'a HeaderMap,
    /// Who asks.
    pub user: &'a User,
    /// When it must be over.
    pub deadline: Instant,
    /// When it came.
    pub moment: Moment,
    /// The same as metav1.Time writes it.
    pub now: String,
    /// Nothing is to be written.
    pub dry_run: bool,
    /// Who comes to own what the request sets.
    pub manager: String,
    /// What becomes of unknown fields.
    pub field_validation: FieldValidation,
    /// What the client is to be told besides.
    pub warnings: Mutex<Vec<String>>,
    /// What audits are to say besides.
    pub annotations: Mutex<Vec<(String, String)>>,
    /// State that is kept across attempts and restarts.
    pub memo: Arc<Memo>,
    /// The keys that the admission of the action depended on which this call carries out.
    pub admitted: ReadSet,
    /// Admission webhooks and policies are skipped.
    pub skips_extensions: bool,
    /// The minor that was served when the call began. It writes nothing under another.
    pub minor: Minor,
    /// The revision of the format level that selected [`Self::minor`].
    pub(super) level_revision: u64,
    pub(super) conversions: Conversions,
}

/// The longest part of a user agent that names a manager.
const MANAGER_BYTES_MAX: usize = 128;

impl Warnings for Call<'_> {
    fn add(&self, text: String) {
        self.warn(text);
    }
}

impl<'a> Call<'a> {
    /// A call, its options checked.
    ///
    /// # Errors
    ///
    /// If a parameter has no meaning.
    pub fn new(
        context: &'a Context,
        row: &'a Arc<Row>,
        info: &'a RequestInfo,
        query: &'a Query,
        headers: &'a HeaderMap,
        user: &'a User,
        deadline: Instant,
    ) -> Outcome<Self> {
        let moment = context.moment();
        let served = context.storage.cache.served();
        let mut call = Self {
            context,
            row,
            info,
            query,
            headers,
            user,
            deadline,
            moment,
            now: moment.text(Precision::Seconds),
            dry_run: false,
            manager: manager(query, headers),
            field_validation: FieldValidation::Warn,
            warnings: Mutex::default(),
            annotations: Mutex::default(),
            memo: Arc::default(),
            admitted: ReadSet::default(),
            skips_extensions: false,
            minor: served.minor,
            level_revision: served.revision,
            conversions: Conversions::default(),
        };
        if !matches!(&*info.verb, "get" | "list" | "watch") && !info.is_handed_on() {
            call.read_options()?;
        }
        Ok(call)
    }

    fn read_options(&mut self) -> Outcome<()> {
        let mut errors = Vec::new();
        let values: Vec<&str> = self.query.all("dryRun").collect();
        errors.extend(dry_run(&values));
        self.dry_run = !values.is_empty();
        if let Some(manager) = self.query.get("fieldManager") {
            errors.extend(meta::field_manager("fieldManager", manager));
        }
        match self.query.text("fieldValidation") {
            "" | "Warn" => {}
            "Ignore" => self.field_validation = FieldValidation::Ignore,
            "Strict" => self.field_validation = FieldValidation::Strict,
            other => {
                let known = ["", "Ignore", "Strict", "Warn"];
                errors.push(FieldError::not_supported("fieldValidation", other, &known));
            }
        }
        if errors.is_empty() {
            return Ok(());
        }
        let kind = match &*self.info.verb {
            "create" => "CreateOptions",
            "patch" => "PatchOptions",
            "update" => "UpdateOptions",
            _ => "DeleteOptions",
        };
        Err(invalid_options(kind, &errors))
    }

    /// The resource as errors name it.
    pub fn of(&self) -> Qualified<'a> {
        self.row.qualified()
    }

    /// The namespace that the object stands in, empty for those of the cluster. Requests to a namespace
    /// itself name it as theirs, as authorization wants it.
    pub fn namespace(&self) -> &str {
        match self.row.resource().namespaced {
            true => &self.info.namespace,
            false => "",
        }
    }

    /// The same request as one to create, which some others come to in the end: that is another right.
    pub fn as_create(&self) -> Attributes<'_> {
        let info = self.info;
        Attributes {
            version: &info.version,
            subresource: &info.subresource,
            namespace: &info.namespace,
            name: &info.name,
            path: &info.path,
            ..Attributes::resource(self.user, "create", &info.group, &info.resource)
        }
    }

    /// What strategies get to know.
    pub fn cx(&self) -> Cx<'_> {
        Cx {
            user: self.user,
            subresource: &self.info.subresource,
            now: &self.now,
            objects: &*self.context.storage,
            warnings: self,
        }
    }

    /// Tells the client something besides.
    pub fn warn(&self, text: impl Into<String>) {
        let mut warnings = lock(&self.warnings);
        let text = text.into();
        if warnings.len() < WARNINGS_MAX && !warnings.contains(&text) {
            warnings.push(text);
        }
    }

    /// Has audits say something besides. The first value of a key is kept.
    pub fn annotate(&self, key: impl Into<String>, text: impl Into<String>) {
        let mut annotations = lock(&self.annotations);
        let key = key.into();
        if annotations.len() < ANNOTATIONS_MAX && annotations.iter().all(|known| known.0 != key) {
            annotations.push((key, text.into()));
        }
    }

    /// A random value that is the same for the same `purpose` in every attempt.
    pub fn random(&self, purpose: impl Hash) -> u64 {
        self.memo.random(&*self.context.seams.rng, purpose)
    }

    /// The scope of the resource's metadata.
    pub fn scope(&self) -> meta::Scope {
        self.row.scope()
    }
}

/// What is wrong with the values of `dryRun`, of which there is one.
pub(super) fn dry_run(values: &[&str]) -> Option<FieldError> {
    let is_known = values.iter().all(|value| *value == "All");
    (!is_known).then(|| FieldError {
        value: Some(serde_json::json!(values).to_string()),
        ..FieldError::not_supported("dryRun", "", &["All"])
    })
}

/// The error about parameters.
pub fn invalid_options(kind: &str, errors: &[FieldError]) -> Box<Status> {
    let of = Qualified {
        group: "meta.k8s.io",
        name: kind,
    };
    Box::new(Status::invalid(of, "", errors))
}

fn manager(query: &Query, headers: &HeaderMap) -> String {
    if let Some(manager) = query.get("fieldManager").filter(|name| !name.is_empty()) {
        return manager.to_string();
    }
    let agent = headers.get(http::header::USER_AGENT);
    let agent = agent
        .and_then(|agent| agent.to_str().ok())
        .unwrap_or_default();
    let name = agent.split('/').next().unwrap_or_default();
    let printable = name.chars().filter(|c| !c.is_control());
    let mut name: String = printable.collect();
    while name.len() > MANAGER_BYTES_MAX {
        name.pop();
    }
    name
}
