//! `trireme token`: the tokens with which machines join.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use client::bootstrap_token::{
    CLUSTER_INFO, CLUSTER_INFO_NAMESPACE, KUBECONFIG_KEY, Remaining, SECRET_NAMESPACE,
    SECRET_PREFIX, SECRET_TYPE, Token, TokenSecret,
};
use client::{View, clock, errors};
use deploy::config::{self, ApiConfig};
use deploy::join::bundle::{Bundle, BundleKey};
use deploy::join::discovery::Pin;
use deploy::join::objects::{self, Object};
use deploy::kubeconfig::{Credentials, Entry};
use deploy::master::address::PLACEHOLDER;
use deploy::master::shared::LOCAL_SETTINGS;
use deploy::master::{Shared, local_kubeconfig};
use jiff::Timestamp;
use kube::api::{DeleteParams, ListParams};
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::base::access::Cluster;
use crate::base::output::{say, table};
use crate::base::this_master::ThisMaster;
use crate::base::units::size;
use crate::cli::{Format, TokenArguments, TokenCommand};

/// Nobody joins faster: whoever asks for less forgot the unit.
const TTL_MIN: Duration = Duration::from_secs(60);
/// How long the local API server may take to report its settings.
const FLAGS_TIMEOUT: Duration = Duration::from_secs(10);
/// What tells this program's writes from others.
const FIELD_MANAGER: &str = "trireme";
const UNREADABLE: &str = "cannot collect the settings and files that a new master needs";

/// Runs the command.
pub(crate) async fn run(arguments: TokenArguments) -> Result<()> {
    let dir = &arguments.dir;
    let kubeconfig = arguments.kubeconfig;
    let kubeconfig = kubeconfig.unwrap_or_else(|| local_kubeconfig(dir));
    let cluster = Cluster::open(std::slice::from_ref(&kubeconfig), None).await;
    let cluster = cluster.context("run this on a master, or pass --kubeconfig")?;
    let client = cluster.client()?;
    match arguments.action {
        TokenCommand::Create {
            ttl,
            description,
            master,
        } => {
            if !ttl.0.is_zero() && ttl.0 < TTL_MIN {
                bail!("--ttl is {ttl}: use at least 1m, such as 2h, or 0 for no expiry");
            }
            let authority = cluster.authority()?;
            let authority = authority.with_context(|| {
                format!("{} has no certificate authority", kubeconfig.display())
            })?;
            let bundle_of = master.then_some(dir.as_path());
            create(&cluster, &client, authority, ttl.0, &description, bundle_of).await
        }
        TokenCommand::List { output } => {
            let now = clock::now(&*cluster.seams.clock);
            list(&client, now, output).await
        }
        TokenCommand::Delete { tokens } => delete(&client, &tokens).await,
    }
}

fn secrets(client: &Client) -> Api<TokenSecret> {
    Api::namespaced(client.clone(), SECRET_NAMESPACE)
}

/// Brings an object to what it should be.
async fn apply(client: &Client, object: &Object) -> Result<Value> {
    let path = format!(
        "{}/{}?fieldManager={FIELD_MANAGER}&force=true",
        object.collection,
        object.name().replace(':', "%3A"),
    );
    let request = http::Request::patch(path)
        .header(http::header::CONTENT_TYPE, "application/apply-patch+yaml")
        .body(serde_json::to_vec(&object.object)?)?;
    let applied = client.request::<Value>(request).await;
    applied.with_context(|| format!("cannot apply {} {}", object.object["kind"], object.name()))
}

async fn create(
    cluster: &Cluster,
    client: &Client,
    authority: Vec<u8>,
    ttl: Duration,
    description: &str,
    bundle_of: Option<&Path>,
) -> Result<()> {
    let published = Entry {
        name: "trireme".into(),
        server: cluster.server().into(),
        authority,
        user: Credentials::Nobody,
    };
    // Read first: a token without its bundle would be of no use.
    let bundle = match bundle_of {
        Some(dir) => Some(bundle(cluster, &ThisMaster::open(dir)?).await?),
        None => None,
    };
    drop_stale_signatures(client, &published.text()).await?;
    for object in objects::of_cluster(&published.text()) {
        apply(client, &object).await?;
    }
    let token = Token::generate(&*cluster.seams.rng);
    let expiration = match ttl.is_zero() {
        true => String::new(),
        false => (clock::now(&*cluster.seams.clock) + ttl)
            .strftime("%Y-%m-%dT%H:%M:%SZ")
            .to_string(),
    };
    let secret = objects::token(&token, description, &expiration);
    let secret = apply(client, &secret).await?;
    let mut command = format!("trireme join {} --token {token}", published.server);
    for pin in Pin::of(&published.authority) {
        command.push_str(&format!(" --pin {pin}"));
    }
    if let Some(bundle) = bundle {
        let key = upload(cluster, client, &bundle, &token, &secret).await?;
        command.push_str(&format!(" --address {PLACEHOLDER} --certificate-key {key}"));
    }
    say(&command);
    Ok(())
}

