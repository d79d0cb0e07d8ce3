//! The API servers of a run with their kubeconfig: probes, and kubeconfigs for the user's commands.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use api::codec::{json, yaml};
use api::doc::Doc;
use client::remote::Config;
use seams::{Seams, Tasks};
use serde_json::{Value, json};

use super::request::Request;
use super::resource::{LEASES, NAMESPACES};
use super::servers::Servers;

/// The API servers under test.
#[derive(Clone)]
pub(super) struct Endpoints {
    pub(super) servers: Servers,
    /// The URL of each server.
    pub(super) urls: Vec<String>,
    /// The default namespace of the user's manifests and commands.
    pub(super) namespace: String,
    /// Whether the cluster is the user's, in which the run must stay within `namespace`.
    pub(super) is_foreign: bool,
    kubeconfig: PathBuf,
    context: Option<String>,
}

impl Endpoints {
    /// The servers at `urls`, or else the one of the context.
    pub(super) fn new(
        kubeconfig: &Path,
        context: Option<&str>,
        urls: &[String],
        seams: &Seams,
        tasks: &Tasks,
    ) -> Result<Endpoints> {
        let urls = match urls {
            [] => Config::kubeconfig(kubeconfig, context, &*seams.disk)?.servers,
            urls => urls.to_vec(),
        };
        Ok(Endpoints {
            servers: Servers::from_kubeconfig(kubeconfig, context, &urls, seams, tasks)?,
            urls,
            namespace: "default".to_owned(),
            is_foreign: false,
            kubeconfig: std::path::absolute(kubeconfig)?,
            context: context.map(str::to_owned),
        })
    }

    /// Whether the server answers a consistent read in time, which takes a quorum.
    pub(super) async fn is_available(&self, server: usize, timeout: Duration) -> bool {
        let request = Request::get(NAMESPACES, "", &self.namespace).timeout(timeout);
        self.servers.send(server, &request).await.is_ok()
    }

    /// The holders of the leader Leases; `null` if none is visible.
    pub(super) async fn lease_holders(&self) -> Value {
        let mut leaders = Value::Null;
        for (role, lease) in [
            ("controllers", "kube-controller-manager"),
            ("scheduler", "kube-scheduler"),
        ] {
            let request = Request::get(LEASES, "kube-system", lease);
            let deadline = Duration::from_secs(1);
            let reply = self.servers.retry(&request, deadline).await;
            if let Some(holder) = reply.body["spec"]["holderIdentity"].as_str() {
                // An identity is HOST_UUID.
                leaders[role] = json!(holder.split('_').next().filter(|host| !host.is_empty()));
            }
        }
        leaders
    }

    /// A kubeconfig with our context alone, for the server at `url`. It is read anew, as certificates rotate.
    pub(super) fn kubeconfig(&self, url: &str) -> Result<Value> {
        let unreadable = || format!("cannot read {}", self.kubeconfig.display());
        let text = std::fs::read(&self.kubeconfig).with_context(unreadable)?;
        let file = to_value(&yaml::parse(&text).with_context(unreadable)?.0)?;
        let directory = self.kubeconfig.parent().unwrap_or(Path::new("/"));
        let mut reduced = minify(&file, self.context.as_deref(), directory);
        reduced["clusters"][0]["cluster"]["server"] = url.into();
        reduced["contexts"][0]["context"]["namespace"] = self.namespace.as_str().into();
        Ok(reduced)
    }
}

/// A parsed YAML or JSON document as a `Value`.
pub(super) fn to_value(doc: &Doc) -> Result<Value> {
    let mut text = Vec::new();
    json::write(doc.root(), &mut text);
    Ok(serde_json::from_slice(&text)?)
}

/// A kubeconfig with one cluster and one user.
pub(super) fn single_context(cluster: &Value, user: &Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "chaos",
        "contexts": [{"name": "chaos", "context": {"cluster": "chaos", "user": "chaos"}}],
        "clusters": [{"name": "chaos", "cluster": cluster}],
        "users": [{"name": "chaos", "user": user}],
    })
}

/// One context with its cluster and user, and with absolute paths.
fn minify(file: &Value, context: Option<&str>, directory: &Path) -> Value {
    let entry = |kind: &str, name: Option<&str>| {
        let mut entries = file[format!("{kind}s")].as_array().into_iter().flatten();
        let found = entries.find(|one| one["name"].as_str().unwrap_or("") == name.unwrap_or(""));
        let found = found.map(|one| &one[kind]).filter(|one| one.is_object());
        found.cloned().unwrap_or_else(|| json!({}))
    };
    let context = entry("context", context.or(file["current-context"].as_str()));
    let mut reduced = single_context(
        &entry("cluster", context["cluster"].as_str()),
        &entry("user", context["user"].as_str()),
    );
    for (pointer, may_be_on_path) in [
        ("/clusters/0/cluster/certificate-authority", false),
        ("/users/0/user/client-certificate", false),
        ("/users/0/user/client-key", false),
        ("/users/0/user/tokenFile", false),
        ("/users/0/user/exec/command", true),
    ] {
        if let Some(Value::String(path)) = reduced.pointer_mut(pointer)
            && !path.is_empty()
            && (!may_be_on_path || path.contains('/'))
        {
            *path = directory.join(&*path).to_string_lossy().into_owned();
        }
    }
    reduced
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minified_kubeconfig_has_one_context_and_absolute_paths() {
        let file = json!({
            "current-context": "production",
            "contexts": [
                {"name": "production", "context": {"cluster": "production", "user": "root"}},
                {"name": "test", "context": {"cluster": "test", "user": "me"}},
            ],
            "clusters": [
                {"name": "production", "cluster": {"server": "https://production"}},
                {"name": "test", "cluster": {"certificate-authority": "ca.crt"}},
            ],
            "users": [
                {"name": "root", "user": {"token": "production"}},
                {"name": "me", "user": {"client-key": "/keys/me", "exec": {"command": "login"}}},
            ],
        });
        let reduced = minify(&file, Some("test"), Path::new("/home"));
        assert!(!reduced.to_string().contains("production"));
        let cluster = json!({"certificate-authority": "/home/ca.crt"});
        assert_eq!(reduced["clusters"][0]["cluster"], cluster);
        assert_eq!(reduced["users"][0]["user"], file["users"][1]["user"]);
        let current = minify(&file, None, Path::new("/home"));
        assert_eq!(current["users"][0]["user"]["token"], "production");
    }
}
