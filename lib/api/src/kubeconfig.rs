//! Kubeconfigs, as kubectl reads and merges them. [`Kubeconfig::connection`] resolves one context; a caller that
//! cannot do something that it asks for must reject it by name.

mod file;
mod masters;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use file::{Cluster, Context, File, User};
pub use file::{Exec, Variable};
pub use masters::{Server, master_entry};

use crate::codec::yaml;
use crate::config::{self, Base64, ConfigError};
use crate::url::Url;
use crate::values::base64;

/// Bytes that stand in the configuration, or in a file that it names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// The bytes.
    Bytes(Vec<u8>),
    /// The file.
    File(PathBuf),
}

/// How to reach the cluster of one context.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Connection {
    /// The server's URL, without a user or password: it is shown and logged.
    pub server: String,
    /// The context's namespace.
    pub namespace: Option<String>,
    /// The CA bundle in PEM; without one, the machine's authorities count.
    pub ca: Option<Source>,
    /// The server's certificate is not verified.
    pub is_insecure: bool,
    /// The name in the server's certificate, if it is not that of the URL.
    pub server_name: Option<String>,
    /// The proxy for all requests.
    pub proxy_url: Option<String>,
    /// The client's certificate chain and key, in PEM.
    pub certificate: Option<(Source, Source)>,
    /// The bearer token.
    pub token: Option<Source>,
    /// Headers for every request: impersonation and basic authentication.
    pub headers: Vec<(String, String)>,
    /// The credential plugin, if the user has no other credentials.
    pub exec: Option<Exec>,
}

/// One kubeconfig, or several merged.
#[derive(Debug, Default)]
pub struct Kubeconfig {
    current_context: String,
    clusters: Vec<(String, Cluster)>,
    users: Vec<(String, User)>,
    contexts: Vec<(String, Context)>,
}

impl Kubeconfig {
    /// Parses one file. Relative paths in it start at `directory`. Unknown fields are ignored, as by kubectl.
    ///
    /// # Errors
    ///
    /// If it is malformed, has a value of the wrong type, or has two entries of one name.
    pub fn parse(input: &[u8], directory: &Path) -> Result<Self, ConfigError> {
        let (doc, _) = yaml::parse(input).map_err(ConfigError::new)?;
        let (file, _) = config::with_unknown_fields::<File>(doc.root())?;
        file.resolve(directory)
    }

    /// Reads and merges files as kubectl does those of `KUBECONFIG`: the first to define a name or the current
    /// context wins, and missing files are skipped.
    ///
    /// # Errors
    ///
    /// If a file cannot be read or parsed, or all are missing. The error names the file.
    pub fn load(
        paths: &[PathBuf],
        read: impl Fn(&Path) -> io::Result<Vec<u8>>,
    ) -> Result<Self, ConfigError> {
        let (mut merged, mut missing) = (Self::default(), Vec::new());
        for path in paths {
            let named = |why: &dyn std::fmt::Display| {
                ConfigError::new(format!("{}: {why}", path.display()))
            };
            let file = match read(path) {
                Ok(bytes) => Self::parse(&bytes, path.parent().unwrap_or(Path::new(""))),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    missing.push(named(&error));
                    continue;
                }
                Err(error) => Err(ConfigError::new(error)),
            };
            merged.merge(file.map_err(|error| named(&error))?);
        }
        match missing.first() {
            Some(error) if missing.len() == paths.len() => Err(error.clone()),
            _ => Ok(merged),
        }
    }

    /// The connection of a context, or of the current one.
    ///
    /// # Errors
    ///
    /// If the context or its cluster is missing, or fields contradict each other or are unsupported.
    pub fn connection(&self, context: Option<&str>) -> Result<Connection, ConfigError> {
        let (context, cluster) = self.select(context)?;
        let mut connection = connect(cluster)
            .map_err(|why| ConfigError::new(format!("cluster {:?}: {why}", context.cluster)))?;
        connection.namespace = non_empty(&context.namespace);
        if let Some(user) = find(&self.users, &context.user) {
            authenticate(&mut connection, user, cluster)
                .map_err(|why| ConfigError::new(format!("user {:?}: {why}", context.user)))?;
        }
        if !connection.server.contains("://") {
            let is_tls = connection.ca.is_some()
                || connection.certificate.is_some()
                || connection.is_insecure;
            connection
                .server
                .insert_str(0, if is_tls { "https://" } else { "http://" });
        }
        if let Ok(Url {
            user: Some(user), ..
        }) = Url::parse(&connection.server)
        {
            connection.server = connection.server.replacen(&format!("//{user}@"), "//", 1);
        }
        Ok(connection)
    }

    /// The connection to the first cluster, without credentials: `cluster-info` has one cluster and no context.
    ///
    /// # Errors
    ///
    /// If there is no cluster, or its fields contradict each other.
    pub fn first_cluster(&self) -> Result<Connection, ConfigError> {
        let (_, cluster) = self
            .clusters
            .first()
            .ok_or_else(|| ConfigError::new("there is no cluster"))?;
        connect(cluster).map_err(ConfigError::new)
    }

    /// The credentials of every user, by name. The connections have no server.
    ///
    /// # Errors
    ///
    /// If a user's fields contradict each other or are unsupported.
    pub fn users(&self) -> Result<Vec<(String, Connection)>, ConfigError> {
        let of_user = |(name, user): &(String, User)| {
            let mut connection = Connection::default();
            authenticate(&mut connection, user, &Cluster::default())
                .map_err(|why| ConfigError::new(format!("user {name:?}: {why}")))?;
            Ok((name.clone(), connection))
        };
        self.users.iter().map(of_user).collect()
    }

    /// The user of the current context; empty if there is none.
    pub fn current_user(&self) -> &str {
        find(&self.contexts, &self.current_context).map_or("", |context| &context.user)
    }

    fn merge(&mut self, other: Self) {
        fn add<T>(known: &mut Vec<(String, T)>, mut more: Vec<(String, T)>) {
            more.retain(|(name, _)| find(known, name).is_none());
            known.append(&mut more);
        }
        if self.current_context.is_empty() {
            self.current_context = other.current_context;
        }
        add(&mut self.clusters, other.clusters);
        add(&mut self.users, other.users);
        add(&mut self.contexts, other.contexts);
    }

    fn select(&self, name: Option<&str>) -> Result<(Context, &Cluster), ConfigError> {
        let name = name.unwrap_or(&self.current_context);
        // Without any context, the cluster and the user without a name count.
        let context = find(&self.contexts, name).cloned();
        let context = context.or_else(|| name.is_empty().then(Context::default));
        let context =
            context.ok_or_else(|| ConfigError::new(format!("there is no context {name:?}")))?;
        match find(&self.clusters, &context.cluster) {
            Some(cluster) => Ok((context, cluster)),
            None if name.is_empty() => Err(ConfigError::new("current-context is not set")),
            None => Err(ConfigError::new(format!(
                "the context {name:?} has no cluster"
            ))),
        }
    }
}

