//! Requests of the server's own, to what it keeps in the cluster.

use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::request::{Query, RequestInfo};
use apiserver_protocol::user::{MASTERS, User};
use http::header::USER_AGENT;
use http::{HeaderMap, HeaderValue};
use tokio::time::Instant;

use super::Context;
use super::call::Call;
use super::row::Row;

/// How long one may take.
const PATIENCE: Duration = Duration::from_secs(10);

/// Who owns the fields that it writes.
const MANAGER: &str = "kube-apiserver";

/// The server itself.
pub fn myself() -> User {
    User::new("system:apiserver", &[MASTERS])
}

/// A request of the server's own.
pub struct Own {
    row: Arc<Row>,
    info: RequestInfo,
    query: Query,
    headers: HeaderMap,
    user: User,
    skips_extensions: bool,
}

impl Own {
    /// A request about an object; `namespace` is empty for those of the cluster.
    ///
    /// # Errors
    ///
    /// If there is no such resource.
    pub fn new(
        context: &Context,
        verb: &str,
        (group, version, resource): (&str, &str, &str),
        (namespace, name): (&str, &str),
    ) -> Outcome<Self> {
        let row = context.registry.get(group, version, resource);
        let row = row.ok_or_else(Status::no_such_resource)?;
        Ok(Self::of(row, verb, (namespace, name)))
    }

    /// The same, of a given row.
    pub fn of(row: Arc<Row>, verb: &str, (namespace, name): (&str, &str)) -> Self {
        let resource = row.resource();
        let info = RequestInfo {
            is_resource: true,
            verb: verb.to_string(),
            group: resource.group.to_string(),
            version: resource.version.to_string(),
            namespace: namespace.to_string(),
            resource: resource.name.to_string(),
            name: name.to_string(),
            ..RequestInfo::default()
        };
        Self {
            row,
            info,
            query: Query::default(),
            headers: HeaderMap::from_iter([(USER_AGENT, HeaderValue::from_static(MANAGER))]),
            user: myself(),
            skips_extensions: false,
        }
    }

    /// The same about a part of the object.
    #[must_use]
    pub fn part(mut self, subresource: &str) -> Self {
        self.info.subresource = subresource.to_string();
        self
    }

    /// The same on behalf of another request: with its parameters, and its fence.
    #[must_use]
    pub fn within(mut self, call: &Call<'_>) -> Self {
        self.query = call.query.clone();
        self.headers = call.headers.clone();
        self
    }

    /// The same without admission webhooks and policies.
    #[must_use]
    pub fn without_extensions(mut self) -> Self {
        self.skips_extensions = true;
        self
    }

    /// The resource.
    pub fn row(&self) -> &Row {
        &self.row
    }

    /// The call that begins now.
    ///
    /// # Errors
    ///
    /// If a parameter has no meaning.
    pub fn call<'a>(&'a self, context: &'a Context) -> Outcome<Call<'a>> {
        let mut call = Call::new(
            context,
            &self.row,
            &self.info,
            &self.query,
            &self.headers,
            &self.user,
            Instant::now() + PATIENCE,
        )?;
        call.skips_extensions = self.skips_extensions;
        Ok(call)
    }
}
