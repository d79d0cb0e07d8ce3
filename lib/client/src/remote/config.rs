//! Where servers are, whom to trust and what to show, also as kubeconfigs say it. Files are read again
//! from time to time: certificates and tokens are replaced while clients run.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use api::kubeconfig::Source;
use api::kubeconfig::{Connection, Exec, Kubeconfig};
use api::tls::{Authorities, Verifier};
use http::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use rustls_pki_types::ServerName;
use seams::{Disk, Seams, lock};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;

use super::Timings;
use super::exec::Plugin;

/// How old what was read from a file may become.
const REREAD: Duration = Duration::from_secs(5);

/// What is wrong with a configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

impl ConfigError {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}

pub(super) fn read(source: &Source, disk: &dyn Disk) -> Result<Vec<u8>, ConfigError> {
    match source {
        Source::Bytes(bytes) => Ok(bytes.clone()),
        Source::File(path) => {
            let read = disk.read_text(path).map(String::into_bytes);
            read.map_err(|error| ConfigError(format!("{}: {error}", path.display())))
        }
    }
}

/// How servers are reached.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Config {
    /// All API servers, each `https://HOST:PORT`.
    pub servers: Vec<String>,
    /// Authorities of servers, in PEM; without any, the machine's.
    pub ca: Option<Source>,
    /// A kubeconfig whose authorities are read again like a file, in the place of `ca`.
    pub ca_kubeconfig: Option<PathBuf>,
    /// Servers are trusted whatever they show.
    pub is_insecure: bool,
    /// The name that servers' certificates have, if it is not that of the URL.
    pub server_name: Option<String>,
    /// Certificate chain and key to show, in PEM.
    pub certificate: Option<(Source, Source)>,
    /// The bearer token to show.
    pub token: Option<Source>,
    /// Headers for every request: impersonation and basic authentication.
    pub headers: Vec<(String, String)>,
    /// The plugin that supplies a token or a certificate.
    pub exec: Option<Exec>,
    /// The HTTP or SOCKS5 proxy for all connections.
    pub proxy_url: Option<String>,
    /// How soon dead servers are noticed.
    pub timings: Timings,
    /// Extends the timings. All transports of this configuration share it.
    pub slack: super::Slack,
    /// Whether it watches for new masters even while it knows three, besides polling once a minute.
    pub discovers_eagerly: bool,
}

impl Config {
    /// The current context of a kubeconfig, or another one, with the one server that it names.
    ///
    /// # Errors
    ///
    /// If the file cannot be read or makes no sense.
    pub fn kubeconfig(
        path: &Path,
        context: Option<&str>,
        disk: &dyn Disk,
    ) -> Result<Self, ConfigError> {
        let file = Kubeconfig::load(&[path.to_path_buf()], |path| disk.read(path));
        let connection = file
            .map_err(|error| ConfigError(error.to_string()))?
            .connection(context);
        let connection =
            connection.map_err(|why| ConfigError(format!("{}: {why}", path.display())))?;
        Ok(connection.into())
    }

    /// The same, with the credentials of its plugin instead of the plugin: for commands that end before those expire,
    /// and whose requests have less time than a login may take.
    ///
    /// # Errors
    ///
    /// If the plugin fails.
    pub async fn logged_in(mut self, seams: &Seams) -> Result<Self, ConfigError> {
        if let Some(plugin) = Plugin::of(&self, seams)? {
            let credential = plugin.credential().await?;
            self.token = credential
                .token
                .clone()
                .map(|token| Source::Bytes(token.into()));
            self.certificate.clone_from(&credential.certificate);
            self.exec = None;
        }
        Ok(self)
    }

    /// The same servers, shown nothing.
    pub fn without_credentials(&self) -> Self {
        Self {
            certificate: None,
            token: None,
            headers: Vec::new(),
            exec: None,
            ..self.clone()
        }
    }
}

impl From<Connection> for Config {
    fn from(connection: Connection) -> Self {
        Self {
            servers: vec![connection.server],
            ca: connection.ca,
            ca_kubeconfig: None,
            is_insecure: connection.is_insecure,
            server_name: connection.server_name,
            certificate: connection.certificate,
            token: connection.token,
            headers: connection.headers,
            exec: connection.exec,
            proxy_url: connection.proxy_url,
            timings: Timings::default(),
            slack: super::Slack::default(),
            discovers_eagerly: false,
        }
    }
}

/// What is shown in headers.
pub(super) struct Credentials {
    headers: HeaderMap,
    token: Option<Source>,
    disk: Arc<dyn Disk>,
    state: Mutex<Option<(Instant, HeaderValue)>>,
}

