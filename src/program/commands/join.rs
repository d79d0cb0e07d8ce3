//! `trireme join`: makes this machine part of a cluster, as a node or as a master.
//!
//! - [`bundle`]: what a master gets from the others; [`repeat`]: a machine that has joined before.

mod bundle;
mod repeat;

use std::net::IpAddr;
use std::path::{Path, PathBuf, absolute};

use anyhow::{Context, Result, bail};
use client::remote::{Config, masters};
use controllers::node::Node;
use deploy::config::runtime_socket;
use deploy::join::bundle::Bundle;
use deploy::join::discovery::Found;
use deploy::join::secret::JoinSecret;
use deploy::kubeconfig::{self, Credentials, Entry};
use deploy::master::{Master, RECEIPT_FILE, Shared, Start, address, witness_settings};
use deploy::preflight;
use deploy::systemd::Unit;
use serde_json::json;

use crate::base::output::{complain, say};
use crate::base::progress::Progress;
use crate::base::this_master::ThisMaster;
use crate::cli::{Connection, JoinArguments};
use crate::commands::discovery::{self, Discovery, get};
use crate::commands::init;
use crate::commands::preflight::{new_master, own_address};
use crate::commands::receipt::{self, NODE_RECEIPT, Receipt, Repetition};
use crate::commands::status::regions::joining;
use crate::roles::node::certificate;

/// The settings that make a master a read replica.
const READ_REPLICA: [(&str, &str); 3] = [
    ("learner", "true"),
    ("enable-controllers", "false"),
    ("enable-scheduler", "false"),
];

/// Runs the command.
pub(crate) async fn run(arguments: JoinArguments) -> Result<()> {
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
    let receipt = match receipt.of_member(&master.dir)? {
        Some(earlier) => {
            if receipt.compare(&earlier) == Repetition::OtherAccess {
                repeat::ensure_same_cluster(discovery, &master.dir, &earlier).await?;
            }
            earlier
        }
        None => become_master(arguments, &master, discovery, secret, receipt).await?,
    };
    let (kind, unit) = match (arguments.witness, arguments.read_replica) {
        (true, _) => ("witness", Unit::Witness),
        (_, true) => ("read replica", Unit::Master),
        _ => ("master", Unit::Master),
    };
    if receipt.is_finished {
        say(&receipt::unchanged(kind));
        return Ok(());
    }
    say(&format!(
        "{} has joined as a {kind}. Start it with:\n{}",
        master.name,
        init::start_of(unit, &master.dir)?
    ));
    if let Some(path) = &arguments.machine.kubeconfig {
        let master = master.inheriting(&Shared::read(&master.dir)?)?;
        master.administrator()?.merge_into(path)?;
    }
    receipt.finish(&master.dir.join(RECEIPT_FILE))
}

async fn join_node(
    arguments: &JoinArguments,
    discovery: &Discovery,
    mut receipt: Receipt,
) -> Result<()> {
    check_node(arguments)?;
    let name = node_name(arguments)?;
    let dir = &arguments.machine.dir;
    receipt.ignore("--set");
    if repeat::is_joined(discovery, dir, &receipt).await? {
        say(&receipt::unchanged("node"));
        return Ok(());
    }
    let runtime = node_runtime(arguments)?;
    let progress = Progress::start("verifying the cluster");
    let join = async |found: Found| {
        progress.step("joining");
        become_node(arguments, &name, runtime.as_deref(), found, discovery).await
    };
    discovery.retry(join).await?;
    receipt.finish(&dir.join(NODE_RECEIPT))
}

fn node_name(arguments: &JoinArguments) -> Result<String> {
    let name = match &arguments.machine.name {
        Some(name) => name.clone(),
        None => init::node_name()?,
    };
    if let Some(why) = api::name::dns_1123_subdomain(&name).first() {
        bail!("{name:?} is not a valid node name ({why}): give another with --name");
    }
    Ok(name)
}

/// Rejects what can be rejected without contacting the cluster.
fn check_node(arguments: &JoinArguments) -> Result<()> {
    let machine = &arguments.machine;
    if !machine.set.is_empty() {
        bail!(
            "--set is for masters: put a node's settings into {}",
            machine.dir.join("node.yaml").display()
        );
    }
    Ok(machine
        .address
        .as_deref()
        .map_or(Ok(()), address::validate)?)
}

/// The CRI socket of a real node on a machine that passed the preflight checks; `None` for masters and
/// hollow nodes.
fn node_runtime(arguments: &JoinArguments) -> Result<Option<PathBuf>> {
    if arguments.hollow {
        return Ok(None);
    }
    let runtime = match &arguments.container_runtime_endpoint {
        Some(endpoint) => Some(absolute(runtime_socket(endpoint))?),
        None => preflight::find_runtime(),
    };
    match preflight::check_node(runtime.as_deref()) {
        Ok(warnings) => {
            for warning in warnings {
                complain(&format!("warning: {warning}"));
            }
        }
        Err(unmet) if runtime.is_some() => {
            bail!("{unmet}\nFix this and join again, or use --hollow to run no containers.")
        }
        Err(unmet) => complain(&format!(
            "warning: {unmet}\nIt joins as a hollow node, which reports pods as running and runs no \
             containers. For a real node, fix this and join again; --hollow silences this warning."
        )),
    }
    Ok(runtime)
}

