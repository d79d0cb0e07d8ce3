//! `trireme join`: makes this machine part of a cluster, as a node or as a master.
//!
//! - [`bundle`]: what a master gets from the others; [`repeat`]: a machine that has joined before.
//! - [`name`]: how a machine proves that a node's name is its own.

mod bundle;
mod name;
mod repeat;

use std::path::{Path, absolute};

use anyhow::{Context, Result, bail};
use client::pod_encryption::{self, Mode};
use client::remote::{Config, masters};
use deploy::config::values::Url;
use deploy::join::bundle::Bundle;
use deploy::join::discovery::Found;
use deploy::join::secret::JoinSecret;
use deploy::kubeconfig::{self, Credentials, Entry};
use deploy::master::{Master, Shared, Start, address, witness_settings};
use deploy::pki::NodeKey;
use deploy::systemd::Unit;

use crate::base::output::{complain, printable, say};
use crate::base::progress::Progress;
use crate::base::this_master::ThisMaster;
use crate::cli::{Connection, JoinArguments};
use crate::commands::discovery::{self, Discovery, get};
use crate::commands::node_setup::NodeSetup;
use crate::commands::preflight::{new_master, own_address};
use crate::commands::receipt::{NODE_RECEIPT, Receipt, Repetition};
use crate::commands::start::{self, Services};
use crate::commands::status::joining;
use crate::commands::{init, membership};
use crate::roles::node::certificate;

/// The settings that make a master a read replica.
const READ_REPLICA: [(&str, &str); 3] = [
    ("learner", "true"),
    ("enable-controllers", "false"),
    ("enable-scheduler", "false"),
];

/// Runs the command.
pub(crate) async fn run(arguments: JoinArguments) -> Result<()> {
    start::check(&arguments.setup)?;
    let secret = discovery::secret(&arguments.secret)?;
    let (token, timeout) = match &secret {
        Some(secret) => (secret.token().clone(), Some(arguments.discovery_timeout.0)),
        None => (
            arguments.token.as_deref().unwrap_or_default().parse()?,
            None,
        ),
    };
    let discovery = Discovery::new(
        arguments.server.to_string(),
        token,
        &arguments.pins,
        timeout,
    );
    let receipt = Receipt::of_command(secret.as_ref(), None)?;
    match arguments.is_master() {
        true => join_master(&arguments, &discovery, secret.as_ref(), receipt).await,
        false => join_node(&arguments, &discovery, receipt).await,
    }
}

async fn join_master(
    arguments: &JoinArguments,
    discovery: &Discovery,
    secret: Option<&JoinSecret>,
    receipt: Receipt,
) -> Result<()> {
    let master = init::master(&arguments.machine)?;
    let node = NodeSetup::on_master(&arguments.setup, &arguments.machine, arguments.checks)?;
    let receipt = match receipt.of_member(&master.dir)? {
        Some(earlier) => {
            if receipt.compare(&earlier) == Repetition::OtherAccess {
                repeat::ensure_same_cluster(discovery, &master.dir, &earlier).await?;
            }
            membership::ensure(&master.dir, Some(&arguments.server)).await?;
            earlier
        }
        None => {
            become_master(
                arguments,
                &master,
                node.as_ref(),
                discovery,
                secret,
                receipt,
            )
            .await?
        }
    };
    let (kind, unit) = match (arguments.witness, arguments.read_replica) {
        (true, _) => ("witness", Unit::Witness),
        (_, true) => ("read replica", Unit::Master),
        _ if arguments.spare => ("spare master", Unit::Master),
        _ => ("master", Unit::Master),
    };
    let last_steps = |services: &Services| -> Result<()> {
        let start = services.how_to_start();
        say(&format!("{} has joined as a {kind}.{start}", master.name));
        if let Some(path) = &arguments.machine.kubeconfig {
            let master = master.inheriting(&Shared::read(&master.dir)?)?;
            master.administrator()?.merge_into(path)?;
        }
        Ok(())
    };
    let flags = &arguments.setup;
    start::member(flags, &master.dir, (kind, unit), node, receipt, last_steps).await
}