fn connect(cluster: &Cluster) -> Result<Connection, String> {
    let (data, path) = (
        &cluster.certificate_authority_data,
        &cluster.certificate_authority,
    );
    let ca = source("certificate-authority", data, path)?;
    if ca.is_some() && cluster.insecure_skip_tls_verify {
        return Err("insecure-skip-tls-verify is not allowed with a certificate authority".into());
    }
    Ok(Connection {
        server: non_empty(&cluster.server).ok_or("server is not set")?,
        ca,
        is_insecure: cluster.insecure_skip_tls_verify,
        server_name: non_empty(&cluster.tls_server_name),
        proxy_url: non_empty(&cluster.proxy_url),
        ..Connection::default()
    })
}

fn authenticate(connection: &mut Connection, user: &User, cluster: &Cluster) -> Result<(), String> {
    if user.auth_provider.is_some() {
        return Err("auth-provider is not supported; use an exec plugin".into());
    }
    let chain = source(
        "client-certificate",
        &user.client_certificate_data,
        &user.client_certificate,
    )?;
    if let Some(chain) = chain {
        let key = source("client-key", &user.client_key_data, &user.client_key)?;
        let key =
            key.ok_or("client-key-data or client-key must be specified with a client certificate")?;
        connection.certificate = Some((chain, key));
    }
    let file = non_empty(&user.token_file).map(|path| Source::File(path.into()));
    connection.token =
        file.or_else(|| non_empty(&user.token).map(|token| Source::Bytes(token.into())));
    connection.headers = impersonation(user)?;
    let is_basic = !user.username.is_empty();
    if is_basic && connection.token.is_some() {
        return Err("more than one authentication method found: token and username".into());
    }
    if is_basic {
        let mut value = "Basic ".to_string();
        base64::encode(
            format!("{}:{}", user.username, user.password).as_bytes(),
            &mut value,
        );
        connection.headers.push(("Authorization".into(), value));
    }
    let exec = user
        .exec
        .as_ref()
        .map(|exec| exec.checked(cluster))
        .transpose()?;
    let has_credentials =
        is_basic || connection.token.is_some() || connection.certificate.is_some();
    connection.exec = exec.filter(|_| !has_credentials);
    Ok(())
}

fn impersonation(user: &User) -> Result<Vec<(String, String)>, String> {
    let mut headers = Vec::new();
    let mut add =
        |name: &str, value: &String| headers.push((format!("Impersonate-{name}"), value.clone()));
    for (name, value) in [("User", &user.as_user), ("Uid", &user.as_uid)] {
        if !value.is_empty() {
            add(name, value);
        }
    }
    for group in &user.as_groups {
        add("Group", group);
    }
    for (key, value) in pairs(&user.as_user_extra) {
        add(&format!("Extra-{}", escape(key)), value);
    }
    match user.as_user.is_empty() && !headers.is_empty() {
        true => Err("as-uid, as-groups and as-user-extra need a user in `as`".into()),
        false => Ok(headers),
    }
}

fn pairs(map: &BTreeMap<String, Vec<String>>) -> impl Iterator<Item = (&String, &String)> {
    map.iter()
        .flat_map(|(key, values)| values.iter().map(move |value| (key, value)))
}

/// Percent-encodes what a header name cannot hold.
fn escape(key: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"!#$&'*+-.^_`|~".contains(&byte)
    {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    key.bytes().map(encode).collect()
}

fn source(field: &str, data: &Base64, path: &str) -> Result<Option<Source>, String> {
    match (&data.0[..], path) {
        ([], "") => Ok(None),
        ([], path) => Ok(Some(Source::File(path.into()))),
        (data, "") => Ok(Some(Source::Bytes(data.to_vec()))),
        _ => Err(format!("{field}-data and {field} are both specified")),
    }
}

fn find<'a, T>(entries: &'a [(String, T)], name: &str) -> Option<&'a T> {
    entries
        .iter()
        .find(|entry| entry.0 == name)
        .map(|entry| &entry.1)
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_string())
}

#[cfg(test)]
mod tests;
