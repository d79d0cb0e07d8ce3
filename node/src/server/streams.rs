//! `/exec`, `/attach` and `/portForward`: validates the request and makes the CRI call that returns
//! a single-use URL of the runtime's streaming server.

use client::View;
use http::header::{CONNECTION, HeaderName, UPGRADE};
use http::{HeaderMap, StatusCode};
use node_base::pod_table::PodEntry;

use super::response::{HttpError, Result};
use super::route::{Query, StreamKind, Target};
use super::{Server, pods};
use crate::runtime::{RuntimeError, cri};

/// The runtime connects to all ports of a WebSocket at once.
const MAX_PORTS: usize = 128;

/// Returns the URL.
pub(super) async fn prepare(
    server: &Server,
    kind: StreamKind,
    target: &Target,
    query: &Query,
    headers: &HeaderMap,
) -> Result<String> {
    if !has_token(headers, CONNECTION, "upgrade") {
        return Err(HttpError::bad_request("Upgrade request required"));
    }
    let entry = pods::find(&server.pods, target);
    let entry = entry.ok_or_else(|| HttpError::not_found("pod does not exist"))?;
    match kind {
        StreamKind::Exec => exec(server, &entry, &target.container, query).await,
        StreamKind::Attach => attach(server, &entry, &target.container, query).await,
        StreamKind::PortForward => port_forward(server, &entry, query, headers).await,
    }
}

async fn exec(server: &Server, entry: &PodEntry, name: &str, query: &Query) -> Result<String> {
    let channels = Channels::parse(query)?;
    let id = running_container(server, entry, name).await?;
    let missing = || HttpError::internal(format!("container not found ({name:?})"));
    let request = cri::ExecRequest {
        container_id: id.ok_or_else(missing)?,
        cmd: query.all("command").map(String::from).collect(),
        tty: channels.tty,
        stdin: channels.stdin,
        stdout: channels.stdout,
        stderr: channels.stderr,
    };
    server.runtime.exec(request).await.map_err(runtime_error)
}

async fn attach(server: &Server, entry: &PodEntry, name: &str, query: &Query) -> Result<String> {
    let channels = Channels::parse(query)?;
    let id = running_container(server, entry, name).await?;
    let (pod, namespace) = (entry.pod.name(), entry.pod.namespace());
    let missing = || format!("container {name} not found in pod {pod}_{namespace}");
    // The container has a terminal or not, whatever the client requests.
    let (container_id, tty) = id
        .zip(pods::has_tty(&entry.pod, name))
        .ok_or_else(|| HttpError::internal(missing()))?;
    let request = cri::AttachRequest {
        container_id,
        tty,
        stdin: channels.stdin,
        stdout: channels.stdout,
        stderr: channels.stderr,
    };
    server.runtime.attach(request).await.map_err(runtime_error)
}

async fn port_forward(
    server: &Server,
    entry: &PodEntry,
    query: &Query,
    headers: &HeaderMap,
) -> Result<String> {
    // SPDY clients name the port in each stream instead.
    let port = match has_token(headers, UPGRADE, "websocket") {
        true => ports(query)?,
        false => Vec::new(),
    };
    let (pod, namespace) = (entry.pod.name(), entry.pod.namespace());
    let missing = || HttpError::internal(format!("pod not found (\"{pod}_{namespace}\")"));
    let request = cri::PortForwardRequest {
        pod_sandbox_id: entry.sandbox_id.clone().ok_or_else(missing)?,
        port,
    };
    let url = server.runtime.port_forward(request).await;
    url.map_err(runtime_error)
}

/// Queries the runtime, because the status shows a container as waiting during its postStart hook.
async fn running_container(
    server: &Server,
    entry: &PodEntry,
    name: &str,
) -> Result<Option<String>> {
    let containers = server.runtime.list_containers(Some(entry.pod.uid())).await;
    let containers = containers.map_err(runtime_error)?.into_iter();
    let running = containers
        .filter(|one| one.state() == cri::ContainerState::ContainerRunning)
        .filter(|one| one.metadata.as_ref().is_some_and(|run| run.name == name));
    Ok(running
        .max_by_key(|one| one.metadata.as_ref().map(|run| run.attempt))
        .map(|one| one.id))
}

fn runtime_error(error: RuntimeError) -> HttpError {
    let status = match error.code {
        tonic::Code::NotFound => StatusCode::NOT_FOUND,
        tonic::Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    HttpError::new(status, error)
}

fn has_token(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    let values = headers.get_all(name).iter();
    let values = values.filter_map(|value| value.to_str().ok());
    let mut tokens = values.flat_map(|value| value.split(','));
    tokens.any(|one| one.trim().eq_ignore_ascii_case(token))
}

#[derive(Debug, PartialEq, Eq)]
struct Channels {
    stdin: bool,
    stdout: bool,
    stderr: bool,
    tty: bool,
}

impl Channels {
    fn parse(query: &Query) -> Result<Self> {
        let is_set = |name| query.get(name) == Some("1");
        let channels = Self {
            stdin: is_set("input"),
            stdout: is_set("output"),
            // A terminal has one output.
            stderr: is_set("error") && !is_set("tty"),
            tty: is_set("tty"),
        };
        if !(channels.stdin || channels.stdout || channels.stderr) {
            let message = "you must specify at least 1 of stdin, stdout, stderr";
            return Err(HttpError::bad_request(message));
        }
        Ok(channels)
    }
}

fn ports(query: &Query) -> Result<Vec<i32>> {
    if query.get("port").is_none() {
        let message = "query parameter \"port\" is required";
        return Err(HttpError::bad_request(message));
    }
    let parse = |text: &str| match text.parse::<u16>() {
        Ok(0) => Err(format!("port {text:?} must be > 0")),
        Ok(port) => Ok(i32::from(port)),
        Err(error) => Err(format!("unable to parse {text:?} as a port: {error}")),
    };
    let ports = query.all("port").flat_map(|list| list.split(','));
    let ports = Vec::from_iter(ports);
    if ports.len() > MAX_PORTS {
        let message = format!("a WebSocket can forward at most {MAX_PORTS} ports");
        return Err(HttpError::bad_request(message));
    }
    ports
        .into_iter()
        .map(|text| parse(text).map_err(HttpError::bad_request))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str) -> Query {
        Query::parse(text)
    }

    #[test]
    fn a_terminal_has_no_stderr_and_one_channel_is_required() {
        let channels = Channels::parse(&query("input=1&output=1&error=1&tty=1"));
        let expected = Channels {
            stdin: true,
            stdout: true,
            stderr: false,
            tty: true,
        };
        assert_eq!(channels, Ok(expected));
        assert!(Channels::parse(&query("error=1")).unwrap().stderr);
        assert!(Channels::parse(&query("error=1&tty=1")).is_err());
    }

    #[test]
    fn ports_are_listed_by_commas_or_repetition() {
        assert_eq!(ports(&query("port=80%2C81&port=82")), Ok(vec![80, 81, 82]));
        let many = "port=80&".repeat(MAX_PORTS + 1);
        for text in ["", "port=", "port=0", "port=65536", "port=80,x", &many] {
            assert_eq!(ports(&query(text)).unwrap_err().status, 400, "{text}");
        }
    }
}