async fn join_node(
    arguments: &JoinArguments,
    discovery: &Discovery,
    mut receipt: Receipt,
) -> Result<()> {
    let (flags, machine) = (&arguments.setup, &arguments.machine);
    machine
        .address
        .as_deref()
        .map_or(Ok(()), address::validate)?;
    let node = NodeSetup::joining(flags, machine, arguments.checks)?;
    let (name, kind) = (node.name().to_string(), node.kind());
    let dir = &absolute(&machine.dir).context("cannot find the current directory")?;
    receipt.ignore("--set");
    let is_repeated = repeat::is_joined(discovery, dir, &receipt).await?;
    if !is_repeated {
        // Only an IP address becomes the node's.
        let given = machine.address.as_deref().filter(|_| !flags.hollow);
        if let Some(ip) = given.filter(|address| address.parse::<std::net::IpAddr>().is_ok()) {
            own_address(ip, arguments.checks)?;
        }
        let progress = Progress::start("verifying the cluster");
        let join = async |found: Found| -> Result<String> {
            progress.step("joining");
            let cluster = discovery.cluster_id(&found).await?;
            // A token belongs to one cluster, so it proves the intent to move.
            if arguments.token.is_none() {
                repeat::ensure_node_stays(discovery, dir, &cluster)?;
            }
            node.check_encryption(encryption_mode(&discovery.client(&found)?).await?)?;
            become_node(dir, &node, found, discovery).await?;
            Ok(cluster)
        };
        receipt.cluster = Some(discovery.retry(join).await?);
    }
    let services = Services::install(flags, dir, None, Some(node), is_repeated)?;
    if !is_repeated {
        say(&format!(
            "{name} has joined as a {kind}.{}",
            services.how_to_start()
        ));
        receipt.finish(&dir.join(NODE_RECEIPT))?;
    }
    services.finish("node").await
}

/// Takes what the other masters handed over. The store enters its members by itself when it starts:
/// its certificate is of the peers' authority.
async fn become_master(
    arguments: &JoinArguments,
    master: &Master,
    node: Option<&NodeSetup>,
    discovery: &Discovery,
    secret: Option<&JoinSecret>,
    mut receipt: Receipt,
) -> Result<Receipt> {
    master.check(&Start::Join(Vec::new()))?;
    own_address(&master.address, arguments.checks)?;
    let progress = Progress::start("verifying the cluster");
    let fetch = async |found: Found| -> Result<(Bundle, Found)> {
        progress.step("joining");
        let api = discovery.client(&found)?;
        if let Some(node) = node {
            let file = master.dir.join(deploy::node::CERTIFICATE);
            let key = NodeKey::of_machine(node.name(), &file)?;
            let requester = name::requester(node, &master.dir, discovery, &found).await?;
            certificate::check_name(&key, &requester).await?;
            node.check_encryption(encryption_mode(&api).await?)?;
        }
        let bundle = match (secret, &arguments.certificate_key) {
            (Some(secret), _) => bundle::request(&api, secret).await?,
            (None, Some(key)) => bundle::download(&api, &discovery.token, key).await?,
            (None, None) => bail!("a master needs --secret-file or --certificate-key"),
        };
        Ok((bundle, found))
    };
    let (mut bundle, found) = discovery.retry(fetch).await?;
    if arguments.witness {
        receipt.pins = repeat::pins(&found.authority);
    }
    receipt.add_to(&mut bundle.shared)?;
    let mut master = master.inheriting(&bundle.shared)?;
    if arguments.witness {
        master.join_as_witness(&bundle)?;
        if !bundle.shared.has_encryption() {
            complain(
                "warning: the witness will hold all Secrets unencrypted: run `trireme secrets enable` on a master",
            );
        }
    } else {
        if arguments.read_replica {
            master
                .settings
                .extend(READ_REPLICA.map(|(key, value)| (key.into(), value.into())));
        }
        if arguments.spare {
            master.settings.extend([("spare".into(), "true".into())]);
        }
        let start = Start::Join(master.peers_to_join(&bundle)?);
        master.create_validated(&bundle.shared, start, |config| {
            new_master(&master, config, arguments.checks)
        })?;
        if let Some(port) = other_api_port(master.ports.api, &bundle.shared.read_from) {
            complain(&format!(
                "warning: another master serves the API on port {port}, and nodes cannot fail over between ports: \
                 run `trireme reset`, and join with --api-port {port}"
            ));
        }
    }
    let advice = layout_advice(&master.dir, arguments.witness, &bundle).await;
    for line in advice.unwrap_or_else(|error| vec![joining::unchecked(&error)]) {
        complain(&printable(&line));
    }
    Ok(receipt)
}

