//! Calls as an application makes them: tonic's generated client with its default settings, which decodes every response.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use prost::Message;
use raft_store::pb::etcdserverpb::kv_client::KvClient;
use raft_store::pb::etcdserverpb::{PutRequest, RangeRequest};
use tonic::transport::{Channel, Endpoint};

use crate::store::wire::Rpc;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// gRPC's compression flag and message length.
const PREFIX_BYTES: usize = 5;

/// Clones share one connection.
#[derive(Clone)]
pub(crate) struct Library(KvClient<Channel>);

impl Library {
    /// Connects to `host:port`.
    pub(crate) async fn open(address: &str) -> Result<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
        let channel = endpoint.connect_timeout(CONNECT_TIMEOUT).connect().await?;
        Ok(Self(KvClient::new(channel)))
    }

    /// Takes an encoded request, so that both kinds of client send the same. Returns the size of the response.
    pub(crate) async fn call(&mut self, rpc: Rpc, request: Bytes) -> Result<usize> {
        let message = request.slice(PREFIX_BYTES..);
        match rpc {
            Rpc::Put => Ok(self
                .0
                .put(PutRequest::decode(message)?)
                .await?
                .get_ref()
                .encoded_len()),
            Rpc::Range => {
                let response = self
                    .0
                    .range(RangeRequest::decode(message)?)
                    .await?
                    .into_inner();
                ensure!(!response.kvs.is_empty(), "a loaded key is missing");
                Ok(response.encoded_len())
            }
            _ => bail!("{rpc:?} is not measured through the library"),
        }
    }
}
