//! `trireme token`: the tokens with which machines join.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use client::bootstrap_token::{
    Remaining, SECRET_NAMESPACE, SECRET_PREFIX, SECRET_TYPE, Token, TokenSecret,
};
use client::{View, clock};
use deploy::join::bundle::{Bundle, BundleKey};
use deploy::join::discovery::Pin;
use deploy::join::objects;
use deploy::join::secret::JoinSecret;
use deploy::master::address::PLACEHOLDER;
use deploy::master::local_kubeconfig;
use jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, Client};
use seams::Seams;
use serde_json::{Value, json};
use services::join::{apply, publish, register, revoke};

use crate::base::access::Cluster;
use crate::base::output::{print_data, say, table};
use crate::base::this_master::ThisMaster;
use crate::base::units::size;
use crate::cli::{Format, TokenArguments, TokenCommand};
use crate::commands::discovery::read_secret;

/// Nobody joins faster: whoever asks for less forgot the unit.
const TTL_MIN: Duration = Duration::from_secs(60);
/// The lifetime of a token, as in kubeadm.
const TTL_DEFAULT: Duration = Duration::from_secs(24 * 3600);
/// How long the local API server may take to report its settings.
const FLAGS_TIMEOUT: Duration = Duration::from_secs(10);
const UNREADABLE: &str = "cannot collect the settings and files that a new master needs";

/// Runs the command.
pub(crate) async fn run(arguments: TokenArguments) -> Result<()> {
    let dir = &arguments.dir;
    let kubeconfig = arguments.kubeconfig;
    let kubeconfig = kubeconfig.unwrap_or_else(|| local_kubeconfig(dir));
    let open = async || {
        let cluster = Cluster::open(std::slice::from_ref(&kubeconfig), None).await;
        cluster.context("run this on a master, or pass --kubeconfig")
    };
    match arguments.action {
        TokenCommand::Create {
            ttl,
            secret_file,
            description,
            master,
        } => {
            if let Some(ttl) = ttl.filter(|ttl| !ttl.0.is_zero() && ttl.0 < TTL_MIN) {
                bail!("--ttl is {ttl}: use at least 1m, such as 2h, or 0 for no expiry");
            }
            let secret = secret_file.as_deref().map(read_secret).transpose()?;
            let cluster = open().await?;
            let (client, authority) = (cluster.client()?, cluster.authority()?);
            let authority = authority.with_context(|| {
                format!("{} has no certificate authority", kubeconfig.display())
            })?;
            let Some(secret) = secret else {
                let ttl = ttl.map_or(TTL_DEFAULT, |ttl| ttl.0);
                let bundle_of = master.then_some(dir.as_path());
                return create(&cluster, &client, &authority, ttl, &description, bundle_of).await;
            };
            let own = crate::base::client::Client::new(&ThisMaster::open(dir)?.connection())?;
            let expiration = expiration(&cluster, ttl.map_or(Duration::ZERO, |ttl| ttl.0));
            let registration = secret.registration(master);
            let token = register(
                &client,
                &own.store,
                &registration,
                &description,
                &expiration,
            )
            .await?;
            publish(&client, cluster.server(), &authority, &[token]).await?;
            let (purpose, id) = (objects::purpose(master), &secret.token().id);
            say(&format!("The {purpose} is registered as {id}."));
            Ok(())
        }
        TokenCommand::Generate => print_data(&JoinSecret::generate(&*Seams::real().rng)),
        TokenCommand::List { output } => {
            let cluster = open().await?;
            list(
                &cluster.client()?,
                clock::now(&*cluster.seams.clock),
                output,
            )
            .await
        }
        TokenCommand::Delete { tokens } => delete(&open().await?.client()?, &tokens).await,
    }
}

fn secrets(client: &Client) -> Api<TokenSecret> {
    Api::namespaced(client.clone(), SECRET_NAMESPACE)
}

/// The end of a lifetime that starts now, in RFC 3339; empty for no expiry.
fn expiration(cluster: &Cluster, ttl: Duration) -> String {
    match ttl.is_zero() {
        true => String::new(),
        false => (clock::now(&*cluster.seams.clock) + ttl)
            .strftime("%Y-%m-%dT%H:%M:%SZ")
            .to_string(),
    }
}