impl Credentials {
    pub(super) fn new(config: &Config, seams: &Seams) -> Result<Self, ConfigError> {
        let mut headers = HeaderMap::new();
        for (name, value) in &config.headers {
            let header = HeaderName::try_from(name)
                .ok()
                .zip(HeaderValue::from_bytes(value.as_bytes()).ok());
            let (name, mut value) =
                header.ok_or_else(|| ConfigError(format!("{name} is not a valid header")))?;
            value.set_sensitive(name == AUTHORIZATION);
            headers.append(name, value);
        }
        let credentials = Self {
            headers,
            token: config.token.clone(),
            disk: seams.disk.clone(),
            state: Mutex::default(),
        };
        if credentials.token.is_some() {
            *lock(&credentials.state) = Some((Instant::now(), credentials.read()?));
        }
        Ok(credentials)
    }

    fn read(&self) -> Result<HeaderValue, ConfigError> {
        let token = self.token.as_ref().map(|token| read(token, &*self.disk));
        let token = token.transpose()?.unwrap_or_default();
        let token = String::from_utf8_lossy(&token);
        let value = HeaderValue::from_bytes(format!("Bearer {}", token.trim()).as_bytes());
        let mut value =
            value.map_err(|_| ConfigError::new("the bearer token is not a valid header value"))?;
        value.set_sensitive(true);
        Ok(value)
    }

    /// Adds the headers that the request does not have itself. Its own impersonation replaces all of ours.
    pub(super) fn add_to(&self, headers: &mut HeaderMap) {
        let authorization = self
            .authorization()
            .or_else(|| self.headers.get(AUTHORIZATION).cloned());
        if let Some(authorization) = authorization {
            headers.entry(AUTHORIZATION).or_insert(authorization);
        }
        if !self.headers.is_empty() && !headers.contains_key("impersonate-user") {
            for (name, value) in self
                .headers
                .iter()
                .filter(|(name, _)| *name != AUTHORIZATION)
            {
                headers.append(name, value.clone());
            }
        }
    }

    /// The header that says who asks. A file that cannot be read now may be later.
    fn authorization(&self) -> Option<HeaderValue> {
        self.token.as_ref()?;
        let mut state = lock(&self.state);
        if state
            .as_ref()
            .is_none_or(|(read, _)| read.elapsed() >= REREAD)
        {
            match self.read() {
                Ok(value) => *state = Some((Instant::now(), value)),
                Err(error) => tracing::warn!(%error, "cannot reload the token file"),
            }
        }
        state.as_ref().map(|(_, value)| value.clone())
    }
}

/// What TLS connections are made with.
pub(super) struct TlsParts {
    config: Config,
    /// The certificate and key of a plugin, which replace those of the configuration.
    issued: Mutex<Option<(Source, Source)>>,
    disk: Arc<dyn Disk>,
    state: Mutex<Option<Tls>>,
}

struct Tls {
    read: Instant,
    bytes: [Vec<u8>; 3],
    connector: TlsConnector,
    generation: usize,
}

impl TlsParts {
    pub(super) fn new(config: &Config, seams: &Seams) -> Self {
        Self {
            config: config.clone(),
            issued: Mutex::default(),
            disk: seams.disk.clone(),
            state: Mutex::default(),
        }
    }

    /// Makes connections; with what files say now, if they were not read for a while.
    pub(super) fn connector(&self) -> Result<TlsConnector, ConfigError> {
        let mut state = lock(&self.state);
        if let Some(tls) = &*state
            && tls.read.elapsed() < REREAD
        {
            return Ok(tls.connector.clone());
        }
        match self.read(state.as_ref()) {
            Ok(tls) => {
                let connector = tls.connector.clone();
                *state = Some(tls);
                Ok(connector)
            }
            Err(error) => match &mut *state {
                Some(tls) => {
                    tracing::warn!(%error, "cannot reload the client's certificates");
                    tls.read = Instant::now();
                    Ok(tls.connector.clone())
                }
                None => Err(error),
            },
        }
    }

    /// Makes new connections show a plugin's certificate.
    pub(super) fn set_certificate(
        &self,
        certificate: &(Source, Source),
    ) -> Result<(), ConfigError> {
        let mut state = lock(&self.state);
        let before = lock(&self.issued).replace(certificate.clone());
        if before.as_ref() == Some(certificate) {
            return Ok(());
        }
        let tls = self
            .read(state.as_ref())
            .inspect_err(|_| *lock(&self.issued) = before)?;
        *state = Some(tls);
        Ok(())
    }

    /// Changes when the certificates do.
    pub(super) fn generation(&self) -> usize {
        // An error was told when it occurred.
        let _ = self.connector();
        lock(&self.state).as_ref().map_or(0, |tls| tls.generation)
    }

    pub(super) fn for_server(
        &self,
        host: &str,
    ) -> Result<(TlsConnector, ServerName<'static>), ConfigError> {
        let name = self.config.server_name.as_deref().unwrap_or(host);
        let name = name
            .trim_start_matches('[')
            .trim_end_matches(']')
            .to_string();
        let name = ServerName::try_from(name);
        let name = name.map_err(|error| ConfigError(format!("{host}: {error}")))?;
        Ok((self.connector()?, name))
    }

