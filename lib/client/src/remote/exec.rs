//! Credential plugins (`exec` in a kubeconfig). A credential is kept until it expires or a server rejects it.

use std::io::{self, IsTerminal as _};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use api::kubeconfig::Exec;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use http::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use seams::{Clock, Seams, lock};
use serde::Deserialize;
use serde_json::json;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use super::config::{self, TlsParts};
use super::{Config, ConfigError, Source};

/// Long enough for a login in a browser.
const RUN_TIMEOUT: Duration = Duration::from_secs(300);
/// The least time between runs.
const RUN_BACKOFF: Duration = Duration::from_secs(1);
const OUTPUT_MAX_BYTES: u64 = 1 << 20;

/// A run and when it ended. It is shared, so it survives a request that gives up.
type Run = Shared<BoxFuture<'static, (Instant, Result<Arc<Credential>, ConfigError>)>>;

pub(super) struct Plugin {
    exec: Exec,
    is_interactive: bool,
    /// The value of `KUBERNETES_EXEC_INFO`.
    info: String,
    clock: Arc<dyn Clock>,
    latest: Mutex<Option<Run>>,
    is_rejected: AtomicBool,
}

pub(super) struct Credential {
    pub(super) token: Option<String>,
    pub(super) certificate: Option<(Source, Source)>,
    expires: Option<SystemTime>,
}

impl Plugin {
    /// The plugin of a configuration, if it has one. It is not run yet.
    pub(super) fn of(config: &Config, seams: &Seams) -> Result<Option<Self>, ConfigError> {
        let Some(exec) = config.exec.clone() else {
            return Ok(None);
        };
        let is_interactive = exec.interactive_mode != "Never" && io::stdin().is_terminal();
        if exec.interactive_mode == "Always" && !is_interactive {
            return Err(ConfigError::new(
                "exec.interactiveMode is Always, but standard input is not a terminal",
            ));
        }
        let mut spec = json!({"interactive": is_interactive});
        if exec.provide_cluster_info {
            let ca = config.ca.as_ref().map(|ca| config::read(ca, &*seams.disk));
            spec["cluster"] = json!({
                "server": config.servers.first(),
                "tls-server-name": config.server_name,
                "insecure-skip-tls-verify": config.is_insecure,
                "certificate-authority-data": ca.transpose()?.map(|ca| STANDARD.encode(ca)),
                "proxy-url": config.proxy_url,
            });
        }
        let info = json!({"kind": "ExecCredential", "apiVersion": exec.api_version, "spec": spec});
        Ok(Some(Self {
            exec,
            is_interactive,
            info: info.to_string(),
            clock: seams.clock.clone(),
            latest: Mutex::default(),
            is_rejected: AtomicBool::new(false),
        }))
    }

    /// The current credential; the plugin is run if there is none.
    pub(super) async fn credential(&self) -> Result<Arc<Credential>, ConfigError> {
        let run = {
            let mut latest = lock(&self.latest);
            latest.take_if(|run| self.is_stale(run));
            latest.get_or_insert_with(|| self.start()).clone()
        };
        run.await.1
    }

    /// Notes that a server has rejected the credential.
    pub(super) fn reject(&self) {
        self.is_rejected.store(true, Ordering::Relaxed);
    }

    fn is_stale(&self, run: &Run) -> bool {
        let is_valid = |credential: &Arc<Credential>| {
            !self.is_rejected.load(Ordering::Relaxed)
                && credential.expires.is_none_or(|at| self.clock.wall() < at)
        };
        run.peek().is_some_and(|(ended, result)| {
            ended.elapsed() >= RUN_BACKOFF && !result.as_ref().is_ok_and(is_valid)
        })
    }

    fn start(&self) -> Run {
        self.is_rejected.store(false, Ordering::Relaxed);
        let exec = self.exec.clone();
        let mut command = Command::new(&exec.command);
        command
            .args(&exec.args)
            .envs(exec.env.iter().map(|one| (&one.name, &one.value)))
            .env("KUBERNETES_EXEC_INFO", &self.info)
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        if !self.is_interactive {
            command.stdin(Stdio::null());
        }
        let run = async move {
            let output = timeout(RUN_TIMEOUT, output(command, &exec)).await;
            let output = output.unwrap_or_else(|_| Err("timed out".into()));
            let credential =
                output.and_then(|output| Credential::parse(&output, &exec.api_version));
            let failed = |why| ConfigError::new(format!("exec plugin {}: {why}", exec.command));
            (Instant::now(), credential.map(Arc::new).map_err(failed))
        };
        run.boxed().shared()
    }
}

async fn output(mut command: Command, exec: &Exec) -> Result<Vec<u8>, String> {
    let mut child = command.spawn().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => format!("not found. {}", exec.install_hint)
            .trim()
            .to_string(),
        _ => error.to_string(),
    })?;
    let mut output = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        let read = stdout.take(OUTPUT_MAX_BYTES).read_to_end(&mut output).await;
        read.map_err(|error| error.to_string())?;
    }
    match child.wait().await.map_err(|error| error.to_string())? {
        status if status.success() => Ok(output),
        status => Err(format!("failed with {status}")),
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    token: String,
    client_certificate_data: String,
    client_key_data: String,
    expiration_timestamp: Option<String>,
}

impl Credential {
    fn parse(output: &[u8], api_version: &str) -> Result<Self, String> {
        let (doc, _) = api::codec::yaml::parse(output).map_err(|error| error.to_string())?;
        let root = doc.root();
        let is_expected =
            (root.text(&["kind"]), root.text(&["apiVersion"])) == ("ExecCredential", api_version);
        let status = root.get("status").filter(|_| is_expected);
        let status = status.ok_or_else(|| {
            format!("its output is not an ExecCredential of {api_version} with a status")
        })?;
        let (status, _) = api::config::with_unknown_fields::<Status>(status)
            .map_err(|error| error.to_string())?;
        let certificate = match (&*status.client_certificate_data, &*status.client_key_data) {
            ("", "") if status.token.is_empty() => {
                return Err("it returned no token and no certificate".into());
            }
            ("", "") => None,
            ("", _) | (_, "") => return Err("it returned only a certificate or only a key".into()),
            (chain, key) => Some((Source::Bytes(chain.into()), Source::Bytes(key.into()))),
        };
        let expires = status
            .expiration_timestamp
            .map(|text| text.parse::<jiff::Timestamp>());
        let expires = expires
            .transpose()
            .map_err(|error| format!("expirationTimestamp: {error}"))?;
        Ok(Self {
            token: Some(status.token).filter(|token| !token.is_empty()),
            certificate,
            expires: expires.map(SystemTime::from),
        })
    }

    /// Makes a request, and the connections from now on, show the credential.
    pub(super) fn apply(&self, headers: &mut HeaderMap, tls: &TlsParts) -> Result<(), ConfigError> {
        if let Some(token) = &self.token {
            let mut value =
                HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()).map_err(|_| {
                    ConfigError::new("the exec plugin's token is not a valid header value")
                })?;
            value.set_sensitive(true);
            headers.entry(AUTHORIZATION).or_insert(value);
        }
        self.certificate
            .as_ref()
            .map_or(Ok(()), |pair| tls.set_certificate(pair))
    }
}
