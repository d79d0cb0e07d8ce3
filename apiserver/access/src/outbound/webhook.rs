//! The client of admission and conversion webhooks.

mod credentials;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use api::at::At;
use api::doc::{Doc, Node};
use api::values::base64;
use async_trait::async_trait;
use bytes::Bytes;
use go_http::{Body, Url};
use http::{HeaderMap, Request, header};
use tokio::sync::Semaphore;
use tunnel::Class;

use super::backend::Exchange;
use super::call::{Call, RoundTrip};
use super::error::SendError;
use super::service::{Dialer, ServicePort};
use super::transport::{Destination, Transport};
use super::{Identity, Servers, connector, decode};
pub use credentials::{Credential, Credentials};

/// Calls to one webhook that are in flight at once; further calls wait within their timeout.
const CALLS_MAX: usize = 256;
/// The size limit of a response, in addition to twice the size of its request.
const RESPONSE_BYTES: usize = 4 << 20;
/// How much of an error page is quoted.
const QUOTED_BYTES_MAX: usize = 2048;
const USER_AGENT: &str = "kube-apiserver-admission";

/// Builds clients of webhooks.
#[derive(Clone)]
pub struct Webhooks {
    dialer: Dialer,
    credentials: Arc<Credentials>,
}

/// The client of one webhook, with its connections.
pub struct Webhook {
    url: Url,
    credentials: HeaderMap,
    transport: Transport,
    calls: Semaphore,
}

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallError {
    /// The response's status, or 503 if there was none.
    pub code: u16,
    /// The text, in the form of Go's HTTP client.
    pub message: String,
}

impl std::error::Error for CallError {}

impl fmt::Display for CallError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.message)
    }
}

impl Webhooks {
    /// Clients that present no credentials.
    pub fn new(dialer: Dialer) -> Self {
        Self {
            dialer,
            credentials: Arc::default(),
        }
    }

    /// Clients that present these credentials.
    #[must_use]
    pub fn with_credentials(&self, credentials: Credentials) -> Self {
        Self {
            dialer: self.dialer.clone(),
            credentials: Arc::new(credentials),
        }
    }

    /// The dialer of Services.
    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// A client for a `clientConfig`. Without a `caBundle` it reads the machine's authorities.
    ///
    /// # Errors
    ///
    /// If the URL, the bundle or the credentials are malformed.
    pub fn client(&self, client_config: Node<'_>) -> Result<Webhook, String> {
        let config = At::of(client_config);
        let (url, destination) = target(config)?;
        let ca = base64::decode(config.get("caBundle").str());
        let ca = ca.map_err(|error| format!("caBundle: {error}"))?;
        let credential = self.credentials.find(&url.address.to_string());
        let certificate = credential.and_then(|credential| credential.certificate.as_ref());
        let identity = Identity {
            ca: &ca,
            certificate: certificate.map(|(chain, key)| (&chain[..], &key[..])),
            ..Identity::default()
        };
        let tls = connector(&identity, Servers::Verified)?;
        let authorization = credential.and_then(|credential| credential.authorization.clone());
        Ok(Webhook {
            url,
            credentials: HeaderMap::from_iter(
                authorization.map(|value| (header::AUTHORIZATION, value)),
            ),
            transport: Transport::new(self.dialer.clone(), destination, Class::Webhook, tls),
            calls: Semaphore::new(CALLS_MAX),
        })
    }
}

fn target(config: At<'_>) -> Result<(Url, Destination), String> {
    let reference = config.get("service");
    let (service, path) = (ServicePort::of(reference), reference.get("path").str());
    let text = match &service {
        Some(service) => format!("https://{}:{}{path}", service.server_name(), service.port),
        None => config.get("url").str().to_string(),
    };
    let url = Url::parse(text.trim_end_matches('?'));
    let url = url.map_err(|error| format!("{text:?}: {error}"))?;
    if !url.is_tls {
        return Err(format!("{text:?} is not an https URL"));
    }
    let destination = match service {
        Some(service) => Destination::Service(service),
        None => Destination::Address(url.address.clone()),
    };
    Ok((url.cleaned(), destination))
}

impl Webhook {
    /// Posts a JSON document and returns the response.
    ///
    /// # Errors
    ///
    /// If no successful, well-formed response arrives within `timeout`.
    pub async fn post(&self, body: Bytes, timeout: Duration) -> Result<Doc, CallError> {
        let seconds = timeout.as_millis().div_ceil(1000);
        let mut call = Call {
            url: self.url.clone(),
            user_agent: USER_AGENT,
            credentials: self.credentials.clone(),
            response_bytes_max: RESPONSE_BYTES + 2 * body.len(),
            body: Some(body),
        };
        call.url.path = format!("{}?timeout={seconds}s", self.url.path);
        let unavailable = |message: String| CallError { code: 503, message };
        let sending = async {
            let _permit = self.calls.acquire().await;
            let sent = call.send_with_retries(self).await;
            sent.map_err(|error| error.to_string())
        };
        let response = tokio::time::timeout(timeout, sending)
            .await
            .unwrap_or_else(|_| Err(self.transport.explain_timeout("context deadline exceeded")))
            .map_err(|error| unavailable(format!("Post \"{}\": {error}", call.url)))?;
        let (code, body) = (response.status().as_u16(), response.into_body());
        if !(200..=206).contains(&code) {
            let message = error_text(code, &body);
            return Err(CallError { code, message });
        }
        decode::review(body).map_err(|error| unavailable(format!("json parse error: {error}")))
    }
}

#[async_trait]
impl RoundTrip for Webhook {
    async fn round_trip(&self, url: &Url, request: Request<Body>) -> Result<Exchange, SendError> {
        if url.address == self.url.address {
            return self.transport.send(request).await;
        }
        let elsewhere = self.transport.redirected(url.address.clone());
        elsewhere.send(request).await
    }
}

/// The message of an unsuccessful response: that of its Status, or client-go's for its code.
fn error_text(code: u16, body: &[u8]) -> String {
    let quoted = &body[..body.len().min(QUOTED_BYTES_MAX)];
    let status = api::codec::json::parse(quoted.to_vec()).unwrap_or_default();
    let message = status.root().text(&["message"]);
    let text = String::from_utf8_lossy(quoted);
    if status.root().text(&["kind"]) == "Status" && !message.is_empty() {
        return message.into();
    }
    super::status::describe_code(code, text.trim()).1
}
