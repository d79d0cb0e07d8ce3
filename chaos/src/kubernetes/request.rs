//! Requests to an API server, and the classification of their outcomes.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, anyhow};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::resource::{self, Resource};
use crate::history::Outcome;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// The verb of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verb {
    /// Reads an object.
    Get,
    /// Reads or watches a collection.
    List,
    /// POST.
    Create,
    /// PUT.
    Update,
    /// PATCH of any type.
    Patch,
    /// DELETE.
    Delete,
}

impl Verb {
    /// Whether the request changes nothing.
    pub fn is_read(self) -> bool {
        matches!(self, Verb::Get | Verb::List)
    }

    fn method(self) -> http::Method {
        match self {
            Verb::Get | Verb::List => http::Method::GET,
            Verb::Create => http::Method::POST,
            Verb::Update => http::Method::PUT,
            Verb::Patch => http::Method::PATCH,
            Verb::Delete => http::Method::DELETE,
        }
    }
}

/// The recorded part of a request. Headers and bodies are left out: they may hold credentials.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Call {
    /// The verb.
    pub verb: Verb,
    /// The resource's plural, or the path of a raw request.
    pub resource: String,
    /// The namespace, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The object's name, if known in advance.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The subresource, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub subresource: String,
    /// The query parameters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub query: BTreeMap<String, String>,
    /// Data that the workload passes to its checker.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub args: Value,
}

/// A request.
#[derive(Debug, Clone)]
pub struct Request {
    pub(super) call: Call,
    pub(super) timeout: Duration,
    /// Whether it carries its own token instead of the kubeconfig's credentials.
    pub(super) has_token: bool,
    path: String,
    content_type: &'static str,
    headers: Vec<(String, String)>,
    body: Option<Value>,
}

impl Request {
    fn new(verb: Verb, resource: Resource, namespace: &str, name: &str) -> Request {
        let namespace = if resource.is_namespaced {
            namespace
        } else {
            ""
        };
        let mut request = Request::raw(&resource.path(namespace));
        if !name.is_empty() {
            request.path = format!("{}/{name}", request.path);
        }
        request.call.verb = verb;
        request.call.resource = resource.plural.to_owned();
        request.call.namespace = namespace.to_owned();
        request.call.name = name.to_owned();
        request
    }

    /// A GET of any path.
    pub fn raw(path: &str) -> Request {
        Request {
            call: Call {
                verb: Verb::Get,
                resource: path.to_owned(),
                namespace: String::new(),
                name: String::new(),
                subresource: String::new(),
                query: BTreeMap::new(),
                args: Value::Null,
            },
            timeout: DEFAULT_TIMEOUT,
            has_token: false,
            path: path.to_owned(),
            content_type: "application/json",
            headers: Vec::new(),
            body: None,
        }
    }

    /// Reads an object.
    pub fn get(resource: Resource, namespace: &str, name: &str) -> Request {
        Request::new(Verb::Get, resource, namespace, name)
    }

    /// Lists a namespace, or all if it is empty.
    pub fn list(resource: Resource, namespace: &str) -> Request {
        Request::new(Verb::List, resource, namespace, "")
    }

    /// Creates an object.
    pub fn create(resource: Resource, namespace: &str, body: Value) -> Request {
        let mut request = Request::new(Verb::Create, resource, namespace, "");
        request.call.name = resource::name(&body).to_owned();
        request.body(body)
    }

    /// Replaces an object.
    pub fn update(resource: Resource, namespace: &str, name: &str, body: Value) -> Request {
        Request::new(Verb::Update, resource, namespace, name).body(body)
    }

    /// Sends a JSON merge patch.
    pub fn patch(resource: Resource, namespace: &str, name: &str, body: Value) -> Request {
        Request {
            content_type: "application/merge-patch+json",
            ..Request::new(Verb::Patch, resource, namespace, name).body(body)
        }
    }

    /// Sends a JSON patch.
    pub fn json_patch(resource: Resource, namespace: &str, name: &str, body: Value) -> Request {
        Request {
            content_type: "application/json-patch+json",
            ..Request::patch(resource, namespace, name, body)
        }
    }

    /// Sends a forced server-side apply.
    pub fn apply(
        resource: Resource,
        namespace: &str,
        name: &str,
        manager: &str,
        body: Value,
    ) -> Request {
        let request = Request {
            content_type: "application/apply-patch+yaml",
            ..Request::patch(resource, namespace, name, body)
        };
        request.query("fieldManager", manager).query("force", true)
    }

    /// Deletes an object, or the collection if the name is empty.
    pub fn delete(resource: Resource, namespace: &str, name: &str) -> Request {
        Request::new(Verb::Delete, resource, namespace, name)
    }

    /// Addresses a subresource. A create takes the object's name from its body.
    pub fn subresource(mut self, subresource: &str) -> Request {
        if self.call.verb == Verb::Create {
            self.path = format!("{}/{}", self.path, self.call.name);
        }
        self.path = format!("{}/{subresource}", self.path);
        self.call.subresource = subresource.to_owned();
        self
    }

    /// Sets a query parameter.
    pub fn query(mut self, key: &str, value: impl ToString) -> Request {
        self.call.query.insert(key.to_owned(), value.to_string());
        self
    }

    /// Adds a header.
    pub fn header(mut self, name: &str, value: impl ToString) -> Request {
        self.headers.push((name.to_owned(), value.to_string()));
        self
    }

    /// Authenticates with a bearer token alone.
    pub fn token(mut self, token: &str) -> Request {
        self.has_token = true;
        self.header("authorization", format!("Bearer {token}"))
    }

