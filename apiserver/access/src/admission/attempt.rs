//! The input of admission plugins: one attempt at a write.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use api::doc::Doc;
use api::metadata;
use api::query::Query;
use api::schema::{Link, Type};
use api::status::{Qualified, Status};
use api::values::time::Moment;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::metrics::Metrics;
use apiserver_protocol::request::RequestInfo;
use apiserver_protocol::user::User;
use apiserver_storage::failure;
use apiserver_storage::{Object, Objects, ReadSet, Storage, Unreadable, keys};
use futures::future::BoxFuture;
use seams::{Seams, Tasks};
use tokio::time::Instant;

use super::configuration::Configuration;
use super::memo::Memo;
use super::mutation::Reinvocation;
use crate::authorization::Authorizer;
use crate::outbound::webhook::Webhooks;

/// Work on more bytes than this leaves the runtime's threads.
const INLINE_BYTES_MAX: usize = 32 * 1024;

/// The operation of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// It is new.
    Create,
    /// It changes.
    Update,
    /// It is deleted.
    Delete,
    /// A connection is handed on to it.
    Connect,
}

impl Operation {
    /// The name in rules, reviews and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// The parts of the server that plugins use.
pub struct Dependencies {
    /// The watch cache.
    pub storage: Arc<Storage>,
    /// For plugins that check permissions.
    pub authorizer: Authorizer,
    /// The server's metrics.
    pub metrics: Arc<Metrics>,
    /// Clock and randomness.
    pub seams: Seams,
    /// The owner of work that leaves the runtime's threads.
    pub tasks: Tasks,
    /// Builds the clients of mutating webhooks.
    pub mutating_webhooks: Webhooks,
    /// Builds the clients of validating webhooks.
    pub validating_webhooks: Webhooks,
    /// How nodes treat NetworkPolicies.
    pub network_policy: network_policy::Mode,
}

/// The resource that serves a kind.
pub struct ServedKind {
    /// Its group.
    pub group: String,
    /// Its version.
    pub version: String,
    /// Its plural name.
    pub resource: String,
    /// Whether it is namespaced.
    pub is_namespaced: bool,
}

/// The source of an AdmissionRequest's `options`.
pub trait Options: Send + Sync {
    /// The CreateOptions, UpdateOptions or DeleteOptions; connections have none.
    fn document(&self, operation: Operation) -> Option<Doc>;
}

/// The start of an [`Options::document`].
pub fn options(kind: &str, is_dry_run: bool) -> Doc {
    let mut doc = Doc::of_kind("meta.k8s.io/v1", kind);
    let top = doc.top();
    if is_dry_run {
        let list = doc.list(top, "dryRun");
        doc.push(list, "All");
    }
    doc
}

impl Options for Query {
    fn document(&self, operation: Operation) -> Option<Doc> {
        let kind = match operation {
            Operation::Create => "CreateOptions",
            Operation::Update => "UpdateOptions",
            Operation::Delete | Operation::Connect => return None,
        };
        let mut doc = options(kind, self.get("dryRun").is_some());
        for key in ["fieldManager", "fieldValidation"] {
            if !self.text(key).is_empty() {
                doc.set_path(&[key], self.text(key));
            }
        }
        Some(doc)
    }
}

/// The registry's side of admission.
pub trait Host: Send + Sync {
    /// Adds a warning to the response.
    fn warn(&self, text: String);

    /// Adds an annotation to the audit event.
    fn annotate(&self, key: String, text: String);

    /// The other groups and versions that serve the request's objects and subresource.
    fn equivalents(&self) -> Vec<(String, String)>;

    /// The type of the request's object in a version.
    fn schema<'a>(
        &'a self,
        api_version: &'a str,
        kind: &'a str,
    ) -> BoxFuture<'a, Outcome<Link<Type>>>;

    /// Converts an object of the request's resource.
    fn convert<'a>(&'a self, doc: Doc, api_version: &'a str) -> BoxFuture<'a, Outcome<Doc>>;

