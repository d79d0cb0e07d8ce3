//! gRPC calls straight on HTTP/2 streams.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use bytes::{Bytes, BytesMut};
use chaos::client::Target;
use h2::client::SendRequest;
use http::{HeaderMap, HeaderValue, Method, Request, Uri};
use seams::corked;
use seams::net::Stream;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use crate::http2::{self, CONNECT_TIME, Messages};
use crate::tasks::block_on;

/// What a call is for.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Rpc {
    Put,
    Range,
    Txn,
    Watch,
    Status,
    MoveLeader,
    AuthEnable,
    AuthDisable,
    Authenticate,
    UserAdd,
    UserGrantRole,
    RoleAdd,
    RoleGrantPermission,
}

impl Rpc {
    fn path(self) -> &'static str {
        match self {
            Rpc::Put => "/etcdserverpb.KV/Put",
            Rpc::Range => "/etcdserverpb.KV/Range",
            Rpc::Txn => "/etcdserverpb.KV/Txn",
            Rpc::Watch => "/etcdserverpb.Watch/Watch",
            Rpc::Status => "/etcdserverpb.Maintenance/Status",
            Rpc::MoveLeader => "/etcdserverpb.Maintenance/MoveLeader",
            Rpc::AuthEnable => "/etcdserverpb.Auth/AuthEnable",
            Rpc::AuthDisable => "/etcdserverpb.Auth/AuthDisable",
            Rpc::Authenticate => "/etcdserverpb.Auth/Authenticate",
            Rpc::UserAdd => "/etcdserverpb.Auth/UserAdd",
            Rpc::UserGrantRole => "/etcdserverpb.Auth/UserGrantRole",
            Rpc::RoleAdd => "/etcdserverpb.Auth/RoleAdd",
            Rpc::RoleGrantPermission => "/etcdserverpb.Auth/RoleGrantPermission",
        }
    }
}

/// One connection; its task ends when the last clone and stream are dropped.
#[derive(Clone)]
pub(crate) struct Connection {
    send: SendRequest<Bytes>,
    address: String,
    headers: HeaderMap,
    uris: RefCell<HashMap<Rpc, Uri>>,
}

impl Connection {
    /// Connects to `host:port`. Must be called within a `LocalSet`.
    pub(crate) async fn open(address: &str) -> Result<Connection> {
        let socket = tokio::time::timeout(CONNECT_TIME, TcpStream::connect(address))
            .await
            .with_context(|| format!("connect to {address}"))??;
        socket.set_nodelay(true)?;
        Connection::over(socket, address).await
    }

    /// As `open`, with the target's TLS.
    pub(crate) async fn open_target(target: &Target) -> Result<Connection> {
        let stream = tokio::time::timeout(CONNECT_TIME, target.dial())
            .await
            .with_context(|| format!("connect to {}", target.address))??;
        Connection::over(stream, &target.address).await
    }

    async fn over(socket: impl Stream + 'static, address: &str) -> Result<Connection> {
        let (opened, send) = oneshot::channel();
        // The task is the connection: it ends with it, and errors reach the calls. Calls that are made together
        // leave together, as those of etcd's own client do.
        tokio::task::spawn_local(corked(socket, async |socket| {
            let (send, connection) = http2::builder()
                .max_concurrent_reset_streams(0)
                .handshake::<_, Bytes>(socket)
                .await?;
            drop(opened.send(send));
            connection.await
        }));
        let send = send.await.context("no handshake")?;
        let mut headers = HeaderMap::with_capacity(2);
        headers.insert("content-type", HeaderValue::from_static("application/grpc"));
        headers.insert("te", HeaderValue::from_static("trailers"));
        Ok(Connection {
            send,
            address: address.to_owned(),
            headers,
            uris: RefCell::new(HashMap::new()),
        })
    }

    /// Sends a login's token with each call.
    pub(crate) fn with_token(mut self, token: Option<&str>) -> Result<Connection> {
        if let Some(token) = token {
            self.headers.insert("token", token.parse()?);
        }
        Ok(self)
    }