/// The port in another master's API `urls`, unless one of them has the port `own`.
fn other_api_port(own: u16, urls: &[String]) -> Option<u16> {
    let urls = urls.iter().filter_map(|url| url.parse::<Url>().ok());
    let ports = Vec::from_iter(urls.map(|url| url.port));
    ports.first().copied().filter(|_| !ports.contains(&own))
}

/// What `trireme status` will show once the member in `dir` runs. A witness has no credentials to ask for
/// the layout.
async fn layout_advice(dir: &Path, is_witness: bool, bundle: &Bundle) -> Result<Vec<String>> {
    let (config, client) = if is_witness {
        (witness_settings(dir)?, None)
    } else {
        let this = ThisMaster::open(dir)?;
        if this.config.spares.spare {
            return Ok(Vec::new());
        }
        let connection = Connection {
            endpoints: bundle.client_urls.clone(),
            ..this.connection()
        };
        // The bundle of an earlier release has no endpoints.
        let connection = Some(connection).filter(|one| !one.endpoints.is_empty());
        let client = connection.map(|one| crate::base::client::Client::new(&one));
        (this.config.store, client.transpose()?)
    };
    Ok(joining::advice(&config, client.as_ref(), &bundle.peer_urls).await)
}

/// Only for an early error: the agent gets the mode from its Node. Earlier releases forbid the request.
async fn encryption_mode(api: &kube::Client) -> Result<Mode> {
    use pod_encryption::{CONFIG_MAP, MODE_KEY, NAMESPACE};
    match get(
        api,
        &format!("/api/v1/namespaces/{NAMESPACE}/configmaps/{CONFIG_MAP}"),
    )
    .await
    {
        Ok(map) => Ok(map["data"][MODE_KEY]
            .as_str()
            .map_or(Mode::Off, Mode::of_stored)),
        Err(error) if client::errors::is_transient(&error) => {
            Err(error).context("cannot check whether the cluster encrypts pod traffic")
        }
        Err(_) => Ok(Mode::Off),
    }
}

/// Requests the client certificate of a node, and writes its kubeconfig. That names all
/// masters: the one that was asked may be dead when the node starts.
async fn become_node(
    dir: &Path,
    node: &NodeSetup,
    found: Found,
    discovery: &Discovery,
) -> Result<()> {
    let seams = &discovery.seams;
    let api = name::requester(node, dir, discovery, &found).await?;
    let certificate = dir.join(deploy::node::CERTIFICATE);
    let way = dir.join(deploy::node::KUBECONFIG);
    let key = NodeKey::of_machine(node.name(), &certificate)?;
    certificate::obtain(key, &api, &certificate).await?;
    let entry = Entry {
        name: "trireme".into(),
        server: found.server,
        authority: found.authority,
        user: Credentials::File(certificate),
    };
    // A killed `join` may have left the lock.
    let lock = way.with_added_extension("lock");
    deploy::files::gone(std::fs::remove_file(&lock))
        .with_context(|| format!("cannot delete {}", lock.display()))?;
    entry.merge_into(&way)?;
    // Who joins may not ask for the masters; a node may.
    let own = Config::kubeconfig(&way, None, &*seams.disk)?;
    let known = masters::look(&discovery.connect(&own)?, &own.servers).await;
    kubeconfig::set_servers(
        &way,
        &known.context("cannot list the masters with the node's new certificate")?,
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_api_port_is_detected() {
        let urls = ["https://m1:7443", "https://[fd00::1]:8443"].map(String::from);
        assert_eq!(other_api_port(6443, &urls), Some(7443));
        assert_eq!(other_api_port(8443, &urls), None);
        assert_eq!(other_api_port(6443, &[]), None);
    }
}