/// Replaces the kubeconfig in `cluster-info`, if it differs, and its signatures in one write. A machine that joins with
/// an earlier token then waits for the new signature, instead of taking the old one for a forgery.
async fn drop_stale_signatures(client: &Client, kubeconfig: &str) -> Result<()> {
    let path = format!("/api/v1/namespaces/{CLUSTER_INFO_NAMESPACE}/configmaps/{CLUSTER_INFO}");
    let request = http::Request::get(&path).body(Vec::new())?;
    let info = match client.request::<Value>(request).await {
        Err(error) if errors::is_not_found(&error) => return Ok(()),
        info => info.context("cannot read cluster-info")?,
    };
    if info["data"][KUBECONFIG_KEY] == kubeconfig {
        return Ok(());
    }
    let patch = json!([{"op": "add", "path": "/data", "value": {KUBECONFIG_KEY: kubeconfig}}]);
    let request = http::Request::patch(path)
        .header(http::header::CONTENT_TYPE, "application/json-patch+json")
        .body(serde_json::to_vec(&patch)?)?;
    let patched = client.request::<Value>(request).await;
    patched.map(drop).context("cannot update cluster-info")
}

/// Collects the bundle for a joining master.
async fn bundle(cluster: &Cluster, master: &ThisMaster) -> Result<Bundle> {
    let mut members = crate::base::client::Client::new(&master.connection())?
        .members()
        .await?;
    // A member that was added and has not started may be the one that joins.
    members.retain(|member| !member.name.is_empty());
    let mut shared = Shared::read(&master.dir).context(UNREADABLE)?;
    for (key, value) in flags(cluster, master).await? {
        shared.set(&key, value.into()).context(UNREADABLE)?;
    }
    Ok(Bundle {
        names: members.iter().map(|member| member.name.clone()).collect(),
        client_urls: members
            .iter()
            .flat_map(|member| member.client_ur_ls.clone())
            .collect(),
        peer_urls: members
            .into_iter()
            .flat_map(|member| member.peer_ur_ls)
            .collect(),
        shared,
    })
}

/// The shared settings that the running API server has from flags instead of from the master's files.
async fn flags(cluster: &Cluster, master: &ThisMaster) -> Result<Vec<(String, String)>> {
    const FLAGS: &str = "application/json;as=Flagz;v=v1beta1;g=config.k8s.io";
    let mut settings = master.config.api.clone();
    let url = settings.advertise_api_urls.first();
    let url = url.unwrap_or(&settings.listen_api_url).to_string();
    let request = http::Request::get("/flagz").header(http::header::ACCEPT, FLAGS);
    let server = cluster.of_one(&url, FLAGS_TIMEOUT)?;
    let running = server.request::<Value>(request.body(Vec::new())?).await;
    let running = running.with_context(|| format!("cannot read the settings of {url}"))?;
    // The server does the same when it starts. If that fails, it runs without.
    let _ = deploy::pki::front_proxy::complete(&mut settings);
    let defaults: HashMap<_, _> = config::listed(&ApiConfig::default()).into_iter().collect();
    let from_flag = |(key, in_file): (String, String)| {
        let value = running["flags"][&key].as_str()?.to_string();
        let is_flag = value != in_file && defaults.get(&key) != Some(&value);
        (is_flag && !LOCAL_SETTINGS.contains(&key.as_str())).then_some((key, value))
    };
    Ok(config::listed(&settings)
        .into_iter()
        .filter_map(from_flag)
        .collect())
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
            let _ = secrets(client)
                .delete(&token.secret_name(), &DeleteParams::default())
                .await;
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
        let name = format!("{SECRET_PREFIX}{id}");
        match secrets(client)
            .delete(&name, &DeleteParams::default())
            .await
        {
            Err(error) if errors::is_not_found(&error) => bail!("there is no token {id}"),
            other => other
                .map(drop)
                .with_context(|| format!("cannot delete the token {id}"))?,
        }
        say(&format!("{id} is deleted"));
    }
    Ok(())
}