    /// Sets the body.
    pub fn body(mut self, body: Value) -> Request {
        self.body = Some(body);
        self
    }

    /// Sets the data recorded for the checker.
    pub fn args(mut self, args: Value) -> Request {
        self.call.args = args;
        self
    }

    /// Sets the deadline of the whole exchange, also of a watch.
    pub fn timeout(mut self, timeout: Duration) -> Request {
        self.timeout = timeout;
        self
    }

    /// For a create, the request that reads the created object.
    pub(super) fn read_back(&self) -> Option<Request> {
        let is_named = !self.call.name.is_empty() && self.call.subresource.is_empty();
        (self.call.verb == Verb::Create && is_named)
            .then(|| Request::raw(&format!("{}/{}", self.path, self.call.name)))
    }

    /// The HTTP request for a server whose URL has this path prefix.
    pub(super) fn to_http(&self, prefix: &str) -> http::Result<http::Request<kube::client::Body>> {
        let mut uri = format!("{prefix}{}", self.path);
        if !self.call.query.is_empty() {
            let mut query = form_urlencoded::Serializer::new(String::new());
            uri = format!("{uri}?{}", query.extend_pairs(&self.call.query).finish());
        }
        let mut request = http::Request::builder()
            .method(self.call.verb.method())
            .uri(uri)
            .header("user-agent", "trireme-chaos")
            .header("accept", "application/json");
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        match &self.body {
            Some(body) => request
                .header("content-type", self.content_type)
                .body(body.to_string().into_bytes().into()),
            None => request.body(kube::client::Body::empty()),
        }
    }
}

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq)]
pub struct Reply {
    /// `Fail` only if the request provably had no effect.
    pub outcome: Outcome,
    /// The HTTP status, if a whole response arrived.
    pub code: Option<u16>,
    /// The body; a string if it is not JSON.
    pub body: Value,
    /// The reason for any outcome but `Ok`.
    pub error: Option<String>,
}

impl Reply {
    /// Classifies a response. A write may still commit after a server error or a server-side timeout.
    pub(super) fn answered(verb: Verb, code: u16, body: Value) -> Reply {
        let outcome = match code {
            200..=299 => Outcome::Ok,
            _ if verb.is_read() => Outcome::Fail,
            408 | 499 => Outcome::Unknown,
            400..=498 => Outcome::Fail,
            _ => Outcome::Unknown,
        };
        let error = (outcome != Outcome::Ok).then(|| {
            let message = body["message"].as_str().or(body.as_str());
            let message: String = message.unwrap_or_default().chars().take(300).collect();
            format!("{code}: {message}")
        });
        Reply {
            outcome,
            code: Some(code),
            body,
            error,
        }
    }

    /// A request that never reached the server.
    pub(super) fn unsent(error: impl ToString) -> Reply {
        Reply {
            outcome: Outcome::Fail,
            code: None,
            body: Value::Null,
            error: Some(error.to_string()),
        }
    }

    /// A request that may have reached the server and got no whole response.
    pub(super) fn lost(verb: Verb, error: impl ToString) -> Reply {
        let outcome = if verb.is_read() {
            Outcome::Fail
        } else {
            Outcome::Unknown
        };
        Reply {
            outcome,
            ..Reply::unsent(error)
        }
    }

    /// Whether the request succeeded.
    pub fn is_ok(&self) -> bool {
        self.outcome == Outcome::Ok
    }

    /// Whether the response has this HTTP status.
    pub fn is(&self, code: u16) -> bool {
        self.code == Some(code)
    }

    /// The `resourceVersion` of the returned object or list.
    pub fn revision(&self) -> Option<i64> {
        resource::revision(&self.body)
    }

    /// The body of a successful response.
    ///
    /// # Errors
    ///
    /// For any other outcome.
    pub fn into_result(self) -> Result<Value> {
        self.error
            .map_or(Ok(self.body), |error| Err(anyhow!(error)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kubernetes::resource::{NODES, PODS, REPLICA_SETS};

    #[test]
    fn a_write_fails_only_if_it_provably_had_no_effect() {
        let outcome = |verb, code| Reply::answered(verb, code, Value::Null).outcome;
        assert_eq!(outcome(Verb::Create, 201), Outcome::Ok);
        for code in [400, 403, 404, 409, 422, 429] {
            assert_eq!(outcome(Verb::Update, code), Outcome::Fail, "{code}");
        }
        for code in [302, 408, 499, 500, 503, 504] {
            assert_eq!(outcome(Verb::Update, code), Outcome::Unknown, "{code}");
            assert_eq!(outcome(Verb::List, code), Outcome::Fail, "{code}");
        }
        assert_eq!(Reply::lost(Verb::Delete, "reset").outcome, Outcome::Unknown);
        assert_eq!(Reply::lost(Verb::Get, "reset").outcome, Outcome::Fail);
    }

    #[test]
    fn requests_have_the_urls_of_the_api() {
        let url = |request: Request| request.to_http("/proxy").unwrap().uri().to_string();
        let binding = Request::create(PODS, "n", json!({"metadata": {"name": "p"}}));
        assert_eq!(
            url(binding.subresource("binding")),
            "/proxy/api/v1/namespaces/n/pods/p/binding"
        );
        assert_eq!(url(Request::get(NODES, "n", "a")), "/proxy/api/v1/nodes/a");
        let list = Request::list(REPLICA_SETS, "").query("labelSelector", "a=b");
        assert_eq!(
            url(list),
            "/proxy/apis/apps/v1/replicasets?labelSelector=a%3Db"
        );
    }
}
