//! `trireme join`: makes this machine part of a cluster, as a node or as a master.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf, absolute};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::bootstrap_token::{CLUSTER_INFO, CLUSTER_INFO_NAMESPACE, SECRET_NAMESPACE, Token};
use client::remote::{Config, Remote, Source, masters};
use client::{Identity, errors};
use controllers::node::Node;
use deploy::config::runtime_socket;
use deploy::join::bundle::{Bundle, BundleKey};
use deploy::join::discovery::{self, Found};
use deploy::join::objects::{BUNDLE_KEY, BUNDLE_SECRET, bundle_name};
use deploy::kubeconfig::{self, Credentials, Entry};
use deploy::master::{Start, address, witness_settings};
use deploy::preflight;
use deploy::systemd::Unit;
use kube::Client;
use seams::{Seams, Tasks};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::base::output::{complain, say};
use crate::base::progress::Progress;
use crate::base::this_master::ThisMaster;
use crate::cli::{Connection, JoinArguments};
use crate::commands::init;
use crate::commands::status::regions::joining;
use crate::roles::node::certificate;

/// The settings that make a master a read replica.
const READ_REPLICA: [(&str, &str); 3] = [
    ("learner", "true"),
    ("enable-controllers", "false"),
    ("enable-scheduler", "false"),
];

/// How long the signature for a new token may take: another master's controllers may have to take over first.
const SIGNATURE_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay before the wait is reported.
const REPORT_AFTER: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs the command.
pub(crate) async fn run(arguments: JoinArguments) -> Result<()> {
    let token: Token = arguments.token.parse()?;
    check(&arguments)?;
    let runtime = node_runtime(&arguments)?;
    let progress = Progress::start("verifying the cluster");
    let seams = Seams::real();
    let tasks = seams.tasks();
    let found = discover(&arguments, &token, &seams, &tasks).await?;
    let trusted = Config {
        servers: vec![arguments.server.to_string()],
        ca: Some(Source::Bytes(found.authority.clone())),
        token: Some(Source::Bytes(token.to_string().into_bytes())),
        ..Config::default()
    };
    let api = connect(&trusted, &seams, &tasks)?;
    progress.step("joining");
    match &arguments.certificate_key {
        Some(key) => become_master(&arguments, &token, key, &api).await,
        None => become_node(&arguments, runtime.as_deref(), found, &api, &seams, &tasks).await,
    }
}