    /// Finds the resource that stores a kind.
    fn find_kind(&self, group: &str, version: &str, kind: &str) -> Option<ServedKind>;

    /// Cached objects as that resource serves them.
    fn serve<'a>(
        &'a self,
        of: &'a ServedKind,
        objects: Vec<Arc<Object>>,
    ) -> BoxFuture<'a, Outcome<Vec<Arc<Object>>>>;
}

/// The attributes of a request.
pub struct Request<'a> {
    /// The authenticated user.
    pub user: &'a User,
    /// The requested resource, namespace and name.
    pub info: &'a RequestInfo,
    /// The resource as errors name it.
    pub of: Qualified<'a>,
    /// The kind of the resource.
    pub kind: &'a str,
    /// Group, version and kind of the subresource, if it has its own.
    pub subresource_kind: Option<[&'a str; 3]>,
    /// The request's options.
    pub options: &'a dyn Options,
    /// Whether the resource is namespaced.
    pub is_namespaced: bool,
    /// Nothing is written.
    pub dry_run: bool,
    /// Webhooks and policies are skipped.
    pub skips_extensions: bool,
    /// When the request must be answered.
    pub deadline: Instant,
    /// When the request arrived.
    pub moment: Moment,
    /// State that outlives the attempt.
    pub memo: &'a Memo,
    /// Collects the keys that the attempt's result depends on.
    pub reads: &'a ReadSet,
    /// The registry.
    pub host: &'a dyn Host,
}

type Afterwards = Box<dyn FnOnce(u64) -> BoxFuture<'static, ()> + Send + Sync>;

/// One attempt at a write, with the actions to run once it is committed.
pub struct Attempt<'a> {
    /// The request.
    pub request: Request<'a>,
    /// The operation.
    pub operation: Operation,
    /// The object's name. Mutating plugins see none if it is generated.
    pub name: String,
    pub(super) server: &'a Dependencies,
    /// Empty if the request skips webhooks and policies.
    pub(super) configuration: Arc<Configuration>,
    pub(super) reinvocation: Reinvocation,
    equivalents: OnceLock<Vec<(String, String)>>,
    namespace_object: OnceLock<Arc<Object>>,
    generate_name: String,
    after: Vec<Afterwards>,
}

impl<'a> Attempt<'a> {
    pub(super) fn new(
        server: &'a Dependencies,
        request: Request<'a>,
        operation: Operation,
        configuration: Arc<Configuration>,
    ) -> Self {
        Self {
            name: request.info.name.clone(),
            request,
            operation,
            server,
            configuration,
            reinvocation: Reinvocation::default(),
            equivalents: OnceLock::new(),
            namespace_object: OnceLock::new(),
            generate_name: String::new(),
            after: Vec::new(),
        }
    }

    /// Takes the name from an object that the request's path does not name.
    pub fn name_from(&mut self, doc: &Doc) {
        metadata::text(doc, "name").clone_into(&mut self.name);
        metadata::text(doc, "generateName").clone_into(&mut self.generate_name);
    }

    /// Runs `act` with the revision (0 if nothing was written) once the write is committed, before the response.
    pub fn afterwards<F>(&mut self, act: impl FnOnce(u64) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.after
            .push(Box::new(|revision| Box::pin(act(revision))));
    }

    /// The write is committed.
    pub fn finish(self, revision: u64) -> impl Future<Output = ()> + use<> {
        let after = self.after;
        async move {
            for act in after {
                act(revision).await;
            }
        }
    }

    /// Group and resource.
    pub fn resource(&self) -> (&'a str, &'a str) {
        (&self.request.info.group, &self.request.info.resource)
    }

    /// Whether the request is for this resource and no subresource.
    pub fn is_of(&self, group: &str, resource: &str) -> bool {
        self.resource() == (group, resource) && self.subresource().is_empty()
    }

