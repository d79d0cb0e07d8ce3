//! Single probes: exec, HTTP, TCP and gRPC.

use std::sync::Arc;
use std::time::Duration;

use api::values::go::quote;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::{GRPCAction, HTTPGetAction, Probe, TCPSocketAction};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use seams::{Net, error_chain};
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::http::{Get, dial};
use super::url::Address;
use super::{Prober, Target, exec_output};
use crate::environment::expand;

const USER_AGENT: &str = "kube-probe/1.36";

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
        if let Some(action) = &probe.exec {
            let command = action.command.as_deref().unwrap_or_default();
            self.exec(target, command, limit).await
        } else if let Some(action) = &probe.http_get {
            http(&**net, target, action, limit).await
        } else if let Some(action) = &probe.tcp_socket {
            tcp(&**net, target, action, limit).await
        } else if let Some(action) = &probe.grpc {
            grpc(net.clone(), target, action, limit).await
        } else {
            Err("missing probe handler".into())
        }
    }

    async fn exec(
        &self,
        target: &Target,
        command: &[String],
        limit: Duration,
    ) -> Result<Outcome, String> {
        let command = expand_static(command, target);
        match self
            .runtime
            .exec_sync(&target.container_id, &command, limit)
            .await
        {
            Ok(response) if response.exit_code == 0 => Ok(Outcome::Success),
            Ok(response) => Ok(Outcome::Failure(exec_output(&response))),
            Err(error) if error.is_timeout() => Ok(Outcome::Failure(format!(
                "command timed out: {} timed out after {limit:?}",
                quote(&command.join(" "))
            ))),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Expands `$(NAME)` from the literal values in `env`. As upstream, a variable with `valueFrom`
/// is empty here, so that secrets stay out of command lines and events.
fn expand_static(command: &[String], target: &Target) -> Vec<String> {
    let variables = target.container.env.iter().flatten();
    let pairs = variables.map(|one| (one.name.clone(), one.value.clone().unwrap_or_default()));
    let env: Vec<_> = pairs.collect();
    command.iter().map(|word| expand(word, &env)).collect()
}

async fn http(
    net: &dyn Net,
    target: &Target,
    action: &HTTPGetAction,
    limit: Duration,
) -> Result<Outcome, String> {
    let get = Get::new(action, target, USER_AGENT)?;
    let failure = |cause: &str| Outcome::Failure(format!("Get \"{}\": {cause}", get.url));
    Ok(match timeout(limit, get.send(net)).await {
        Err(_) => failure("context deadline exceeded"),
        Ok(Err(error)) => failure(&error.to_string()),
        Ok(Ok(response)) => match response.status().as_u16() {
            200..300 => Outcome::Success,
            300..400 => Outcome::Warning(format!(
                "Probe terminated redirects, Response body: {}",
                String::from_utf8_lossy(response.body())
            )),
            code => Outcome::Failure(format!("HTTP probe failed with statuscode: {code}")),
        },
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
    limit: Duration,
) -> Result<Outcome, String> {
    let address = target.address(None, &IntOrString::Int(action.port))?;
    let service = action.service.clone().unwrap_or_default();
    let check = async {
        let channel = connect(net, address.clone()).await.map_err(|error| {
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

async fn connect(net: Arc<dyn Net>, address: Address) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?.user_agent(USER_AGENT)?;
    let connector = tower::service_fn(move |_| {
        let (net, address) = (net.clone(), address.to_string());
        async move { net.connect(&address).await.map(TokioIo::new) }
    });
    endpoint.connect_with_connector(connector).await
}