    fn request(&self, method: Rpc) -> Result<Request<()>> {
        let mut uris = self.uris.borrow_mut();
        let uri = match uris.get(&method) {
            Some(uri) => uri.clone(),
            None => {
                let uri: Uri = format!("http://{}{}", self.address, method.path()).parse()?;
                uris.insert(method, uri.clone());
                uri
            }
        };
        let mut request = Request::new(());
        *request.method_mut() = Method::POST;
        *request.uri_mut() = uri;
        *request.headers_mut() = self.headers.clone();
        Ok(request)
    }

    /// Sends one message and drains the answer without looking at it. Returns its size.
    pub(crate) async fn call(&self, method: Rpc, message: Bytes) -> Result<usize> {
        let mut size = 0;
        self.exchange(method, message, |chunk| size += chunk.len())
            .await?;
        Ok(size)
    }

    /// Sends one message and returns the answer's bytes without its prefix.
    pub(crate) async fn fetch(&self, method: Rpc, message: Bytes) -> Result<Bytes> {
        let mut body = BytesMut::new();
        self.exchange(method, message, |chunk| body.extend_from_slice(chunk))
            .await?;
        if body.len() < 5 {
            bail!("an answer without a message");
        }
        Ok(body.freeze().slice(5..))
    }

    async fn exchange(&self, method: Rpc, message: Bytes, see: impl FnMut(&[u8])) -> Result<()> {
        let mut send = self.send.clone().ready().await?;
        let (response, mut stream) = send.send_request(self.request(method)?, false)?;
        stream.send_data(message, true)?;
        let response = response.await?;
        check_status(response.headers())?;
        let mut body = response.into_body();
        http2::drain(&mut body, see).await?;
        let trailers = body.trailers().await?;
        trailers.as_ref().map_or(Ok(()), check_status)
    }

    /// Opens a watch stream. The requests are sent at once; the sender is kept open.
    pub(crate) async fn watch(
        &self,
        requests: Vec<Bytes>,
    ) -> Result<(h2::SendStream<Bytes>, Messages)> {
        let mut send = self.send.clone().ready().await?;
        let (response, mut stream) = send.send_request(self.request(Rpc::Watch)?, false)?;
        for request in requests {
            stream.send_data(request, false)?;
        }
        let response = response.await?;
        check_status(response.headers())?;
        Ok((stream, Messages::new(response.into_body(), split_message)))
    }
}

/// One call on a new connection, in a runtime of its own. Returns the answer.
pub(crate) fn call_once(
    endpoint: &str,
    method: Rpc,
    message: Bytes,
    limit: Duration,
) -> Result<Bytes> {
    let call = async {
        Connection::open(endpoint)
            .await?
            .fetch(method, message)
            .await
    };
    let answer = block_on(async { tokio::time::timeout(limit, call).await })?;
    answer.with_context(|| format!("no answer within {limit:?}"))?
}

fn check_status(headers: &HeaderMap) -> Result<()> {
    let Some(status) = headers.get("grpc-status") else {
        return Ok(());
    };
    if status == "0" {
        return Ok(());
    }
    let message = headers
        .get("grpc-message")
        .and_then(|m| m.to_str().ok())
        .unwrap_or_default();
    Err(anyhow!(
        "status {}: {message}",
        status.to_str().unwrap_or("?")
    ))
}

/// A message has a prefix of five bytes, which end with its length.
fn split_message(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&[_, a, b, c, d], rest) = bytes.split_first_chunk::<5>()?;
    rest.split_at_checked(u32::from_be_bytes([a, b, c, d]) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_found_whole_and_in_order() {
        let bytes = [0, 0, 0, 0, 2, 8, 9, 0, 0, 0, 0, 1, 7, 0, 0, 0];
        let mut seen = Vec::new();
        assert_eq!(
            http2::split_all(&bytes, split_message, |message| seen.push(message.to_vec())),
            13
        );
        assert_eq!(seen, [vec![8, 9], vec![7]]);
    }
}
