//! Starts a member together with its etcd services.

use std::net::SocketAddr;
use std::path::Path;

use futures::future::BoxFuture;
use seams::{Seams, Tasks};

use super::Server;
use crate::member::start::{plain, start};
use crate::member::{Config, Member, StartError};
use crate::rpc::listen::Security;
use crate::rpc::tls::ServerTls;

impl Member {
    /// Starts a member. The future is boxed, so that Raft is compiled in this crate and not in each caller.
    pub fn start(config: Config, seams: Seams) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(start(config, seams, |member, tasks| {
            Box::pin(listen_for_clients(member, tasks))
        }))
    }
}

async fn listen_for_clients(
    member: &Member,
    serving: &Tasks,
) -> Result<Vec<SocketAddr>, StartError> {
    let config = member.config();
    let seams = member.seams();
    let security = match &config.client_tls {
        None => plain(seams),
        Some(files) => {
            let tls = ServerTls::load(files.clone(), seams.disk.as_ref())?;
            tls.watch(seams.disk.clone(), member.metrics().clone(), serving);
            Security::Tls(tls)
        }
    };
    let server = Server::new(member.clone(), serving.clone());
    if let Some(settings) = &config.countersigning {
        server.countersign_tokens(settings)?;
    }
    let io = |address: &str, error| StartError::io("listen on", Path::new(address), error);
    let mut addresses = Vec::new();
    for address in &config.listen_client {
        let bound = server.listen(address, security.clone()).await;
        addresses.push(bound.map_err(|error| io(address, error))?);
    }
    for address in &config.listen_metrics {
        let bound = server.listen_http(address, plain(seams)).await;
        bound.map_err(|error| io(address, error))?;
    }
    Ok(addresses)
}