async fn create(
    cluster: &Cluster,
    client: &Client,
    authority: &[u8],
    ttl: Duration,
    description: &str,
    bundle_of: Option<&Path>,
) -> Result<()> {
    // Read first: a token without its bundle would be of no use.
    let bundle = match bundle_of {
        Some(dir) => Some(bundle(cluster, &ThisMaster::open(dir)?).await?),
        None => None,
    };
    let token = Token::generate(&*cluster.seams.rng);
    let secret = objects::token(&token, description, &expiration(cluster, ttl));
    let secret = apply(client, &secret).await?;
    publish(
        client,
        cluster.server(),
        authority,
        std::slice::from_ref(&token),
    )
    .await?;
    let mut command = format!("trireme join {} --token {token}", cluster.server());
    for pin in Pin::of(authority) {
        command.push_str(&format!(" --pin {pin}"));
    }
    if let Some(bundle) = bundle {
        let key = upload(cluster, client, &bundle, &token, &secret).await?;
        command.push_str(&format!(" --address {PLACEHOLDER} --certificate-key {key}"));
    }
    say(&command);
    Ok(())
}

/// Collects the bundle for a joining master.
async fn bundle(cluster: &Cluster, master: &ThisMaster) -> Result<Bundle> {
    const FLAGS: &str = "application/json;as=Flagz;v=v1beta1;g=config.k8s.io";
    let client = crate::base::client::Client::new(&master.connection())?;
    let members = client.members().await?;
    let settings = &master.config.api;
    let url = settings.advertise_api_urls.first();
    let url = url.unwrap_or(&settings.listen_api_url).to_string();
    let request = http::Request::get("/flagz").header(http::header::ACCEPT, FLAGS);
    let server = cluster.of_one(&url, FLAGS_TIMEOUT)?;
    let running = server.request::<Value>(request.body(Vec::new())?).await;
    let running = running.with_context(|| format!("cannot read the settings of {url}"))?;
    let running = serde_json::from_value(running["flags"].clone()).context(UNREADABLE)?;
    let mut bundle = Bundle::collect(&master.dir, members, &running).context(UNREADABLE)?;
    bundle.level = raft_store::release::level(&client.store).await?;
    Ok(bundle)
}

/// Stores the bundle for as long as the token exists. Returns the key that opens it.
async fn upload(
    cluster: &Cluster,
    client: &Client,
    bundle: &Bundle,
    token: &Token,
    secret: &Value,
) -> Result<BundleKey> {
    let rng = &*cluster.seams.rng;
    let key = BundleKey::generate(rng);
    let sealed = bundle.seal(&key)?;
    let uid = secret["metadata"]["uid"].as_str().unwrap_or_default();
    for object in objects::bundle(&sealed, token, uid) {
        if let Err(error) = apply(client, &object).await {
            // Nobody has seen the token; if this fails too, it expires.
            let _ = revoke(client, &token.id).await;
            let size = size(sealed.len().try_into()?);
            return Err(error.context(format!(
                "cannot upload the masters' shared settings and files ({size})"
            )));
        }
    }
    Ok(key)
}

async fn list(client: &Client, now: Timestamp, output: Format) -> Result<()> {
    let params = ListParams::default().fields(&format!("type={SECRET_TYPE}"));
    let all = secrets(client).list(&params).await?;
    let rows: Vec<Vec<String>> = all.items.iter().map(|secret| row(secret, now)).collect();
    if let Format::Json = output {
        let rows: Vec<Value> = rows
            .iter()
            .map(|row| json!({"id": row[0], "remaining": row[1], "description": row[2]}))
            .collect();
        say(&serde_json::to_string_pretty(&rows)?);
        return Ok(());
    }
    say(&table(&["ID", "REMAINING", "DESCRIPTION"], &rows));
    Ok(())
}

fn row(secret: &TokenSecret, now: Timestamp) -> Vec<String> {
    let id = secret.name().trim_start_matches(SECRET_PREFIX);
    let remaining = match secret.remaining(now) {
        Remaining::Always => "for ever".to_string(),
        Remaining::Nothing => "ended".to_string(),
        Remaining::For(rest) => format!("{}h{}m", rest.as_secs() / 3600, rest.as_secs() / 60 % 60),
    };
    vec![id.to_string(), remaining, secret.data.description.0.clone()]
}

async fn delete(client: &Client, tokens: &[String]) -> Result<()> {
    for token in tokens {
        let id = token.split('.').next().unwrap_or_default();
        let revoked = revoke(client, id).await;
        if !revoked.with_context(|| format!("cannot delete the token {id}"))? {
            bail!("there is no token {id}");
        }
        say(&format!("{id} is deleted"));
    }
    Ok(())
}