    /// The subresource, or empty.
    pub fn subresource(&self) -> &'a str {
        &self.request.info.subresource
    }

    /// The object's namespace; empty if it is cluster-scoped.
    pub fn namespace(&self) -> &'a str {
        match self.request.is_namespaced {
            true => &self.request.info.namespace,
            false => "",
        }
    }

    /// The namespace in an AdmissionRequest: that of a Namespace is its own name.
    pub(super) fn request_namespace(&self) -> &str {
        match self.resource() {
            ("", "namespaces") => &self.name,
            _ => self.namespace(),
        }
    }

    /// Whether the request is a token or access review. Only webhooks see those, and only in 1.36.
    pub(super) fn is_review(&self) -> bool {
        matches!(
            self.resource().0,
            "authentication.k8s.io" | "authorization.k8s.io"
        )
    }

    /// See [`Host::equivalents`].
    pub(super) fn equivalents(&self) -> &[(String, String)] {
        self.equivalents
            .get_or_init(|| self.request.host.equivalents())
    }

    /// The Namespace of a namespaced object. The attempt depends on its revision from now on.
    pub(super) async fn namespace_object(&self) -> Outcome<Option<&Doc>> {
        let name = self.namespace();
        if !name.is_empty() && self.namespace_object.get().is_none() {
            let find = || self.objects().try_get("", "namespaces", "", name);
            if find()?.is_none() {
                self.barrier().await?;
            }
            let of = Qualified {
                group: "",
                name: "namespaces",
            };
            let found = find()?.ok_or_else(|| Status::not_found(of, name))?;
            let key = keys::prefix("", "namespaces", false) + name;
            let found = self.namespace_object.get_or_init(|| found);
            self.request.reads.add(key, found.revision);
        }
        Ok(self.namespace_object.get().map(|found| found.kept_doc()))
    }

    /// Waits until the cache has every write that was acknowledged before the request arrived.
    pub(super) async fn barrier(&self) -> Outcome<()> {
        let catch_up = || self.server.storage.cache.catch_up(self.request.deadline);
        let passed = self.request.memo.barrier.get_or_try_init(catch_up).await;
        passed.map_err(|error| failure::of_read(&error))?;
        Ok(())
    }

    /// Runs `work` on so many bytes, off the runtime's threads if they are many.
    pub(super) async fn computing<T>(&self, bytes: usize, work: impl FnOnce() -> T) -> T {
        let work = pin!(async { work() });
        let is_long = bytes > INLINE_BYTES_MAX;
        self.server.tasks.computing(is_long, work).await
    }

    /// The watch cache, as fresh as it is.
    pub fn objects(&self) -> &'a dyn Objects {
        &*self.server.storage
    }

    /// An object from the cache. A miss waits for the cache and looks again.
    ///
    /// # Errors
    ///
    /// If the object exists but cannot be read.
    pub async fn get(
        &self,
        group: &str,
        resource: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Object>>, Unreadable> {
        if let Ok(Some(found)) = self.objects().try_get(group, resource, namespace, name) {
            return Ok(Some(found));
        }
        self.catch_up().await;
        self.objects().try_get(group, resource, namespace, name)
    }

    /// Waits until the cache has all earlier writes, or gives up.
    pub async fn catch_up(&self) {
        // After a failure the caller reads what there is.
        let cache = &self.server.storage.cache;
        let _ = cache.catch_up(self.request.deadline).await;
    }

    /// Adds a warning to the response.
    pub fn warn(&self, text: impl Into<String>) {
        self.request.host.warn(text.into());
    }

    /// Adds an annotation to the audit event. The first value of a key is kept.
    pub fn annotate(&self, key: impl Into<String>, text: impl Into<String>) {
        self.request.host.annotate(key.into(), text.into());
    }

    /// The 403 that rejects the write.
    pub fn forbidden(&self, why: impl fmt::Display) -> Box<Status> {
        let name = match (&*self.name, &*self.generate_name) {
            ("", "") => "Unknown",
            ("", name) | (name, _) => name,
        };
        Status::forbidden(self.request.of, name, why).into()
    }
}