/// Takes what the other masters handed over. The store enters its members by itself when it starts:
/// its certificate is of the peers' authority.
async fn become_master(
    arguments: &JoinArguments,
    master: &Master,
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
        let start = Start::Join(master.peers_to_join(&bundle)?);
        master.create_validated(&bundle.shared, start, |config| {
            new_master(&master, config, arguments.checks)
        })?;
    }
    let warnings = layout_warnings(&master.dir, arguments.witness, &bundle).await;
    for warning in warnings.unwrap_or_else(|error| vec![joining::unchecked(&error)]) {
        complain(&format!("warning: {warning}"));
    }
    Ok(receipt)
}

/// The warnings that `trireme status` will show once the member in `dir` runs. A witness has no credentials to ask for
/// the layout.
async fn layout_warnings(dir: &Path, is_witness: bool, bundle: &Bundle) -> Result<Vec<String>> {
    let (config, client) = if is_witness {
        (witness_settings(dir)?, None)
    } else {
        let this = ThisMaster::open(dir)?;
        let connection = Connection {
            endpoints: bundle.client_urls.clone(),
            ..this.connection()
        };
        // The bundle of an earlier release has no endpoints.
        let connection = Some(connection).filter(|one| !one.endpoints.is_empty());
        let client = connection.map(|one| crate::base::client::Client::new(&one));
        (this.config.store, client.transpose()?)
    };
    Ok(joining::warnings(&config, client.as_ref(), &bundle.peer_urls).await)
}

/// Asks for the client certificate of a node, and writes its settings and its kubeconfig. That names all
/// masters: the one that was asked may be dead when the node starts.
async fn become_node(
    arguments: &JoinArguments,
    name: &str,
    runtime: Option<&Path>,
    found: Found,
    discovery: &Discovery,
) -> Result<()> {
    let (api, seams) = (&discovery.client(&found)?, &discovery.seams);
    // Of clusters that kubeadm made too, whoever joins may ask for nodes.
    if let Ok(node) = get(api, &format!("/api/v1/nodes/{name}")).await
        && client::from_value::<Node>(node).is_ok_and(|node| node.is_ready())
    {
        bail!(
            "a node named {name} is already Ready: stop it, or give this machine another name with --name"
        );
    }
    let dir = absolute(&arguments.machine.dir).context("cannot find the current directory")?;
    let file = |name: &str| dir.join(name);
    let (certificate, way) = (file("node.pem"), file("node.kubeconfig"));
    certificate::obtain(name, api, &certificate).await?;
    let entry = Entry {
        name: "trireme".into(),
        server: found.server,
        authority: found.authority,
        user: Credentials::File(certificate),
    };
    entry.merge_into(&way)?;
    // Who joins may not ask for the masters; a node may.
    let own = Config::kubeconfig(&way, None, &*seams.disk)?;
    let known = masters::look(&discovery.connect(&own)?, &own.servers).await;
    kubeconfig::set_servers(
        &way,
        &known.context("cannot list the masters with the node's new certificate")?,
    )?;
    // As JSON has them, texts are YAML whatever is in them.
    let mut settings = format!(
        "# Written by `trireme join`.\n{}\nhostname-override: {}\nkubeconfig: {}\n",
        deploy::config::UNITS_NOTE,
        json!(name),
        json!(way)
    );
    if let Some(socket) = runtime {
        let endpoint = json!(format!("unix://{}", socket.display()));
        settings.push_str(&format!("container-runtime-endpoint: {endpoint}\n"));
    }
    // `--address` may also be a host name, which a node does not need.
    let address = arguments.machine.address.as_deref();
    if let Some(ip) = runtime.and(address).and_then(|a| a.parse::<IpAddr>().ok()) {
        settings.push_str(&format!("node-ip: {}\n", json!(ip)));
    }
    for (key, value) in arguments.machine.placement() {
        settings.push_str(&format!("{key}: {}\n", json!(value)));
    }
    let (kind, unit) = match runtime {
        Some(_) => ("node", Unit::Node),
        None => ("hollow node", Unit::HollowNode),
    };
    let config = file("node.yaml");
    let written = seams.disk.write_atomic(&config, settings.as_bytes());
    written.with_context(|| format!("cannot write {}", config.display()))?;
    say(&format!(
        "{name} has joined as a {kind}. Start it with:\n{}",
        init::start_of(unit, &dir)?
    ));
    Ok(())
}