    fn read(&self, old: Option<&Tls>) -> Result<Tls, ConfigError> {
        let read = |source: Option<&Source>| match source {
            Some(source) => read(source, &*self.disk),
            None => Ok(Vec::new()),
        };
        let issued = lock(&self.issued).clone();
        let certificate = issued.as_ref().or(self.config.certificate.as_ref());
        let ca = match &self.config.ca_kubeconfig {
            Some(path) => Config::kubeconfig(path, None, &*self.disk)?.ca,
            None => None,
        };
        let bytes = [
            read(ca.as_ref().or(self.config.ca.as_ref()))?,
            read(certificate.map(|(certificate, _)| certificate))?,
            read(certificate.map(|(_, key)| key))?,
        ];
        // As after a failed copy. It would select the machine's authorities.
        if let Some(Source::File(path)) = ca.as_ref().or(self.config.ca.as_ref())
            && bytes[0].is_empty()
        {
            return Err(ConfigError(format!(
                "{}: the file is empty",
                path.display()
            )));
        }
        if let Some(old) = old.filter(|old| old.bytes == bytes) {
            return Ok(Tls {
                read: Instant::now(),
                bytes,
                connector: old.connector.clone(),
                generation: old.generation,
            });
        }
        let connector = connector(&bytes, self.config.is_insecure)?;
        Ok(Tls {
            read: Instant::now(),
            bytes,
            connector,
            generation: old.map_or(0, |old| old.generation + 1),
        })
    }
}

fn connector(
    [ca, certificate, key]: &[Vec<u8>; 3],
    is_insecure: bool,
) -> Result<TlsConnector, ConfigError> {
    let trusting = |authorities| Verifier::new(Arc::new(authorities));
    let verifier = match (is_insecure, ca.is_empty()) {
        (true, _) => Verifier::any_certificate(),
        (false, true) => trusting(Authorities::new(
            rustls_native_certs::load_native_certs().certs,
        )),
        (false, false) => trusting(Authorities::from_pem(ca).map_err(ConfigError)?),
    };
    let certificate = (!certificate.is_empty()).then_some((&certificate[..], &key[..]));
    let mut config = api::tls::client_config(verifier, certificate).map_err(ConfigError)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(TlsConnector::from(Arc::new(config)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "current-context: b\ncontexts:\n- {name: a, context: {cluster: x, user: x}}\n\
        - {name: b, context: {cluster: w, user: w}}\nclusters:\n- {name: x, cluster: {server: \"https://x:1\"}}\n\
        - {name: w, cluster: {server: \"https://y:2\", certificate-authority: ca.crt, tls-server-name: z}}\n\
        users:\n- {name: w, user: {tokenFile: t, client-certificate-data: YQ==, client-key: k}}\n\
        - {name: x, user: {token: secret}}\n";

    #[test]
    fn an_empty_ca_file_is_an_error() {
        let (dir, seams) = (tempfile::tempdir().unwrap(), Seams::real());
        let path = dir.path().join("ca.crt");
        seams.disk.write_atomic(&path, b"").unwrap();
        let config = Config {
            ca: Some(Source::File(path)),
            ..Config::default()
        };
        let error = TlsParts::new(&config, &seams).connector().err().unwrap();
        assert!(error.to_string().contains("ca.crt: the file is empty"));
    }

    #[test]
    fn a_kubeconfig_says_where_and_who() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let disk = seams::RealDisk;
        disk.write_atomic(&path, FILE.as_bytes()).unwrap();
        let file = |name: &str| Source::File(dir.path().join(name));
        let config = Config::kubeconfig(&path, None, &disk).unwrap();
        let wanted = Config {
            servers: vec!["https://y:2".to_string()],
            ca: Some(file("ca.crt")),
            server_name: Some("z".to_string()),
            certificate: Some((Source::Bytes(b"a".to_vec()), file("k"))),
            token: Some(file("t")),
            ..Config::default()
        };
        assert_eq!(config, wanted);
        let config = Config::kubeconfig(&path, Some("a"), &disk).unwrap();
        assert_eq!(config.token, Some(Source::Bytes(b"secret".to_vec())));
        assert!(Config::kubeconfig(&path, Some("c"), &disk).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_token_is_shown_once_the_file_has_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        let seams = Seams::real();
        let write = |token: &str| seams.disk.write_atomic(&path, token.as_bytes()).unwrap();
        write("one\n");
        let config = Config {
            token: Some(Source::File(path.clone())),
            ..Config::default()
        };
        let credentials = Credentials::new(&config, &seams).unwrap();
        let shown = || credentials.authorization().unwrap();
        assert_eq!(shown(), "Bearer one");
        write("two\n");
        assert_eq!(shown(), "Bearer one");
        tokio::time::advance(REREAD).await;
        assert_eq!(shown(), "Bearer two");
        seams.disk.remove_file(&path).unwrap();
        tokio::time::advance(REREAD).await;
        assert_eq!(shown(), "Bearer two");
    }
}
