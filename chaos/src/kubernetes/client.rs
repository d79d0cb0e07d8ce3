//! The recording client: one process of the history, with one request in flight.

use serde_json::{Value, json};

use super::request::{Reply, Request};
use super::resource;
use super::servers::Servers;
use crate::history::{Kind, Outcome, Process, Recorder};

/// Sends requests and records their invocations and completions.
pub struct Client {
    servers: Servers,
    recorder: Recorder,
    /// Taken during a request, and replaced unless its outcome is known.
    process: Option<Process>,
}

impl Client {
    /// A new process.
    pub fn new(servers: &Servers, recorder: &Recorder) -> Client {
        Client {
            servers: servers.clone(),
            recorder: recorder.clone(),
            process: None,
        }
    }

    /// Sends a request to one server and records it as the operation `f`.
    pub async fn call(&mut self, server: usize, f: &str, request: &Request) -> Reply {
        self.call_with(server, f, request, |_| Value::Null).await
    }

    /// As [`Self::call`], and records `summary` of a successful response as the operation's result.
    pub async fn call_with(
        &mut self,
        server: usize,
        f: &str,
        request: &Request,
        summary: impl FnOnce(&Value) -> Value,
    ) -> Reply {
        let fresh = || Process::Client(self.servers.unique());
        let process = self.process.take().unwrap_or_else(fresh);
        invoke(&self.recorder, &process, server, f, request);
        let reply = self.servers.send(server, request).await;
        let result = if reply.is_ok() {
            summary(&reply.body)
        } else {
            Value::Null
        };
        complete(&self.recorder, &process, server, f, &reply, result);
        self.process = (reply.outcome != Outcome::Unknown).then_some(process);
        reply
    }
}

pub(super) fn invoke(
    recorder: &Recorder,
    process: &Process,
    server: usize,
    f: &str,
    request: &Request,
) {
    let (call, node) = (json!(request.call), u32::try_from(server).ok());
    recorder.record(Kind::Invoke, process, f, call, node, None, None);
}

pub(super) fn complete(
    recorder: &Recorder,
    process: &Process,
    server: usize,
    f: &str,
    reply: &Reply,
    result: Value,
) {
    let kind = match reply.outcome {
        Outcome::Ok => Kind::Ok,
        Outcome::Fail => Kind::Fail,
        Outcome::Unknown => Kind::Info,
    };
    let fields = [
        ("code", json!(reply.code)),
        ("name", resource::name(&reply.body).into()),
        ("uid", resource::uid(&reply.body).into()),
        ("result", result),
    ];
    let fields = fields
        .into_iter()
        .filter(|(_, value)| !value.is_null() && *value != "");
    let (node, error) = (u32::try_from(server).ok(), reply.error.clone());
    recorder.record(
        kind,
        process,
        f,
        fields.collect(),
        node,
        reply.revision(),
        error,
    );
}
