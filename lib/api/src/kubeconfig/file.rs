//! The fields of a kubeconfig file (`v1` `Config`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::Kubeconfig;
use crate::config::{Base64, ConfigError};

const EXEC_V1: &str = "client.authentication.k8s.io/v1";
const EXEC_V1BETA1: &str = "client.authentication.k8s.io/v1beta1";
/// The cluster extension that is passed to credential plugins.
const EXEC_EXTENSION: &str = "client.authentication.k8s.io/exec";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct File {
    kind: String,
    current_context: String,
    clusters: Vec<Entry>,
    users: Vec<Entry>,
    contexts: Vec<Entry>,
}

/// An entry of any of the lists.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    name: String,
    cluster: Cluster,
    user: User,
    context: Context,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Cluster {
    pub(super) server: String,
    pub(super) tls_server_name: String,
    pub(super) insecure_skip_tls_verify: bool,
    pub(super) certificate_authority: String,
    pub(super) certificate_authority_data: Base64,
    pub(super) proxy_url: String,
    extensions: Vec<Extension>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Extension {
    name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct User {
    pub(super) client_certificate: String,
    pub(super) client_certificate_data: Base64,
    pub(super) client_key: String,
    pub(super) client_key_data: Base64,
    pub(super) token: String,
    #[serde(rename = "tokenFile")]
    pub(super) token_file: String,
    #[serde(rename = "as")]
    pub(super) as_user: String,
    pub(super) as_uid: String,
    pub(super) as_groups: Vec<String>,
    pub(super) as_user_extra: BTreeMap<String, Vec<String>>,
    pub(super) username: String,
    pub(super) password: String,
    pub(super) auth_provider: Option<IgnoredAny>,
    pub(super) exec: Option<Exec>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Context {
    pub(super) cluster: String,
    pub(super) user: String,
    pub(super) namespace: String,
}

/// A credential plugin: a command that prints an `ExecCredential`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Exec {
    /// The version of the `ExecCredential`.
    pub api_version: String,
    /// A path, or a name to look up in `PATH`.
    pub command: String,
    /// Its arguments.
    pub args: Vec<String>,
    /// Additions to its environment.
    pub env: Vec<Variable>,
    /// Shown if the command is not found.
    pub install_hint: String,
    /// The plugin is told the server and its CA.
    pub provide_cluster_info: bool,
    /// Whether it gets standard input: `Never`, `IfAvailable` or `Always`.
    pub interactive_mode: String,
}

/// An environment variable.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Variable {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: String,
}

impl File {
    /// Indexes the entries by name and makes their paths start at `directory`.
    pub(super) fn resolve(self, directory: &Path) -> Result<Kubeconfig, ConfigError> {
        if !matches!(&*self.kind, "" | "Config") {
            return Err(ConfigError::new(format!(
                "its kind is {:?}, not Config",
                self.kind
            )));
        }
        let resolve = |path: &mut String| {
            if !path.is_empty() {
                *path = directory.join(&*path).to_string_lossy().into_owned();
            }
        };
        let cluster = |mut entry: Entry| {
            resolve(&mut entry.cluster.certificate_authority);
            (entry.name, entry.cluster)
        };
        let user = |Entry { name, mut user, .. }: Entry| {
            resolve(&mut user.client_certificate);
            resolve(&mut user.client_key);
            resolve(&mut user.token_file);
            if let Some(exec) = user.exec.as_mut().filter(|exec| exec.command.contains('/')) {
                resolve(&mut exec.command);
            }
            (name, user)
        };
        Ok(Kubeconfig {
            current_context: self.current_context,
            clusters: named("clusters", self.clusters, cluster)?,
            users: named("users", self.users, user)?,
            contexts: named("contexts", self.contexts, |entry| {
                (entry.name, entry.context)
            })?,
        })
    }
}

impl Exec {
    /// The plugin, defaulted and validated.
    pub(super) fn checked(&self, cluster: &Cluster) -> Result<Self, String> {
        let mut exec = self.clone();
        if exec.api_version == EXEC_V1BETA1 && exec.interactive_mode.is_empty() {
            exec.interactive_mode = "IfAvailable".into();
        }
        let has_extension = cluster
            .extensions
            .iter()
            .any(|one| one.name == EXEC_EXTENSION);
        if exec.command.is_empty() {
            Err("exec.command must be specified".into())
        } else if ![EXEC_V1, EXEC_V1BETA1].contains(&&*exec.api_version) {
            Err(format!(
                "exec.apiVersion must be {EXEC_V1} or {EXEC_V1BETA1}"
            ))
        } else if !["Never", "IfAvailable", "Always"].contains(&&*exec.interactive_mode) {
            Err("exec.interactiveMode must be Never, IfAvailable or Always".into())
        } else if exec.env.iter().any(|variable| variable.name.is_empty()) {
            Err("exec.env has a variable without a name".into())
        } else if exec.provide_cluster_info && has_extension {
            Err(format!(
                "exec.provideClusterInfo is not supported with the cluster extension {EXEC_EXTENSION}"
            ))
        } else {
            Ok(exec)
        }
    }
}

fn named<T>(
    list: &str,
    entries: Vec<Entry>,
    convert: impl Fn(Entry) -> (String, T),
) -> Result<Vec<(String, T)>, ConfigError> {
    let mut names = BTreeSet::new();
    if let Some(entry) = entries
        .iter()
        .find(|entry| !names.insert(entry.name.clone()))
    {
        return Err(ConfigError::new(format!(
            "{list}: duplicate name {:?}",
            entry.name
        )));
    }
    Ok(entries.into_iter().map(convert).collect())
}
