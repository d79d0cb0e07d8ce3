//! New addresses: `trireme set-address` on a master and `trireme reconnect` on a node.

use anyhow::{Context, Result};
use client::Identity;
use client::remote::{Config, Remote, masters};
use deploy::{kubeconfig, master};
use seams::Seams;

use crate::base::output::say;
use crate::base::this_master::ThisMaster;
use crate::cli::{ReconnectArguments, SetAddressArguments};

/// Runs `trireme set-address`.
pub(crate) fn set(arguments: &SetAddressArguments) -> Result<()> {
    let master = ThisMaster::open(&arguments.dir)?;
    let store = &master.config.store;
    // A running master would lose its peers at once: they would reject its new certificate.
    let lock = store.data_dir.join(raft_store::backup::boundary::LOCK_FILE);
    let _stopped = match Seams::real().disk.lock(&lock) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
            anyhow::bail!("{} is running: stop it first", store.name)
        }
        locked => Some(locked.with_context(|| format!("cannot lock {}", lock.display()))?),
    };
    let former = master::set_address(&master.dir, &arguments.address)?;
    say(&format!(
        "{} has the address {} instead of {former}. Start it; it tells the other masters.",
        store.name, arguments.address
    ));
    let moved = deploy::node::follow_address(&master.dir, &former, &arguments.address);
    if moved.context(
        "cannot give the master's node the new address: edit node-ip, and run `trireme reconnect`",
    )? {
        say("Restart its node too: systemctl restart trireme-node");
    }
    Ok(())
}

/// Runs `trireme reconnect`. The kubeconfig changes only after the server has proved to be of the node's cluster, and
/// has accepted the node's certificate.
pub(crate) async fn reconnect(arguments: ReconnectArguments) -> Result<()> {
    let seams = Seams::real();
    let tasks = seams.tasks();
    let (path, server) = (&arguments.kubeconfig, &arguments.server);
    let own = Config::kubeconfig(path, None, &*seams.disk);
    let config = Config {
        servers: vec![server.to_string()],
        ..own.context("run this on a node, or pass its kubeconfig with --kubeconfig")?
    };
    let access = Remote::access("trireme", &config, &seams, &tasks)?;
    let client = access.client(&Identity::Component, None);
    let servers = masters::look(&client, &config.servers).await;
    let servers = servers.with_context(|| {
        format!("cannot use {server} with this node's credentials, so nothing was changed")
    })?;
    kubeconfig::set_servers(path, &servers)?;
    say(&format!(
        "{} names {} now. Restart the node's agent; its containers keep running.",
        path.display(),
        servers.join(", ")
    ));
    Ok(())
}
