//! Single probes: exec, HTTP, TCP and gRPC.

use std::sync::Arc;
use std::time::Duration;

use api::values::go::quote;
use client::View;
use go_http::{Address, HEAD_BYTES_MAX};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::{GRPCAction, HTTPGetAction, Probe, TCPSocketAction};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use seams::{Net, error_chain};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Code;
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::http::{Get, dial};
use super::{Prober, Target, exec_output};
use crate::allowance;
use crate::environment::{Budget, TooLarge, conceal};
use crate::runtime::MAX_MESSAGE_BYTES;

/// How often an HTTP probe is made while its body cannot be read, as upstream.
const HTTP_ATTEMPTS: usize = 3;
/// So that the smallest pod can run a readiness and a liveness probe together.
const MIN_PARALLEL_EXECS: usize = 2;

/// The result of a probe that could be made.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Success,
    /// A success that deserves an event.
    Warning(String),
    Failure(String),
}

impl Prober {
    /// Probes once. An error says nothing about the container's health.
    pub(super) async fn check(
        &self,
        target: &Target,
        probe: &Probe,
        limit: Duration,
    ) -> Result<Outcome, String> {
        let net = &self.ctx.seams.net;
        let agent = format!("kube-probe/{}", self.ctx.informers.minor().get());
        if let Some(action) = &probe.exec {
            let command = action.command.as_deref().unwrap_or_default();
            self.exec(target, command, limit).await
        } else if let Some(action) = &probe.http_get {
            http(&**net, target, action, &agent, limit).await
        } else if let Some(action) = &probe.tcp_socket {
            tcp(&**net, target, action, limit).await
        } else if let Some(action) = &probe.grpc {
            grpc(net.clone(), target, action, &agent, limit).await
        } else {
            Err("missing probe handler".into())
        }
    }

    /// Its messages quote `command` as the spec has it, without the values of variables.
    async fn exec(
        &self,
        target: &Target,
        command: &[String],
        limit: Duration,
    ) -> Result<Outcome, String> {
        // The runtime returns the whole output in one message. The wait does not count against the timeout.
        let parallel = (allowance::bytes(&target.pod) / MAX_MESSAGE_BYTES).max(MIN_PARALLEL_EXECS);
        let _permit = self.execs.acquire(target.pod.uid(), parallel).await;
        let expanded = expand_static(command, target).map_err(|error| error.to_string())?;
        match self
            .runtime
            .exec_sync(&target.container_id, &expanded, limit)
            .await
        {
            Ok(response) if response.exit_code == 0 => Ok(Outcome::Success),
            Ok(response) => Ok(Outcome::Failure(exec_output(&response))),
            Err(error) if error.is_timeout() => Ok(Outcome::Failure(format!(
                "command timed out: {} timed out after {limit:?}",
                quote(&command.join(" "))
            ))),
            Err(error) => Err(conceal(error.to_string(), command.first())),
        }
    }
}

/// Expands `$(NAME)` from the literal values in `env`. As upstream, a variable with `valueFrom`
/// is empty here, so that secrets stay out of command lines and events.
fn expand_static(command: &[String], target: &Target) -> Result<Vec<String>, TooLarge> {
    let variables = target.container.env.iter().flatten();
    let pairs = variables.map(|one| (one.name.clone(), one.value.clone().unwrap_or_default()));
    let env: Vec<_> = pairs.collect();
    let mut command = command.to_vec();
    Budget::new(&target.pod, "the expanded command").expand_command(&mut command, &env)?;
    Ok(command)
}

async fn http(
    net: &dyn Net,
    target: &Target,
    action: &HTTPGetAction,
    agent: &str,
    limit: Duration,
) -> Result<Outcome, String> {
    let get = Get::new(action, target, agent)?;
    for _ in 1..HTTP_ATTEMPTS {
        if let Ok(outcome) = http_once(net, &get, limit).await {
            return Ok(outcome);
        }
    }
    http_once(net, &get, limit).await
}

/// After a good status, a body that breaks off or stalls is an error, not a failure: the kubelet restarts no container for it.
async fn http_once(net: &dyn Net, get: &Get, limit: Duration) -> Result<Outcome, String> {
    let deadline = Instant::now() + limit;
    let describe = |cause: &str| format!("Get \"{}\": {cause}", get.url);
    let reply = match timeout_at(deadline, get.send(net)).await {
        Err(_) => return Ok(Outcome::Failure(describe("context deadline exceeded"))),
        Ok(Err(error)) => return Ok(Outcome::Failure(describe(&error.to_string()))),
        Ok(Ok(reply)) => reply,
    };
    let code = reply.response.status().as_u16();
    let body = timeout_at(deadline, reply.body()).await;
    if !(200..400).contains(&code) {
        let message = format!("HTTP probe failed with statuscode: {code}");
        return Ok(Outcome::Failure(message));
    }
    let body = body.map_err(|_| describe("context deadline exceeded while reading the body"))?;
    let body = body.map_err(|error| describe(&error.to_string()))?;
    Ok(match code {
        200..300 => Outcome::Success,
        _ => Outcome::Warning(format!(
            "Probe terminated redirects, Response body: {}",
            String::from_utf8_lossy(&body)
        )),
    })
}

async fn tcp(
    net: &dyn Net,
    target: &Target,
    action: &TCPSocketAction,
    limit: Duration,
) -> Result<Outcome, String> {
    let address = target.address(action.host.as_deref(), &action.port)?;
    Ok(match timeout(limit, dial(net, &address)).await {
        Ok(Ok(_)) => Outcome::Success,
        Ok(Err(error)) => Outcome::Failure(error.to_string()),
        Err(_) => Outcome::Failure(format!("dial tcp {address}: i/o timeout")),
    })
}

async fn grpc(
    net: Arc<dyn Net>,
    target: &Target,
    action: &GRPCAction,
    agent: &str,
    limit: Duration,
) -> Result<Outcome, String> {
    let address = target.address(None, &IntOrString::Int(action.port))?;
    let service = action.service.clone().unwrap_or_default();
    let check = async {
        let channel = connect(net, address.clone(), agent)
            .await
            .map_err(|error| {
                let cause = error_chain(&error);
                format!("error: failed to connect service at \"{address}\": {cause}")
            })?;
        let response = HealthClient::new(channel)
            .check(HealthCheckRequest { service })
            .await;
        let response = response.map_err(|status| match (status.code(), status.message()) {
            (Code::Unimplemented, message) => format!(
                "error: this server does not implement the grpc health protocol \
                 (grpc.health.v1.Health): {message}"
            ),
            (code, message) => format!(
                "error: health rpc probe failed: rpc error: code = {code:?} desc = {message}"
            ),
        })?;
        match response.get_ref().status() {
            ServingStatus::Serving => Ok(()),
            status => Err(format!(
                "service unhealthy (responded with {:?})",
                status.as_str_name()
            )),
        }
    };
    Ok(match timeout(limit, check).await {
        Ok(Ok(())) => Outcome::Success,
        Ok(Err(message)) => Outcome::Failure(message),
        Err(_) => Outcome::Failure(format!(
            "timeout: health rpc did not complete within {limit:?}"
        )),
    })
}

async fn connect(
    net: Arc<dyn Net>,
    address: Address,
    agent: &str,
) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?.user_agent(agent)?;
    let endpoint = endpoint.http2_max_header_list_size(HEAD_BYTES_MAX as u32);
    let connector = tower::service_fn(move |_| {
        let (net, address) = (net.clone(), address.to_string());
        async move { net.connect(&address).await.map(TokioIo::new) }
    });
    endpoint.connect_with_connector(connector).await
}
