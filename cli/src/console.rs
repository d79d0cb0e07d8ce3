//! `trireme console`: serves the web application of `console/` on loopback, and acts for it with the user's
//! credentials.
//!
//! - [`guard`]: which requests are admitted; [`assets`]: the application's files
//! - [`proxy`], [`watches`], [`terminal`]: the Kubernetes API; [`yaml`]: the text of the editors
//! - [`socket`]: the transport of watches and logs
//! - [`monitor`]: the control plane's health, with the [`elections`] and the [`traffic`] over time
//! - [`local`]: the cluster's directory on this machine; [`routes`]: the rest

mod assets;
mod elections;
mod guard;
mod local;
mod monitor;
mod proxy;
mod routes;
mod socket;
mod terminal;
mod traffic;
mod watches;
mod yaml;

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use client::transport::transport;
use client::{Access, Identity, Remote};
use seams::Tasks;
use tokio::net::TcpListener;

use crate::base::access::{self, Cluster};
use crate::base::output::{chain, complain, say};
use crate::base::run::Signals;
use crate::cli::ConsoleArguments;
use assets::Assets;
use guard::Secrets;
use local::Local;
use monitor::Monitor;

/// The user agent, and so the default field manager.
const AGENT: &str = "trireme-console";

/// Runs the command until a signal.
pub(crate) async fn run(arguments: ConsoleArguments) -> Result<()> {
    let mut signals = Signals::new()?;
    let listener = Listener::bind(arguments).await?;
    let link = listener.link();
    let console = listener.open().await?;
    say(&link);
    tokio::select! {
        served = console.serve() => served,
        _ = signals.next() => Ok(()),
    }
}

/// Serves the console of `trireme dev`, if it has one. Its failure leaves the cluster running.
pub(crate) async fn beside_dev(listener: Option<Listener>) -> Infallible {
    if let Some(listener) = listener
        && let Err(error) = async { listener.open().await?.serve().await }.await
    {
        warn(&error);
    }
    std::future::pending().await
}

fn warn(error: &anyhow::Error) {
    complain(&format!("warning: no web console: {}", chain(error)));
}

/// A console that has its port and its link, but no cluster yet.
pub(crate) struct Listener {
    arguments: ConsoleArguments,
    socket: TcpListener,
    port: u16,
    secrets: Secrets,
    assets: Assets,
}

impl Listener {
    /// The console of the `trireme dev` in a directory; none, with a warning, if there cannot be one.
    pub(crate) async fn for_dev(data: &Path) -> Option<Listener> {
        let arguments = ConsoleArguments {
            data: Some(data.to_path_buf()),
            ..ConsoleArguments::default()
        };
        Listener::bind(arguments).await.inspect_err(warn).ok()
    }

    async fn bind(arguments: ConsoleArguments) -> Result<Listener> {
        let assets = Assets::new(arguments.assets.as_deref())?;
        let port = arguments.port.unwrap_or(0);
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
        let socket = socket.with_context(|| format!("cannot listen on 127.0.0.1:{port}"))?;
        let port = socket.local_addr()?.port();
        Ok(Listener {
            arguments,
            socket,
            port,
            secrets: Secrets::new(port)?,
            assets,
        })
    }

    /// The URL to open, with the token.
    pub(crate) fn link(&self) -> String {
        let (port, token) = (self.port, self.secrets.token());
        format!("http://127.0.0.1:{port}/?token={token}")
    }

    /// Reads the kubeconfig. The cluster may be down.
    async fn open(self) -> Result<Console> {
        let data = self.arguments.data.as_deref();
        let named = self.arguments.kubeconfig.clone();
        let named = named.or_else(|| data.map(|dir| dir.join("kubeconfig")));
        let paths = access::kubeconfig(named.as_deref())?;
        let mut cluster = Cluster::open(&paths, self.arguments.context.as_deref()).await?;
        let local = Local::find(&cluster, data, &paths).await?;
        // A virtual IP or a load balancer leads only to ready masters, and without a quorum none is.
        if let Some(url) = local.api_url() {
            cluster.add_server(url);
        }
        let remote = cluster.remote()?;
        let carrier = remote.clone();
        let access = Access::new(AGENT, move |_| transport(carrier.clone()));
        let shared = Shared {
            secrets: self.secrets,
            assets: self.assets,
            client: access.client(&Identity::Component, None),
            remote,
            local,
            monitor: Monitor::default(),
            tasks: cluster.seams.tasks(),
            cluster,
        };
        Ok(Console {
            socket: self.socket,
            shared: Arc::new(shared),
        })
    }
}

/// A console that is ready to serve.
struct Console {
    socket: TcpListener,
    shared: Arc<Shared>,
}

impl Console {
    /// Serves until the future is dropped.
    async fn serve(self) -> Result<()> {
        let _sockets = self.shared.tasks.token().drop_guard();
        let router = routes::router(self.shared.clone());
        tokio::select! {
            served = axum::serve(self.socket, router) => served.context("the console stopped"),
            never = monitor::run(&self.shared) => match never {},
        }
    }
}

/// The state of all handlers.
struct Shared {
    secrets: Secrets,
    assets: Assets,
    cluster: Cluster,
    client: kube::Client,
    remote: Remote,
    local: Local,
    monitor: Monitor,
    /// Owns the WebSockets.
    tasks: Tasks,
}