/// Rejects what can be rejected without contacting the cluster.
fn check(arguments: &JoinArguments) -> Result<()> {
    let machine = &arguments.machine;
    if arguments.certificate_key.is_some() {
        return Ok(init::master(machine)?.check(&Start::Join(Vec::new()))?);
    }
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
    if arguments.hollow || arguments.certificate_key.is_some() {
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

fn connect(config: &Config, seams: &Seams, tasks: &Tasks) -> Result<Client> {
    let access = Remote::access("trireme", config, seams, tasks)?;
    Ok(access.client(&Identity::Component, None))
}

/// Learns the cluster's authority from what everyone may read; the server is not trusted until the
/// signature and the pin say so.
async fn discover(
    arguments: &JoinArguments,
    token: &Token,
    seams: &Seams,
    tasks: &Tasks,
) -> Result<Found> {
    let anybody = Config {
        servers: vec![arguments.server.to_string()],
        is_insecure: true,
        ..Config::default()
    };
    let api = connect(&anybody, seams, tasks)?;
    let path = format!("/api/v1/namespaces/{CLUSTER_INFO_NAMESPACE}/configmaps/{CLUSTER_INFO}");
    let began = Instant::now();
    let mut is_told = false;
    loop {
        let map = get(&api, &path).await;
        let judged = match map {
            Err(error) if errors::is_not_found(&error) || errors::is_forbidden(&error) => {
                discovery::judge(&BTreeMap::new(), token, &arguments.pins)
            }
            Err(error) => {
                let server = &arguments.server;
                let why = || {
                    format!(
                        "cannot read cluster-info from {server}: check the URL and that the master is running"
                    )
                };
                return Err(error).with_context(why);
            }
            Ok(map) => {
                let data = serde_json::from_value(map["data"].clone()).unwrap_or_default();
                discovery::judge(&data, token, &arguments.pins)
            }
        };
        match judged {
            // A new token is signed with within moments.
            Err(discovery::DiscoveryError::Unknown(id)) if began.elapsed() < SIGNATURE_TIMEOUT => {
                if !is_told && began.elapsed() > REPORT_AFTER {
                    is_told = true;
                    complain(&format!(
                        "the cluster does not know the token {id} yet: waiting for up to {} seconds",
                        SIGNATURE_TIMEOUT.as_secs()
                    ));
                }
                sleep(POLL_INTERVAL).await;
            }
            judged => return Ok(judged?),
        }
    }
}

async fn get(api: &Client, path: &str) -> Result<Value, kube::Error> {
    let request = http::Request::get(path).body(Vec::new());
    api.request(request.map_err(kube::Error::HttpError)?).await
}

/// Takes what the other masters handed over. The store enters its members by itself when it starts:
/// its certificate is of the peers' authority.
async fn become_master(
    arguments: &JoinArguments,
    token: &Token,
    key: &BundleKey,
    api: &Client,
) -> Result<()> {
    let path = |name: &str| format!("/api/v1/namespaces/{SECRET_NAMESPACE}/secrets/{name}");
    let secret = match get(api, &path(&bundle_name(token))).await {
        // The token may be from an older release.
        Err(error) if errors::is_forbidden(&error) || errors::is_not_found(&error) => {
            get(api, &path(BUNDLE_SECRET)).await.map_err(|_| error)
        }
        secret => secret,
    };
    let secret = secret.context("cannot read the certificate bundle of this token: run `trireme token create --master` on a master")?;
    let sealed = secret["data"][BUNDLE_KEY].as_str().unwrap_or_default();
    let bundle = Bundle::open(&STANDARD.decode(sealed)?, key)?;
    let mut master = init::master(&arguments.machine)?.inheriting(&bundle.shared)?;
    let (kind, unit) = if arguments.witness {
        master.join_as_witness(&bundle)?;
        if !bundle.shared.has_encryption() {
            complain(
                "warning: the witness will hold all Secrets unencrypted: run `trireme secrets enable` on a master",
            );
        }
        ("witness", Unit::Witness)
    } else if arguments.read_replica {
        master
            .settings
            .extend(READ_REPLICA.map(|(key, value)| (key.into(), value.into())));
        master.join(&bundle)?;
        ("read replica", Unit::Master)
    } else {
        master.join(&bundle)?;
        ("master", Unit::Master)
    };
    let warnings = layout_warnings(&master.dir, arguments.witness, &bundle).await;
    for warning in warnings.unwrap_or_else(|error| vec![joining::unchecked(&error)]) {
        complain(&format!("warning: {warning}"));
    }
    say(&format!(
        "{} has joined as a {kind}. Start it with:\n{}",
        master.name,
        init::start_of(unit, &master.dir)?
    ));
    match &arguments.machine.kubeconfig {
        Some(path) => Ok(master.administrator()?.merge_into(path)?),
        None => Ok(()),
    }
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
    runtime: Option<&Path>,
    found: Found,
    api: &Client,
    seams: &Seams,
    tasks: &Tasks,
) -> Result<()> {
    let name = match &arguments.machine.name {
        Some(name) => name.clone(),
        None => init::node_name()?,
    };
    if let Some(why) = api::name::dns_1123_subdomain(&name).first() {
        bail!("{name:?} is not a valid node name ({why}): give another with --name");
    }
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
    certificate::obtain(&name, api, &certificate).await?;
    let entry = Entry {
        name: "trireme".into(),
        server: found.server,
        authority: found.authority,
        user: Credentials::File(certificate),
    };
    entry.merge_into(&way)?;
    // Who joins may not ask for the masters; a node may.
    let own = Config::kubeconfig(&way, None, &*seams.disk)?;
    let known = masters::look(&connect(&own, seams, tasks)?, &own.servers).await;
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
